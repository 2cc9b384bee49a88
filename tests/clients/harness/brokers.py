"""Milena and Apache Kafka nodes, and clusters of them. A node keeps its ports and directory across restarts."""
import contextlib
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, ClassVar

from . import kafka, metadata
from .commands import milena
from .files import list_files
from .network import API_VERSIONS, free_port
from .paths import milena_binary
from .processes import Process
from .waiting import RerunnableTimeout, wait_until


def write_properties(path: pathlib.Path, settings: Mapping[str, object]) -> None:
    path.write_text("".join(f"{key}={value}\n" for key, value in settings.items() if value is not None))


def panics(log: str) -> list[str]:
    """Return the lines of a log that report a Rust panic. A broker survives the panics of most actors."""
    return [line for line in log.splitlines() if " panicked at " in line]


class Broker(Process):
    """A node that runs in `directory`. `overrides` are key=value settings, in which {data} stands for `data_dir`."""

    # A command that prepares the process and then executes its arguments, such as `env NAME=VALUE`.
    launcher: tuple[str, ...] = ()
    # Whether a start waits for a response to ApiVersions, which needs a plaintext listener, or only for an open port.
    awaits_response = False
    has_own_session = True
    # Receives each entry of any node's `crashes`. A suite reports the crashes of its own nodes with it.
    on_crash: ClassVar[Callable[[str], None] | None] = None

    def __init__(self, directory: pathlib.Path | str, overrides: Sequence[str] = (), port: int | None = None) -> None:
        self.directory = pathlib.Path(directory).absolute()
        self.directory.mkdir(parents=True, exist_ok=True)
        super().__init__(self.name, self.directory / "server.log")
        self.port = port or free_port()
        self.bootstrap = f"127.0.0.1:{self.port}"
        self.controller = f"127.0.0.1:{self.port + 1}"
        self.data_dir = self.directory / "data"
        self.overrides = [override.replace("{data}", str(self.data_dir)) for override in overrides]
        self.nodes: list[Broker] = [self]
        # The panics and unexpected exits of all launches. The list is complete after `stop` or `kill`.
        self.crashes: list[str] = []
        # Whether the node was launched, and the test has not ended it since.
        self.should_run = False

    def command(self) -> Sequence[object]:
        raise NotImplementedError

    def prepare(self) -> None:
        """Write the files that the first `spawn` needs."""

    def spawn(self) -> None:
        """Start the node without waiting."""
        self.launch([*self.launcher, *self.command()], cwd=self.directory, start_new_session=self.has_own_session)

    def is_ready(self) -> bool:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.port), 10) as client:
            if not self.awaits_response:
                return True
            client.sendall(API_VERSIONS)
            return bool(client.recv(4))
        return False

    def start(self, seconds: float | None = None) -> float:
        """Start the node unless it is running, and return the milliseconds from its launch until it was ready."""
        if self.has_exited():
            self.prepare()
            self.spawn()
        self.wait_until_ready(seconds)
        return (time.perf_counter() - self.launched_at) * 1000

    def launch(self, command: Sequence[object], **options: Any) -> None:
        if self.has_exited():
            self.record_end(is_expected=False)
        super().launch(command, **options)
        self.should_run = True

    def stop(self, number: signal.Signals = signal.SIGTERM, seconds: float | None = None) -> float:
        was_running = not self.has_exited()
        milliseconds = super().stop(number, seconds)
        # The JVM exits with 128 plus the signal.
        self.record_end(is_expected=was_running and self.child.returncode in (0, -number, 128 + number))
        return milliseconds

    def kill(self) -> None:
        was_running = not self.has_exited()
        super().kill()
        self.record_end(is_expected=was_running and self.child.returncode == -signal.SIGKILL)

    def wait_for_exit(self, seconds: float = 120) -> int:
        """Wait for an exit that the test expects, and return its status. A panic or a fatal signal is still a crash."""
        wait_until(f"{self.name} exits, see {self.log}", self.has_exited, seconds=seconds)
        self.record_end(is_expected=self.child.returncode >= 0)
        return self.child.returncode

    def record_end(self, is_expected: bool) -> None:
        """Record the first panic and an unexpected exit, once per launch."""
        if not self.should_run:
            return
        self.should_run = False
        found = panics(self.output())[:1] if self.log.exists() else []
        if not is_expected:
            found.append(f"{self.name} exited unexpectedly with status {self.child.returncode}")
        for crash in found:
            self.crashes.append(f"{crash:.400}, see {self.log}")
            if Broker.on_crash:
                Broker.on_crash(self.crashes[-1])

    def wait_for_metadata(self) -> None:
        """A single Milena node publishes a change before it acknowledges it, so there is nothing to wait for."""

    def evict(self, pattern: str = "*/*.log") -> None:
        """Drop data files from the page cache. Dirty pages cannot be dropped, so they are written first."""
        for path in list_files(self.data_dir, pattern):
            with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:
                os.fdatasync(file)
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def discard(self) -> None:
        """Kill the node and remove its data, if it has any."""
        self.kill()
        shutil.rmtree(self.data_dir, ignore_errors=True)


