"""Benchmarks a three-broker cluster: the cost of replication, and leader failover.

Each broker is a separate process on this machine. Settings are the defaults, except for a replication factor of 3 and
min.insync.replicas=2. CPU and memory are totals over the three brokers.
"""
import argparse
import os
import pathlib
import signal
import subprocess
import threading
import time
import typing

import brokers
import driving
import loads
from logs import turns

NAMES = ["cluster", "cluster-catch-up", "cluster-many"]


class KafkaNode(brokers.Kafka):
    """A Kafka node that is formatted as a member of a cluster."""

    cluster = None

    def prepare(self):
        brokers.Broker.prepare(self)
        names = {"port": self.port, "controller": self.port + 1, "data": self.data}
        properties = {key: value.format(**names) for key, value in brokers.kafka.PROPERTIES.items()}
        del properties["controller.quorum.bootstrap.servers"]
        properties.update(override.split("=", 1) for override in [*brokers.KAFKA_OVERRIDES, *self.overrides])
        self.config = self.directory / "server.properties"
        self.config.write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
        if not (self.data / "meta.properties").exists():
            subprocess.run(brokers.kafka.java("kafka.tools.StorageTool", "format", "-t", self.cluster, "-c", str(self.config)),
                           check=True, capture_output=True)


NODES = {"milena": brokers.Milena, "kafka": KafkaNode}


class Cluster:
    """Presents three brokers as one server. Loads connect to `address`, the leader of the most recently created topic."""

    def __init__(self, kind, directory):
        self.name = kind
        self.nodes = [NODES[kind](pathlib.Path(directory) / f"{kind}-{number}") for number in (1, 2, 3)]
        voters = ",".join(f"{number}@127.0.0.1:{node.port + 1}" for number, node in enumerate(self.nodes, 1))
        for number, node in enumerate(self.nodes, 1):
            node.cluster = "MkU3OEVBNTcwNTJENDM2Qk"
            listeners = f"PLAINTEXT://{node.address},CONTROLLER://127.0.0.1:{node.port + 1}"
            node.overrides = [f"node.id={number}", "process.roles=broker,controller", "controller.listener.names=CONTROLLER",
                              f"listeners={listeners}", f"advertised.listeners=PLAINTEXT://{node.address}",
                              f"controller.quorum.voters={voters}", "default.replication.factor=3", "min.insync.replicas=2",
                              "offsets.topic.replication.factor=3"]
        self.address = self.nodes[0].address

    def start(self):
        for node in self.nodes:
            node.prepare()
        for node in self.nodes:
            node.spawn()
        for node in self.nodes:
            node.wait(time.perf_counter())

    def cpu_ns(self):
        return sum(node.cpu_ns() for node in self.nodes if node.alive())

    def user_and_system_ns(self):
        parts = [node.user_and_system_ns() for node in self.nodes if node.alive()]
        return sum(user for user, _ in parts), sum(system for _, system in parts)

    def resident_kib(self):
        return sum(node.resident_kib() for node in self.nodes if node.alive())

    def leader(self):
        return next(node for node in self.nodes if node.address == self.address)

    def addresses(self):
        return ",".join(node.address for node in self.nodes)

    def discard(self):
        for node in self.nodes:
            node.discard()


