"""Starts a Docker Engine, builds Milena's image in it, and runs containers."""
import json
import os
import tomllib
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import isolation
import programs
from harness import ROOT, Process, Result, milena_binary, run, wait_until

VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
IMAGE = f"milena:{VERSION}"
NETWORK = "test"


def docker(*arguments: object, status: int | None = 0, stdin: str | None = None) -> Result:
    return run("docker", *arguments, status=status, stdin=stdin, seconds=300)


class Engine:
    def __init__(self, home: Path, has_network: bool) -> None:
        """Without a network, the engine can only build images."""
        self.home = home
        self.state = home / isolation.STATE
        self.containers: list[Container] = []
        self.daemon = Process("dockerd", home / "dockerd.log")
        options = [] if has_network else ["--bridge=none", "--iptables=false"]
        self.daemon.launch(["dockerd", "--data-root", self.state / "docker", "--dns=127.0.0.1", *options])
        for name in [name for name in os.environ if name.startswith("DOCKER_")]:
            del os.environ[name]
        wait_until(f"Docker is ready, see {self.daemon.log}", lambda: docker("info", status=None).returncode == 0)
        if has_network:
            docker("network", "create", NETWORK)

    def build(self, image: str = IMAGE, source: Path = ROOT, binary: Path | None = None) -> None:
        """Build an image from the Containerfile in `source`. A finished binary replaces the stage that compiles."""
        if not docker("images", "--quiet", "base").stdout:
            docker("import", "--change=ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", programs.BASE_IMAGE, "base")
        files = self.state / f"files-{image.replace(':', '-')}"
        run("install", "-D", "--strip", binary or milena_binary(), files / "bin/milena")
        run("install", "-D", "--mode=644", ROOT / "LICENSE", files / "share/doc/milena/LICENSE")
        docker("build", "--network=none", "--file", source / "Containerfile", "--build-arg=BASE=base", f"--build-context=files={files}",
               "--tag", image, source)

    def load(self, archive: Path) -> None:
        docker("load", "--input", archive)

    def publish_hosts(self) -> None:
        """Let the test's own clients resolve the containers' names."""
        lines = [f"{container.address} {container.name}\n" for container in self.containers if container.address]
        Path("/etc/hosts").write_text("".join(["127.0.0.1 localhost\n", *lines]))

    def remove_all(self) -> None:
        while self.containers:
            self.containers[-1].remove()


class Container:
    def __init__(self, engine: Engine, name: str, variables: dict[str, str], volumes: Sequence[str] = (), *options: str) -> None:
        """`volumes` are NAME:TARGET or PATH:TARGET, and `options` are those of `docker run`."""
        self.engine = engine
        self.name = name
        self.address = ""
        self.options = [*(f"--env={key}={value}" for key, value in variables.items()), *(f"--volume={entry}" for entry in volumes)]
        self.options += options

    def start(self, *command: str) -> Container:
        docker("run", "--detach", f"--name={self.name}", f"--hostname={self.name}", f"--network={NETWORK}", *self.options, IMAGE, *command)
        self.address = self.inspect()["NetworkSettings"]["Networks"][NETWORK]["IPAddress"]
        self.engine.containers.append(self)
        self.engine.publish_hosts()
        return self

    def inspect(self) -> Any:
        return json.loads(docker("container", "inspect", self.name).stdout)[0]

    def output(self) -> str:
        return docker("logs", self.name).text

    def execute(self, *command: str, status: int | None = 0, stdin: str | None = None) -> Result:
        return docker("exec", "--interactive", self.name, *command, status=status, stdin=stdin)

    def kcat(self, *arguments: str, stdin: str | None = None, status: int | None = 0) -> str:
        """Run kcat where `localhost` is the container, as it is for a client of a published port."""
        return run("nsenter", "--net", f"--target={self.inspect()['State']['Pid']}", "kcat", *arguments, stdin=stdin, status=status).text

    def healthy(self) -> Container:
        """Wait until Docker's health check passes."""
        def is_healthy() -> bool:
            state = self.inspect()["State"]
            assert state["Running"], self.output()[-2000:]
            return bool(state["Health"]["Status"] == "healthy")
        wait_until(lambda: self.inspect()["State"], is_healthy, seconds=90, every=0.5)
        return self

    def ready(self) -> Container:
        """Wait until the broker is ready and healthy."""
        wait_until(lambda: self.output()[-2000:], lambda: "is ready" in self.healthy().output())
        return self

    def wait(self) -> int:
        """Return the exit status."""
        return int(docker("wait", self.name).stdout)

    def failure(self) -> str:
        """Return the log of a container that must stop by itself."""
        assert self.wait() != 0, self.output()
        return self.output()

    def remove(self) -> None:
        with open(self.engine.home / f"{self.name}.log", "a") as log:
            log.write(self.output())
        docker("rm", "--force", "--volumes", self.name)
        self.engine.containers.remove(self)
        self.engine.publish_hosts()
