"""Benchmarks a three-broker cluster: the cost of replication, and leader failover.

Each broker is a separate process on this machine. Settings are the defaults, except for a replication factor of 3 and
min.insync.replicas=2. CPU and memory are totals over the three brokers.
"""
import argparse
import os
import pathlib
import signal
import threading
import time
import typing

import brokers
import driving
import harness
import loads
from logs import turns

NAMES = ["cluster", "cluster-catch-up", "cluster-many"]


def leader_of(server: harness.Cluster) -> harness.Broker:
    """Return the leader of the most recently created topic, to which `loads.Topic` has pointed `bootstrap`."""
    return next(node for node in server.nodes if node.bootstrap == server.bootstrap)


def cluster(kinds, driver, directory, asked, note):
    size = 0.125 if asked.quick else 1
    measures = {"cluster-produce": loads.produce(128, 1024, 16_384, replicas=3), "cluster-latency": loads.latency(1000, 3),
                "cluster-ack": loads.acknowledged("", 1)}
    with brokers.running(*(brokers.cluster(kind, directory) for kind in kinds)) as found:
        if "kafka" in found:
            until = time.monotonic() + asked.warm
            while time.monotonic() < until:
                for measure in measures.values():
                    measure(driver, found["kafka"], 0.25)
        for number in range(asked.rounds):
            for name, measure in measures.items():
                for kind, server in turns(found, number):
                    note(name, kind, lambda: measure(driver, server, size))
        for kind, server in found.items():
            note("cluster-idle", kind, lambda: idle(server, 2 if asked.quick else 10))
            note("cluster-metadata", kind, lambda: driver.load("propagation", None, topic="news", topics=100, brokers=server.addresses))
        for _ in range(2 if asked.quick else 3):
            for kind, server in found.items():
                for way in ("killed", "stopped"):
                    note(f"cluster-{way}", kind, lambda: failed_over(driver, server, way))


def idle(server, seconds):
    before = server.cpu_ns()
    time.sleep(seconds)
    return {"resident_mib": server.resident_kib() / 1024, "cpu_percent_of_a_core": (server.cpu_ns() - before) / seconds / 1e7}


def catch_up(kinds: list[str], driver: driving.Driver, directory: str, asked: argparse.Namespace, note: typing.Callable) -> None:
    """Measure a follower's catch-up with and without its throttle. Kafka is left out: a JVM cannot start within the interval."""
    if "milena" not in kinds:
        return
    for name, overrides in [("cluster-catch-up", []), ("cluster-unthrottled", ["milena.replica.catch.up.rate=0"])]:
        server = brokers.cluster("milena", pathlib.Path(directory) / name, overrides)
        with brokers.running(server):
            for _ in range(min(asked.rounds, 3)):
                note(name, "milena", lambda: catching_up(driver, server, 0.125 if asked.quick else 1))


def catching_up(driver, server, size):
    """Measure produce latency at 1,000/s for three seconds: with a follower down, then while it catches up on 1 GiB."""
    with loads.Topic(driver, server) as topic:
        time.sleep(1)
        follower = next(node for node in server.nodes if node is not leader_of(server))
        follower.stop()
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
        follower.wait_until_ready()
        # The producer has stopped, so the rest of the backlog is copied at full speed.
        harness.milena("cluster", "health", "--ignore", "disk-nearly-full", "--wait", 120, "--bootstrap-server", server.addresses, seconds=None)
        return {"before_us": before, "meanwhile_us": meanwhile, "times_before": meanwhile / before}


def failed_over(driver, server, way):
    """Produce one record at a time while the leader is killed or stopped cleanly."""
    with loads.Topic(driver, server) as topic:
        # Give the replicas of the new topic time to get in sync.
        time.sleep(1)
        leader = leader_of(server)
        number = signal.SIGKILL if way == "killed" else signal.SIGTERM
        result = driver.load("failover", None, topic=topic, brokers=server.addresses, seconds=12, within=120,
                             at={"begin": lambda: leader.process.send_signal(number), "end": lambda: None})
        leader.process.wait(60)
        leader.spawn()
        leader.wait_until_ready()
        time.sleep(2)
        return {"paused_ms": result["paused_ms"]}


def many(kinds, driver, directory, asked, note):
    """Measure many idle partitions on three brokers, and their failover. Kafka gets a tenth as many."""
    for kind in kinds:
        count = asked.cluster_partitions // (1 if kind == "milena" else 10)
        server = brokers.cluster(kind, pathlib.Path(directory) / "many")
        with brokers.running(server):
            driver.load("create", server, within=600, topic="still", topics=max(1, count // 100), partitions=100)
            time.sleep(5)
            note("cluster-still", kind, lambda: {"partitions": count, **idle(server, 2 if asked.quick else 10)})
            for way in ("killed", "stopped"):
                note(f"cluster-many-{way}", kind, lambda: moved(driver, server, way, count))


def moved(driver, server, way, count):
    """Measure the time until all partitions led by the last node have new leaders."""
    node = server.nodes[-1]
    number = signal.SIGKILL if way == "killed" else signal.SIGTERM
    result = driver.load("moved", None, addr=server.nodes[0].bootstrap, without=len(server.nodes), partitions=count,
                         within=120, at={"begin": lambda: node.process.send_signal(number), "end": lambda: None})
    node.process.wait(120)
    node.spawn()
    node.wait_until_ready()
    time.sleep(2)
    return result


MEASURES = {"cluster": cluster, "cluster-catch-up": catch_up, "cluster-many": many}

# Figure, number, title, goal.
ROWS = [
    ("cluster-produce", "records_per_second", "produce 1 KiB, 16 KiB batches: records per second", ""),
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
