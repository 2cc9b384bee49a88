#!/usr/bin/env python3
"""Measures share groups on Milena and on a warm Apache Kafka: the broker's CPU per delivered and accepted record, and the
delay between the expiry of a lock and the redelivery of its record. On Milena, it also measures how late scheduled records arrive.

    benches/versus/share.py [--server milena] [--rounds 5] [--warm 45] [--quick]

Four members read one partition over plain sockets. Like the Java client in its implicit mode, each accepts the records of a
response in its next ShareFetch. Every measurement uses a new group that starts at offset 0.
"""
import argparse
import concurrent.futures
import itertools
import pathlib
import statistics
import struct
import subprocess
import sys
import tempfile
import time
import uuid
from typing import NamedTuple

sys.dont_write_bytecode = True
import brokers  # noqa: E402
import harness  # noqa: E402
import installs  # noqa: E402
from driving import SETTLE_SECONDS  # noqa: E402
from wire import Connection, Reader, compact, compact_many, text  # noqa: E402

FIND_COORDINATOR, INCREMENTAL_ALTER_CONFIGS, SHARE_FETCH, ALTER_SHARE_GROUP_OFFSETS = 10, 44, 78, 91
GROUP_RESOURCE, ACCEPT, NO_TAGS = 32, b"\1", b"\0"
MEMBERS, LOCK_MS = 4, 1000
OVERRIDES = [f"group.share.min.record.lock.duration.ms={LOCK_MS}"]
GROUP_NUMBERS = itertools.count()

FILL = """
import os, sys
from confluent_kafka import Producer
address, topic, records, record_bytes = sys.argv[1], sys.argv[2], *map(int, sys.argv[3:])
producer = Producer({"bootstrap.servers": address, "linger.ms": 20, "batch.size": 16384, "enable.idempotence": True,
                     "queue.buffering.max.messages": records, "queue.buffering.max.kbytes": 1 << 20})
value = os.urandom(record_bytes)
for _ in range(records):
    producer.produce(topic, value, partition=0)
assert producer.flush(120) == 0
"""


SCHEDULE = """
import sys, time
from confluent_kafka import Producer
address, topic, first_ms, step_ms, records = sys.argv[1], sys.argv[2], *map(int, sys.argv[3:])
producer = Producer({"bootstrap.servers": address, "compression.type": "lz4", "enable.idempotence": True})
for number in range(records):
    producer.produce(topic, bytes(1024), partition=0, timestamp=first_ms + number * step_ms)
assert producer.flush(120) == 0
"""


class Load(NamedTuple):
    name: str
    topic: str
    record_bytes: int
    records: int
    # `max.poll.records`, and whether it is exact (`share.acquire.mode=record_limit`).
    records_max: int
    is_exact: bool


LOADS = [Load("1 KiB records, 500 per fetch", "large", 1024, 400_000, 500, False),
         Load("100 B records, 500 per fetch", "small", 100, 1_000_000, 500, False),
         Load("1 KiB records, exactly 10 per fetch", "few", 1024, 30_000, 10, True)]


def skip_text(response: Reader) -> None:
    response.skip(max(response.unsigned() - 1, 0))


def expect_success(response: Reader, what: str) -> None:
    """Read an error code and its message."""
    if code := response.take("h"):
        raise RuntimeError(f"{what} failed with error {code}")
    skip_text(response)


