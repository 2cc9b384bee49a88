"""Configures the servers of tests/clients/harness for benchmarks. Import this module first: it makes the harness importable.

Both brokers run as shipped: Milena with its defaults, Kafka with the server.properties of its distribution and the JVM
options of its start script.
"""
import contextlib
import functools
import json
import os
import pathlib
import subprocess
import sys
from collections.abc import Iterator, Sequence

ROOT = pathlib.Path(__file__).resolve().parents[2]
os.environ.setdefault("MILENA_CLIENTS_CACHE", str(pathlib.Path.home() / ".cache" / "milena-clients"))
os.environ.setdefault("MILENA_BIN", str(ROOT / "target/dist/milena"))
# A benchmark measures one binary.
os.environ.pop("MILENA_BIN_BEFORE", None)
sys.path += [str(ROOT / "tests/clients"), str(ROOT / "tests/clients/suites")]
import harness  # noqa: E402

KINDS = ["milena", "kafka"]
# The JVM options of the distribution's kafka-server-start.sh.
JVM_OPTIONS = ["-Xmx1G", "-Xms1G", "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20",
               "-XX:InitiatingHeapOccupancyPercent=35", "-XX:+ExplicitGCInvokesConcurrent", "-XX:MaxInlineLevel=15",
               "-Djava.awt.headless=true"]
# Deleted topics of one load must not be written back to the disk during the next.
KAFKA_OVERRIDES = ["log.segment.delete.delay.ms=1000"]


def broker(kind: str, directory: pathlib.Path, overrides: Sequence[str] = (), port: int | None = None) -> harness.Broker:
    """Return a broker whose `start` measures the time until its first response."""
    node: harness.Broker
    if kind == "kafka":
        node = harness.Kafka(directory, [*KAFKA_OVERRIDES, *overrides], port)
        node.jvm_options = JVM_OPTIONS
        node.probe_seconds = 0.005
    else:
        node = harness.Milena(directory, overrides, port)
        node.probe_seconds = 0.0002
    node.awaits_response = True
    node.start_seconds = node.stop_seconds = 120
    node.data_dir.mkdir(exist_ok=True)
    return node


def cluster(kind: str, directory: pathlib.Path | str, overrides: Sequence[str] = ()) -> harness.Cluster:
    settings = ["process.roles=broker,controller", "controller.listener.names=CONTROLLER", "offsets.topic.replication.factor=3"]
    server = harness.Cluster(pathlib.Path(directory, kind), [*settings, *overrides], functools.partial(broker, kind))
    for node in server.nodes:
        node.overrides.append(f"advertised.listeners=PLAINTEXT://{node.bootstrap}")
    return server


@contextlib.contextmanager
def running[Server: (harness.Broker, harness.Cluster)](*servers: Server) -> Iterator[dict[str, Server]]:
    """Start the servers, provide them by kind, and discard them afterwards."""
    try:
        for server in servers:
            server.start()
        yield {server.name: server for server in servers}
    finally:
        for server in servers:
            server.discard()


class Baseline(harness.Process):
    """A running baseline server of the load generator, `floor` or `relay`. It exits when its standard input closes."""

    def __init__(self, name: str, program: str, directory: pathlib.Path) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        super().__init__(name, directory.with_suffix(".log"))
        self.launch([program, name, f"dir={directory}"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=None, start_new_session=True)
        assert self.child.stdout
        self.bootstrap = f"127.0.0.1:{json.loads(self.child.stdout.readline())['port']}"
