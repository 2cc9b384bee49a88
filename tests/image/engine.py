"""A substitute for Docker: it runs an image's archive with Docker's rules for users, variables, volumes and host names.

Each container has its own copy of the root directory, and a network namespace on a bridge that the test itself is also on.
"""
import itertools
import json
import os
import secrets
import signal
import tarfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from harness import Process, Result, run, wait_until


class Engine:
    def __init__(self, archive: Path, home: Path) -> None:
        self.home = home
        self.root = home / "image"
        self.root.mkdir()
        with tarfile.open(archive) as image:
            image.extractall(home / "archive", filter="data")
        manifest = json.loads((home / "archive/manifest.json").read_text())[0]
        self.config: dict[str, Any] = json.loads((home / "archive" / manifest["Config"]).read_text())["config"]
        for layer in manifest["Layers"]:
            run("tar", "--extract", "--numeric-owner", "--exclude=.wh.*", "-f", home / "archive" / layer, "-C", self.root)
        self.numbers = itertools.count(2)
        self.containers: list[Container] = []
        self.hosts = home / "hosts"
        self.hosts.write_text("127.0.0.1 localhost\n")
        run("mount", "--bind", self.hosts, "/etc/hosts")
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        for command in ("link set lo up", "link add bridge0 type bridge", "address add 192.0.2.1/24 dev bridge0", "link set bridge0 up"):
            run("ip", *command.split())

    def volume(self, name: str, target: str) -> Path:
        """Return a named volume. A new one gets the content and the owner of its mount point in the image."""
        directory = self.home / "volumes" / name / "_data"
        if not directory.exists():
            directory.mkdir(parents=True)
            if (self.root / target[1:]).is_dir():
                run("cp", "--archive", f"{self.root}{target}/.", directory)
        return directory

    def remove_all(self) -> None:
        while self.containers:
            self.containers[-1].remove()


class Container(Process):
    def __init__(self, engine: Engine, name: str, variables: dict[str, str], volumes: Sequence[str] = (), user: str = "") -> None:
        """`volumes` are NAME:TARGET or PATH:TARGET, and `user` is UID:GID."""
        number = next(engine.numbers)
        self.home = engine.home / f"container-{number}"
        super().__init__(name, self.home / "stderr")
        self.engine = engine
        self.variables = dict(entry.split("=", 1) for entry in engine.config["Env"]) | variables
        self.user = user
        self.root = self.home / "root"
        self.home.mkdir()
        run("cp", "--archive", engine.root, self.root)
        sources = {target: secrets.token_hex(32) for target in engine.config["Volumes"]}
        sources |= {target: source for source, target in (entry.split(":")[:2] for entry in volumes)}
        self.mounts = {target: Path(source) if "/" in source else engine.volume(source, target) for target, source in sources.items()}
        self.network = f"net{number}"
        self.host_line = f"192.0.2.{number} {name}\n"
        for command in (f"netns add {self.network}", f"link add {self.network} master bridge0 up type veth peer eth0 netns {self.network}",
                        f"-n {self.network} address add 192.0.2.{number}/24 dev eth0", f"-n {self.network} link set eth0 up",
                        f"-n {self.network} link set lo up"):
            run("ip", *command.split())
        engine.hosts.write_text(engine.hosts.read_text() + self.host_line)
        engine.containers.append(self)

    def in_network(self) -> list[str]:
        return ["nsenter", f"--net=/run/netns/{self.network}"]

    def sandbox(self, *options: object) -> list[object]:
        words: list[object] = [*self.in_network(), "bwrap", *options, "--unshare-pid", "--as-pid-1", "--unshare-uts", "--hostname",
                               self.name, "--bind", self.root, "/", "--proc", "/proc", "--dev", "/dev", "--ro-bind", self.engine.hosts,
                               "/etc/hosts", "--chdir", self.engine.config["WorkingDir"], "--clearenv"]
        for target, source in sorted(self.mounts.items()):
            words += ["--bind", source, target]
        for variable in self.variables.items():
            words += ["--setenv", *variable]
        if self.user:
            user, group = self.user.split(":")
            return [*words, "setpriv", f"--reuid={user}", f"--regid={group}", "--clear-groups"]
        return [*words, "setpriv", f"--reuid={self.engine.config['User']}", f"--regid={self.engine.config['User']}", "--init-groups"]

    def start(self, *command: str, entrypoint: Sequence[str] = ()) -> "Container":
        with open(self.home / "info", "w") as info, open(self.home / "stdout", "w") as stdout:
            words = [*self.sandbox("--info-fd", info.fileno()), *(entrypoint or self.engine.config["Entrypoint"]), *command]
            self.launch(words, pass_fds=[info.fileno()], stdout=stdout)
        return self

    def stdout(self) -> str:
        return (self.home / "stdout").read_text()

    def execute(self, *command: str, status: int | None = 0) -> Result:
        """Run a command as `docker exec` does."""
        return run(*self.sandbox(), *command, status=status)

    def kcat(self, *arguments: str, stdin: str | None = None, status: int | None = 0) -> str:
        """Run kcat where `localhost` is the container, as it is for a client of a published port."""
        return run(*self.in_network(), "kcat", *arguments, stdin=stdin, status=status).text

    def is_ready(self) -> bool:
        return self.execute(*self.engine.config["Healthcheck"]["Test"][1:], status=None).returncode == 0 and "is ready" in self.stdout()

    def ready(self) -> "Container":
        self.wait_until_ready(60)
        return self

    def failure(self) -> str:
        """Return the log of a container that must stop by itself."""
        wait_until("the container stops", self.has_exited, seconds=30)
        assert self.child.returncode != 0, self.output()
        return self.output()

    def remove(self) -> None:
        if not self.has_exited():
            os.kill(json.loads((self.home / "info").read_text())["child-pid"], signal.SIGKILL)
            self.child.wait()
        run("ip", "netns", "delete", self.network)
        run("rm", "-rf", self.root)
        self.engine.hosts.write_text(self.engine.hosts.read_text().replace(self.host_line, ""))
        self.engine.containers.remove(self)