def cluster(kinds, driver, directory, asked, note):
    size = 0.125 if asked.quick else 1
    found = {kind: Cluster(kind, directory) for kind in kinds}
    measures = {"cluster-produce": loads.produce(128, 1024, 16_384, replicas=3), "cluster-latency": loads.latency(1000, 3),
                "cluster-ack": loads.acknowledged("", 1)}
    try:
        for server in found.values():
            server.start()
        if "kafka" in found:
            until = time.monotonic() + asked.warm
            while time.monotonic() < until:
                for measure in measures.values():
                    measure(driver, found["kafka"], 0.25)
        for number in range(asked.rounds):
            for name, measure in measures.items():
                for kind, server in turns(found, number):
                    note(name, kind, lambda: measure(driver, server, size))
            note("cluster-floor", "milena", lambda: floor(driver, directory, size))
        for kind, server in found.items():
            note("cluster-idle", kind, lambda: idle(server, 2 if asked.quick else 10))
            note("cluster-metadata", kind, lambda: driver.load("propagation", None, topic="news", topics=100, brokers=server.addresses()))
        for _ in range(2 if asked.quick else 3):
            for kind, server in found.items():
                for way in ("killed", "stopped"):
                    note(f"cluster-{way}", kind, lambda: failed_over(driver, server, way))
    finally:
        for server in found.values():
            server.discard()


def floor(driver, directory, size):
    """Return three times the baseline server's cost of receiving and writing a record. Forwarding is not included."""
    bare = brokers.Bare("floor", driver.program, pathlib.Path(directory) / "floor")
    try:
        return {"cpu_us_per_record": 3 * loads.produce(128, 1024, 16_384)(driver, bare, size)["cpu_us_per_record"]}
    finally:
        bare.discard()


def idle(server, seconds):
    before = server.cpu_ns()
    time.sleep(seconds)
    return {"resident_mib": server.resident_kib() / 1024, "cpu_percent_of_a_core": (server.cpu_ns() - before) / seconds / 1e7}


def catch_up(kinds: list[str], driver: driving.Driver, directory: str, asked: argparse.Namespace, note: typing.Callable) -> None:
    """Measure a follower's catch-up with and without its throttle. Kafka is left out: a JVM cannot start within the interval."""
    if "milena" not in kinds:
        return
    for name, overrides in [("cluster-catch-up", []), ("cluster-unthrottled", ["milena.replica.catch.up.rate=0"])]:
        server = Cluster("milena", pathlib.Path(directory) / name)
        for node in server.nodes:
            node.overrides += overrides
        try:
            server.start()
            for _ in range(min(asked.rounds, 3)):
                note(name, "milena", lambda: catching_up(driver, server, 0.125 if asked.quick else 1))
        finally:
            server.discard()


def catching_up(driver, server, size):
    """Measure produce latency at 1,000/s for three seconds: with a follower down, then while it catches up on 1 GiB."""
    with loads.Topic(driver, server) as topic:
        time.sleep(1)
        follower = next(node for node in server.nodes if node is not server.leader())
        follower.end()
        time.sleep(1)
        driver.load("produce", server, topic=topic, records=int(size * (1 << 20)), record_bytes=1024, batch_bytes=1_000_000)

        def p99(begin):
            at = {"begin": begin, "end": lambda: None}
            return driver.load("ack", server, at=at, topic=topic, rate=1000, seconds=3, record_bytes=1024)["answered"]["p99_us"]

        def bring_back():
            driving.touch_memory(loads.touched(1024, size))
            back.start()

        # The first second of a load is warm-up.
        back = threading.Timer(1, follower.spawn)
        before, meanwhile = p99(os.sync), p99(bring_back)
        back.join()
        follower.wait(time.perf_counter())
        # The producer has stopped, so the rest of the backlog is copied at full speed.
        subprocess.run([follower.binary(), "cluster", "health", "--ignore", "disk-nearly-full", "--wait", "120",
                        "--bootstrap-server", server.addresses()], check=True, capture_output=True)
        return {"before_us": before, "meanwhile_us": meanwhile, "times_before": meanwhile / before}


def failed_over(driver, server, way):
    """Produce one record at a time while the leader is killed or stopped cleanly."""
    with loads.Topic(driver, server) as topic:
        # Give the replicas of the new topic time to get in sync.
        time.sleep(1)
        leader = server.leader()
        number = signal.SIGKILL if way == "killed" else signal.SIGTERM
        result = driver.load("failover", None, topic=topic, brokers=server.addresses(), seconds=12, within=120,
                             at={"begin": lambda: leader.process.send_signal(number), "end": lambda: None})
        leader.process.wait(60)
        leader.spawn()
        leader.wait(time.perf_counter())
        time.sleep(2)
        return {"paused_ms": result["paused_ms"]}


