"""Milena nodes that a suite configures and runs itself, and the `milena` command."""
import atexit
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable

from checks import equal, true

sys.path.insert(0, os.environ["CLIENTS"])
import servers  # noqa: E402


def wait_until(what: str, condition: Callable[[], object], seconds: int = 120, every: float = 0.2) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        true(time.monotonic() < deadline, f"not within {seconds} s: {what}")
        time.sleep(every)


def milena(*arguments: object, status: int | None = 0, stdin: str = "") -> str:
    """Run `milena` and return its standard output and error together. Check the exit status unless `status` is None."""
    command = [str(servers.Milena.install()), *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, input=stdin, check=False)
    text = done.stdout + done.stderr
    if status is not None:
        equal(done.returncode, status, f"status ({text[-600:].strip()})")
    return text


class Node:
    """A node with its own directory, configuration file and log. Its controller listener follows its client port."""

    def __init__(self, cluster: str, number: int, roles: str) -> None:
        self.number = number
        self.roles = roles
        port = servers.free_port()
        self.broker = f"127.0.0.1:{port}"
        self.controller = f"127.0.0.1:{port + 1}"
        self.directory = pathlib.Path(f"{cluster}-{number}").absolute()
        self.config = self.directory.with_suffix(".properties")
        self.log = self.directory.with_suffix(".log")
        self.process: subprocess.Popen[bytes] | None = None
        atexit.register(self.kill)

    def configure(self, settings: dict[str, str]) -> None:
        listeners = {"broker": f"PLAINTEXT://{self.broker}", "controller": f"CONTROLLER://{self.controller}"}
        every = {"node.id": self.number, "process.roles": self.roles, "log.dirs": self.directory,
                 "listeners": ",".join(listeners[role] for role in self.roles.split(",")),
                 "controller.listener.names": "CONTROLLER", "milena.http.listener": "", "milena.console.listener": "", **settings}
        self.config.write_text("".join(f"{key}={value}\n" for key, value in every.items()))

    def start(self) -> None:
        with open(self.log, "ab") as log:
            self.log_start = log.tell()
            self.process = subprocess.Popen([str(servers.Milena.install()), str(self.config)], stdout=log, stderr=log)

    def output(self) -> str:
        """Return what the node has logged since its last start."""
        return self.log.read_bytes()[self.log_start:].decode(errors="replace")

    def has_exited(self) -> bool:
        return self.process is None or self.process.poll() is not None

    def wait_until_ready(self) -> None:
        wait_until(f"node {self.number} is ready", lambda: "is ready" in self.output() or self.has_exited())
        true(not self.has_exited(), f"node {self.number} has exited: {self.output()[-400:]}")

    def end(self, number: signal.Signals) -> None:
        if self.process:
            self.process.send_signal(number)
            self.process.wait(60)

    def stop(self) -> None:
        self.end(signal.SIGTERM)

    def kill(self) -> None:
        self.end(signal.SIGKILL)

    def freeze(self) -> None:
        if self.process:
            self.process.send_signal(signal.SIGSTOP)

    def lose_disk(self) -> None:
        self.kill()
        shutil.rmtree(self.directory)


def start(*nodes: Node) -> None:
    for node in nodes:
        node.start()
    for node in nodes:
        node.wait_until_ready()


def form(name: str, roles: list[str], settings: dict[str, str], disks: tuple[str, ...] = ("",)) -> list[Node]:
    """Start a cluster with a node for each entry of `roles`. All its controllers are voters. `disks` names the log directories."""
    nodes = [Node(name, number, role) for number, role in enumerate(roles, 1)]
    voters = ",".join(f"{node.number}@{node.controller}" for node in nodes if "controller" in node.roles)
    for node in nodes:
        log_dirs = ",".join(str(node.directory / disk) for disk in disks)
        node.configure({"controller.quorum.voters": voters, "log.dirs": log_dirs, **settings})
    start(*nodes)
    return nodes