class Member:
    """A share session for partition 0 of a topic."""

    def __init__(self, server: harness.Broker, group: str, topic: str) -> None:
        self.connection = Connection(server.bootstrap)
        self.topic_id = self.connection.topic_id(topic).bytes
        self.names = compact(group) + compact(uuid.uuid4().hex)
        self.epoch = 0

    def fetch(self, accepted: list[tuple[int, int]], records_max: int, is_exact: bool, wait_ms: int) -> list[tuple[int, int]]:
        """Accept ranges of offsets, and return the acquired ones."""
        batches = [struct.pack(">qq", *offsets) + compact_many([ACCEPT]) + NO_TAGS for offsets in accepted]
        topic = self.topic_id + compact_many([bytes(4) + compact_many(batches) + NO_TAGS]) + NO_TAGS
        limits = struct.pack(">iiiiii??", self.epoch, wait_ms, 1, 50 << 20, records_max, records_max, is_exact, False)
        self.epoch += 1
        body = self.names + limits + compact_many([topic]) + compact_many([]) + NO_TAGS
        response = self.connection.ask(SHARE_FETCH, 2, body, flexible=True)
        response.skip(5)
        expect_success(response, "ShareFetch")
        response.skip(4)
        if response.unsigned() == 1:
            return []
        response.skip(21)
        expect_success(response, "the fetch")
        expect_success(response, "the acknowledgement")
        response.skip(9)
        skip_text(response)
        return [response.take("qqhb")[:2] for _ in range(response.unsigned() - 1)]


def new_group(server: harness.Broker, topic: str, lock_ms: int | None = None) -> str:
    """Create a group that starts at offset 0. The first attempts fail while the coordinators load."""
    group, connection = f"group-{next(GROUP_NUMBERS)}", Connection(server.bootstrap)
    if lock_ms:
        setting = compact("share.record.lock.duration.ms") + b"\0" + compact(str(lock_ms)) + NO_TAGS
        resource = bytes([GROUP_RESOURCE]) + compact(group) + compact_many([setting]) + NO_TAGS
        connection.ask(INCREMENTAL_ALTER_CONFIGS, 1, compact_many([resource]) + b"\0" + NO_TAGS, flexible=True)
        # Kafka's broker applies the change shortly after the response.
        time.sleep(0.3)
    offsets = compact_many([compact(topic) + compact_many([struct.pack(">iq", 0, 0) + NO_TAGS]) + NO_TAGS])
    for attempts_left in reversed(range(300)):
        connection.ask(FIND_COORDINATOR, 0, text(group))
        response = connection.ask(ALTER_SHARE_GROUP_OFFSETS, 0, compact(group) + offsets + NO_TAGS, flexible=True)
        try:
            response.skip(5)
            expect_success(response, "AlterShareGroupOffsets")
            response.skip(1)
            skip_text(response)
            response.skip(21)
            expect_success(response, "AlterShareGroupOffsets")
            break
        except RuntimeError:
            if not attempts_left:
                raise
            time.sleep(0.1)
    return group


def fill(server: harness.Broker, topic: str, records: int, record_bytes: int) -> None:
    Connection(server.bootstrap).create_topic(topic)
    subprocess.run([installs.python(), "-c", FILL, server.bootstrap, topic, str(records), str(record_bytes)], check=True)


def consume(server: harness.Broker, load: Load) -> tuple[float, float]:
    """Accept all records of a load. Return the broker's CPU per record in µs, and the records per second."""
    group = new_group(server, load.topic)
    members = [Member(server, group, load.topic) for _ in range(MEMBERS)]
    counts = [0] * MEMBERS
    deadline = time.monotonic() + 120

    def run(number: int) -> None:
        acquired: list[tuple[int, int]] = []
        while (acquired or sum(counts) < load.records) and time.monotonic() < deadline:
            acquired = members[number].fetch(acquired, load.records_max, load.is_exact, 20)
            counts[number] += sum(last - first + 1 for first, last in acquired)

    cpu_ns, begun = server.cpu_ns(), time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(MEMBERS) as pool:
        list(pool.map(run, range(MEMBERS)))
    seconds = time.monotonic() - begun
    time.sleep(SETTLE_SECONDS)
    if sum(counts) != load.records:
        raise RuntimeError(f"{server.name} delivered {sum(counts)} records instead of {load.records}")
    return (server.cpu_ns() - cpu_ns) / 1000 / load.records, load.records / seconds