class Milena(Broker):
    """A Milena node that is configured on its command line."""

    name = "milena"
    start_seconds = stop_seconds = 30
    probe_seconds = 0.02
    starts = 0
    # Settings that take precedence over `overrides`. The `--override` option of a benchmark sets them for all nodes.
    final_overrides: Sequence[str] = ()

    @classmethod
    def override_all(cls, settings: Sequence[str]) -> None:
        """Set `final_overrides`. A misspelt key would only cause a warning in the nodes' logs, so it ends the program here."""
        for setting in settings:
            report = milena("config", "check", "/dev/stdin", stdin=f"node.id=1\n{setting}", status=None).text
            if ignored := [line for line in report.splitlines() if " is ignored" in line]:
                raise SystemExit(f"--override {setting}: {ignored[0]}")
        cls.final_overrides = settings

    def command(self) -> Sequence[object]:
        """If `$MILENA_BIN_BEFORE` names an earlier release, every other start uses it, so that a cluster runs mixed versions."""
        self.starts += 1
        before = os.environ.get("MILENA_BIN_BEFORE")
        binary = before if before and self.starts % 2 else milena_binary()
        settings = [f"listeners=PLAINTEXT://{self.bootstrap}", f"log.dirs={self.data_dir}", *self.overrides, *self.final_overrides]
        return [binary, "serve", *(word for setting in settings for word in ("--override", setting))]


class Kafka(Broker):
    """An Apache Kafka node in combined mode. Its listener opens once the broker is registered and unfenced."""

    name = "kafka"
    start_seconds = 90
    stop_seconds = 60
    jvm_options: Sequence[str] = ("-Xmx1g", "-Xms1g")

    def prepare(self) -> None:
        """Write server.properties, and format the data directory if it is new."""
        self.data_dir.mkdir(exist_ok=True)
        names = {"port": self.port, "controller": self.port + 1, "data": self.data_dir}
        properties = {key: value.format(**names) for key, value in kafka.PROPERTIES.items()}
        properties |= dict(override.split("=", 1) for override in self.overrides)
        has_voters = "controller.quorum.voters" in properties
        if has_voters:
            del properties["controller.quorum.bootstrap.servers"]
        self.config = self.directory / "server.properties"
        write_properties(self.config, properties)
        if not (self.data_dir / "meta.properties").exists():
            # The members of a static quorum need the same cluster id.
            identity = ["-t", "MkU3OEVBNTcwNTJENDM2Qk"] if has_voters else ["--standalone", "-t", self.storage_tool("random-uuid")]
            self.storage_tool("format", *identity, "-c", str(self.config))

    def wait_for_metadata(self) -> None:
        """Kafka's controller acknowledges a change before the broker in the same process has published it."""
        wait_for_offset(self.nodes, metadata.committed_offset)

    @staticmethod
    def storage_tool(*arguments: str) -> str:
        return subprocess.run(kafka.java("kafka.tools.StorageTool", *arguments), check=True, capture_output=True, text=True).stdout.strip()

    def command(self) -> Sequence[object]:
        return kafka.java("kafka.Kafka", str(self.config), level="INFO", options=self.jvm_options)


