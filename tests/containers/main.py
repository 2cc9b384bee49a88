"""Installs what a test needs, and then starts this program again in namespaces, where it runs the test."""
import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import chart_scenarios
import image_setups
import isolation
import programs
import testcontainers_modules
from docker_engine import Engine
from harness import milena_binary, releases


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/containers/run")
    parser.add_argument("engine", choices=["docker", "chart"])
    parser.add_argument("names", nargs="*")
    parser.add_argument("--image", type=Path)
    parser.add_argument("--exec")
    parser.add_argument("--home", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_intermixed_args()
    known = image_setups.SETUPS if options.engine == "docker" else chart_scenarios.SCENARIOS
    if not set(options.names) <= known.keys():
        parser.error(f"the names are {', '.join(known)}")
    options.names = options.names or ([] if options.exec else list(known))
    return options


def prepare(options: argparse.Namespace) -> None:
    """Download and build, while there still is a network."""
    os.environ["MILENA_BIN"] = str(options.image or milena_binary())
    programs.install_docker()
    if options.engine == "chart":
        programs.install_kubernetes()
    if "testcontainers" in options.names:
        testcontainers_modules.install()
    if "earlier" in options.names:
        releases.previous_binary()


def test(options: argparse.Namespace) -> None:
    isolation.set_up(options.home)
    engine = Engine(options.home, has_network=options.engine == "docker")
    if options.image:
        engine.load(options.image)
    else:
        engine.build()
    if options.engine == "docker":
        image_setups.run_all(engine, options.names)
    else:
        chart_scenarios.run_all(engine, options.names)
    if options.exec:
        subprocess.run(["bash", "-c", options.exec], check=True)


def main() -> int:
    options = parse()
    if options.home:
        test(options)
        return 0
    if os.geteuid() != 0:
        sys.exit("the engines need root")
    prepare(options)
    home = Path(tempfile.mkdtemp(prefix="milena-containers-"))
    print(f"testing {os.environ['MILENA_BIN']}; after a failure, the logs stay in {home}")
    status = isolation.run_inside([sys.executable, "-B", "-u", __file__, *sys.argv[1:], f"--home={home}"])
    shutil.rmtree(home if status == 0 else home / isolation.STATE, ignore_errors=True)
    return status


if __name__ == "__main__":
    sys.exit(main())