def many(kinds, driver, directory, asked, note):
    """Measure many idle partitions on three brokers, and their failover. Kafka gets a tenth as many."""
    for kind in kinds:
        count = asked.cluster_partitions // (1 if kind == "milena" else 10)
        server = Cluster(kind, pathlib.Path(directory) / "many")
        try:
            server.start()
            driver.load("create", server, within=600, topic="still", topics=max(1, count // 100), partitions=100)
            time.sleep(5)
            note("cluster-still", kind, lambda: {"partitions": count, **idle(server, 2 if asked.quick else 10)})
            for way in ("killed", "stopped"):
                note(f"cluster-many-{way}", kind, lambda: moved(driver, server, way, count))
        finally:
            server.discard()


def moved(driver, server, way, count):
    """Measure the time until all partitions led by the last node have new leaders."""
    node = server.nodes[-1]
    number = signal.SIGKILL if way == "killed" else signal.SIGTERM
    result = driver.load("moved", None, addr=server.nodes[0].address, without=len(server.nodes), partitions=count,
                         within=120, at={"begin": lambda: node.process.send_signal(number), "end": lambda: None})
    node.process.wait(120)
    node.spawn()
    node.wait(time.perf_counter())
    time.sleep(2)
    return result


MEASURES = {"cluster": cluster, "cluster-catch-up": catch_up, "cluster-many": many}

# Figure, number, title, goal.
ROWS = [
    ("cluster-produce", "cpu_us_per_record", "produce 1 KiB, 16 KiB batches: CPU of all brokers, µs per record", 5),
    ("cluster-floor", "cpu_us_per_record", "three times the floor, µs per record", ""),
    ("cluster-produce", "records_per_second", "records per second", ""),
    ("cluster-latency", "p50", "1,000 records/s, end-to-end latency, p50 µs", 1000),
    ("cluster-latency", "p99", "1,000 records/s, end-to-end latency, p99 µs", 5000),
    ("cluster-ack", "p50", "produce latency, 300/s, p50 µs", ""),
    ("cluster-ack", "p99", "produce latency, 300/s, p99 µs", ""),
    ("cluster-catch-up", "before_us", "produce latency with a follower down, p99 µs", ""),
    ("cluster-catch-up", "meanwhile_us", "the same while it catches up, p99 µs", ""),
    ("cluster-catch-up", "times_before", "p99 while it catches up / before", 2),
    ("cluster-unthrottled", "meanwhile_us", "while it catches up without a throttle, p99 µs", ""),
    ("cluster-unthrottled", "times_before", "p99 without a throttle / before", ""),
    ("cluster-metadata", "p50_us", "from CreateTopics until every broker reports the leader, p50 µs", ""),
    ("cluster-metadata", "p99_us", "the same, p99 µs", 50_000),
    ("cluster-idle", "resident_mib", "resident after the loads, MiB", ""),
    ("cluster-idle", "cpu_percent_of_a_core", "CPU, idle, % of a core", ""),
    ("cluster-killed", "paused_ms", "leader killed: ms without an acknowledgement", 1000),
    ("cluster-stopped", "paused_ms", "leader stopped: ms without an acknowledgement", 200),
    ("cluster-still", "partitions", "idle partitions (a tenth for Kafka)", ""),
    ("cluster-still", "cpu_percent_of_a_core", "CPU of all brokers with them, idle, % of a core", 15),
    ("cluster-still", "resident_mib", "resident with them, MiB", ""),
    ("cluster-many-killed", "moved_ms", "broker killed: ms until all its partitions have new leaders", 2000),
    ("cluster-many-stopped", "moved_ms", "broker stopped: ms until all its partitions have new leaders", 1000),
]