class Cluster:
    """Three combined nodes with three replicas and min.insync.replicas=2. Resource usage is the total of the running nodes."""

    def __init__(self, directory: pathlib.Path | str, overrides: Sequence[str] = (),
                 new_node: Callable[[pathlib.Path, Sequence[str]], Broker] = Milena) -> None:
        self.nodes = [new_node(pathlib.Path(directory, f"broker-{number}"), overrides) for number in (1, 2, 3)]
        self.name = self.nodes[0].name
        self.bootstrap = self.nodes[0].bootstrap
        self.data_dir = self.nodes[0].data_dir
        self.addresses = ",".join(node.bootstrap for node in self.nodes)
        voters = ",".join(f"{number}@{node.controller}" for number, node in enumerate(self.nodes, 1))
        for number, node in enumerate(self.nodes, 1):
            node.overrides += [f"node.id={number}", f"listeners=PLAINTEXT://{node.bootstrap},CONTROLLER://{node.controller}",
                               f"controller.quorum.voters={voters}", "default.replication.factor=3", "min.insync.replicas=2"]

    def start(self) -> None:
        # Milena opens its port without a quorum, but a response needs one.
        if self.nodes[0].awaits_response:
            start(*self.nodes)
        else:
            for node in self.nodes:
                node.start()

    def wait_until_formed(self) -> None:
        """Wait until each node lists all brokers. An open port does not show that its broker has registered."""
        def is_formed() -> bool:
            listings = (milena("brokers", "list-endpoints", "-b", node.bootstrap, status=None).stdout for node in self.nodes)
            return all(listing.count("unfenced") == len(self.nodes) for listing in listings)
        wait_until("all brokers are unfenced", is_formed, raises=RerunnableTimeout)

    def wait_for_metadata(self) -> None:
        """Wait until every live broker serves all acknowledged changes. The broker that acknowledged a change already does."""
        wait_for_offset(self.nodes, metadata.published_offset)

    def stop(self) -> None:
        for node in self.nodes:
            node.stop()

    def kill(self) -> None:
        for node in self.nodes:
            node.kill()

    def discard(self) -> None:
        for node in self.nodes:
            node.discard()

    def cpu_ns(self) -> int:
        return sum(node.cpu_ns() for node in self.nodes if not node.has_exited())

    def user_and_system_ns(self) -> tuple[int, int]:
        parts = [node.user_and_system_ns() for node in self.nodes if not node.has_exited()]
        return sum(user for user, _ in parts), sum(system for _, system in parts)

    def resident_kib(self) -> int:
        return sum(node.resident_kib() for node in self.nodes if not node.has_exited())


class Node(Broker):
    """A Milena node with any roles and a properties file, as an operator runs it. Its files are in the working directory."""

    stop_seconds = 60
    has_own_session = False
    # Another release than the one under test.
    binary: pathlib.Path | None = None

    def __init__(self, cluster: str, number: int, roles: str) -> None:
        self.name = f"node {number}"
        super().__init__(pathlib.Path.cwd())
        self.number = number
        self.roles = roles
        self.data_dir = self.directory / f"{cluster}-{number}"
        self.config = self.data_dir.with_suffix(".properties")
        self.log = self.data_dir.with_suffix(".log")

    def configure(self, settings: Mapping[str, object]) -> None:
        """Write the properties file. A value of None omits its key."""
        listeners = {"broker": f"PLAINTEXT://{self.bootstrap}", "controller": f"CONTROLLER://{self.controller}"}
        write_properties(self.config, {
            "node.id": self.number, "process.roles": self.roles, "log.dirs": self.data_dir,
            "listeners": ",".join(listeners[role] for role in self.roles.split(",")),
            "controller.listener.names": "CONTROLLER", "milena.http.listener": "", "milena.console.listener": "", **settings})

    def command(self) -> Sequence[object]:
        return [self.binary or milena_binary(), self.config]

    def is_ready(self) -> bool:
        return "is ready" in self.output()

    def lose_disk(self) -> None:
        self.kill()
        shutil.rmtree(self.data_dir)


def wait_for_offset(nodes: Sequence[Broker], read_target: Callable[[int], int]) -> None:
    """Wait until each live node has published the highest metadata offset that `read_target` returns for their ports."""
    target: int | None = None

    def is_published() -> bool:
        nonlocal target
        ports = [node.port for node in nodes if not node.has_exited() and not node.is_paused]
        # A node that is starting or stopping does not respond.
        with contextlib.suppress(OSError):
            if target is None:
                target = max(map(read_target, ports), default=0)
            return all(metadata.published_offset(port) >= target for port in ports)
        return False
    wait_until(lambda: f"every live broker has metadata offset {target}", is_published, seconds=60, every=0.02, raises=RerunnableTimeout)


def start(*nodes: Broker) -> None:
    """Start nodes that need each other to become ready."""
    for node in nodes:
        node.prepare()
    for node in nodes:
        node.spawn()
    for node in nodes:
        node.wait_until_ready()


def form(name: str, roles: list[str], settings: Mapping[str, str], disks: tuple[str, ...] = ("",)) -> list[Node]:
    """Start a cluster with a node for each entry of `roles`. All its controllers are voters. `disks` names the log directories."""
    nodes = [Node(name, number, role) for number, role in enumerate(roles, 1)]
    voters = ",".join(f"{node.number}@{node.controller}" for node in nodes if "controller" in node.roles)
    for node in nodes:
        log_dirs = ",".join(str(node.data_dir / disk) for disk in disks)
        node.configure({"controller.quorum.voters": voters, "log.dirs": log_dirs, **settings})
    start(*nodes)
    return nodes
