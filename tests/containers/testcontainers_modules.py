"""Builds a program for each Testcontainers module, and runs it.

A program starts a container in the variant that its argument names, prints its bootstrap address, and stops it at the end of its input.
"""
import contextlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import programs
from harness import kafka, run

SOURCES = Path(__file__).parent / "modules"
HOME = programs.HOME / "testcontainers"
JAVA = [("org.testcontainers", "testcontainers-kafka", "2.0.5"), ("org.slf4j", "slf4j-nop", "1.7.36")]
# The module imports `packaging` without declaring it.
PYTHON = ["testcontainers[kafka]==4.16.0", "packaging"]
NODE = ["@testcontainers/kafka@12.2.0"]
GO = ["github.com/testcontainers/testcontainers-go/modules/kafka@v0.40.0"]
RUST = ["testcontainers-modules@=0.16.0", "--features=kafka,blocking"]


def install() -> None:
    def call(*command: object) -> None:
        run(*command, cwd=HOME, seconds=programs.SECONDS, env={**os.environ, "CGO_ENABLED": "0"})

    kafka.installed("testcontainers", JAVA)
    wanted = repr([PYTHON, NODE, GO, RUST, [source.read_text() for source in sorted(SOURCES.iterdir())]])
    stamp = HOME / "complete"
    if stamp.exists() and stamp.read_text() == wanted:
        return
    shutil.copytree(SOURCES, HOME, dirs_exist_ok=True)
    call(sys.executable, "-m", "venv", "python")
    call("python/bin/pip", "install", *PYTHON)
    call("npm", "install", "--no-audit", "--no-fund", "--ignore-scripts", "--prefix=.", *NODE)
    (HOME / "go.mod").write_text("module start\n")
    call("go", "get", *GO)
    call("go", "build", "-mod=mod", "-o", "start-go", "start.go")
    (HOME / "Cargo.toml").write_text('[package]\nname = "start"\nedition = "2024"\n[[bin]]\nname = "start"\npath = "start.rs"\n'
                                     "[profile.dev]\ndebug = false\n[workspace]\n")
    call("cargo", "add", *RUST)
    call("cargo", "build", "--target-dir=target")
    shutil.move(HOME / "target/debug/start", HOME / "start-rust")
    shutil.rmtree(HOME / "target")
    stamp.write_text(wanted)


def variants() -> dict[str, list[object]]:
    """Return the command of each variant. Its last argument will be the image."""
    java: list[object] = ["java", "-XX:-UseContainerSupport", "-cp", kafka.installed("testcontainers", JAVA), HOME / "Start.java"]
    python: list[object] = [HOME / "python/bin/python", HOME / "start.py"]
    node: list[object] = ["node", HOME / "start.mjs"]
    return {
        **{f"Java's {name}": [*java, name] for name in ("apache", "confluent", "zookeeper", "legacy-kraft")},
        **{f"Python's {name}": [*python, name] for name in ("zookeeper", "kraft")},
        **{f"Node's {name}": [*node, name] for name in ("zookeeper", "kraft")},
        "Go's": [HOME / "start-go"],
        "Rust's": [HOME / "start-rust"],
    }


@contextlib.contextmanager
def started(command: list[object], image: str, log: Path) -> Iterator[str]:
    """Run a program, and yield the bootstrap address of its container."""
    # Ryuk and the start-up checks would pull images.
    variables = {**os.environ, "TESTCONTAINERS_RYUK_DISABLED": "true", "TESTCONTAINERS_CHECKS_DISABLE": "true"}
    with open(log, "a") as errors, subprocess.Popen(["timeout", "180", *map(str, command), image], stdin=subprocess.PIPE,
                                                    stdout=subprocess.PIPE, stderr=errors, text=True, env=variables) as program:
        addresses = (line.split()[1] for line in program.stdout or () if line.startswith("bootstrap "))
        address = next(addresses, None)
        assert address, log.read_text()[-3000:]
        yield address
        program.communicate()
    assert program.returncode == 0, log.read_text()[-3000:]