def redelivery_ms(server: harness.Broker) -> float:
    """Let a lock expire while another member waits. The time counts from the first request, so it is an upper bound."""
    group = new_group(server, "single", LOCK_MS)
    first, second = Member(server, group, "single"), Member(server, group, "single")
    # The first delivery also loads the share-partition, so the second one is measured.
    loaded = first.fetch([], 1, True, 5000)
    begun = time.monotonic()
    held = first.fetch(loaded, 1, True, 5000)
    again = second.fetch([], 1, True, 5000)
    if not held or again != held:
        raise RuntimeError(f"{server.name} delivered {held} and then {again}")
    return (time.monotonic() - begun) * 1000 - LOCK_MS


def lateness_ms(server: harness.Broker, records: int) -> list[float]:
    """Schedule one record for each millisecond, and return how long after its timestamp each one arrives."""
    harness.milena("topics", "create", "scheduled", "--config", "milena.share.scheduled=true", "--bootstrap-server", server.bootstrap)
    member = Member(server, new_group(server, "scheduled"), "scheduled")
    first_ms = int(time.time() * 1000) + 3000
    subprocess.run([installs.python(), "-c", SCHEDULE, server.bootstrap, "scheduled", str(first_ms), "1", str(records)], check=True)
    lateness: list[float] = []
    acquired: list[tuple[int, int]] = []
    while len(lateness) < records and time.time() * 1000 < first_ms + records + 60_000:
        acquired = member.fetch(acquired, 500, False, 500)
        now_ms = time.time() * 1000
        lateness += [now_ms - first_ms - offset for first, last in acquired for offset in range(first, last + 1)]
    if len(lateness) != records or min(lateness) < 0:
        raise RuntimeError(f"{len(lateness)} of {records} scheduled records arrived, the earliest after {min(lateness)} ms")
    return lateness


def spread(values: list[float], digits: int) -> str:
    return f"{statistics.median(values):,.{digits}f} ({min(values):,.{digits}f}–{max(values):,.{digits}f})"


def measure(servers: list[harness.Broker], loads: list[Load], rounds: int, warm_seconds: int) -> None:
    for server in servers:
        server.start()
        fill(server, "single", 2, 100)
        for load in loads:
            fill(server, load.topic, load.records, load.record_bytes)
        until = time.monotonic() + (warm_seconds if server.name == "kafka" else 0)
        while [consume(server, load) for load in loads] and time.monotonic() < until:
            pass
    print(f"Median (minimum–maximum) of {rounds} rounds\n\n| | " + " | ".join(server.name for server in servers) + " |")
    print("|---" * (len(servers) + 1) + "|")

    def row(name: str, cells: list[str]) -> None:
        print(f"| {name} | " + " | ".join(cells) + " |", flush=True)

    for load in loads:
        samples = list(zip(*([consume(server, load) for server in servers] for _ in range(rounds))))
        row(f"{load.name}: broker CPU per record, µs", [spread([cpu for cpu, _ in it], 2) for it in samples])
        row("… records/s per core of the broker", [spread([1e6 / cpu for cpu, _ in it], 0) for it in samples])
        row("… records/s with these members", [spread([rate for _, rate in it], 0) for it in samples])
    row("Redelivery after a lock's expiry, ms", [spread([redelivery_ms(it) for _ in range(rounds)], 1) for it in servers])
    row("Delivery after the scheduled time, ms", [spread(lateness_ms(server, 6000 * rounds), 1) if server.name == "milena" else "" for server in servers])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--server", choices=["both", *brokers.KINDS], default="both")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--warm", type=int, default=45, help="seconds for which Kafka runs the loads beforehand")
    parser.add_argument("--quick", action="store_true", help="a smoke test: one round with a hundredth of the records")
    options = parser.parse_args()
    loads = [load._replace(records=load.records // 100) for load in LOADS] if options.quick else LOADS
    with tempfile.TemporaryDirectory(prefix="milena-share-") as directory:
        servers = [brokers.broker(name, pathlib.Path(directory, name), OVERRIDES) for name in brokers.KINDS
                   if options.server in ("both", name)]
        try:
            measure(servers, loads, *((1, 0) if options.quick else (options.rounds, options.warm)))
        finally:
            for server in servers:
                server.discard()


if __name__ == "__main__":
    main()
