#!/usr/bin/env python3
"""Measures how long slow requests delay another client of the same data thread.

    benches/versus/stalls.py

A second process sends ApiVersions in a loop while each load runs. `MILENA_BIN` selects the binary.
"""
import argparse
import base64
import multiprocessing
import multiprocessing.connection
import pathlib
import random
import statistics
import struct
import sys
import tempfile
import time
from collections.abc import Callable

sys.dont_write_bytecode = True
import brokers  # noqa: E402, F401
import harness  # noqa: E402
import tls  # noqa: E402
import wire  # noqa: E402

API_VERSIONS, FIND_COORDINATOR, CONSUMER_GROUP_HEARTBEAT = 18, 10, 68
Load = Callable[[], object]


def recompression(connection: wire.Connection) -> Load:
    connection.create_topic("gzip", compression_type="gzip")
    value = base64.b64encode(random.Random(1).randbytes(675_000))
    record = b"\0\0\0" + wire.varint(-1) + wire.varint(len(value)) + value + b"\0"
    batch = wire.batch_of(wire.varint(len(record)) + record, 1, int(time.time() * 1000))

    def load() -> None:
        for _ in range(50):
            connection.produce("gzip", 0, batch)
            if error := connection.produced()[0]:
                raise RuntimeError(f"Produce failed with error {error}")
    return load


def assignment(connection: wire.Connection) -> Load:
    topics = [f"wide-{number}" for number in range(10)]
    for topic in topics:
        connection.create_topic(topic, 1000)
    subscription = wire.compact_many([wire.compact(topic) for topic in topics])

    def join(member: int) -> bool:
        head = wire.compact("large") + wire.compact(f"member-{member}") + struct.pack(">ixxi", 0, 60_000)
        response = connection.ask(CONSUMER_GROUP_HEARTBEAT, 1, head + subscription + b"\0\0\1\0", flexible=True)
        response.tags()
        return bool(response.take("ih")[1] == 0)

    def join_all(members: range) -> None:
        if not all(map(join, members)):
            raise RuntimeError("a member could not join")
    connection.ask(FIND_COORDINATOR, 0, wire.text("large"))
    harness.wait_until("the group has a coordinator", lambda: join(0))
    join_all(range(1, 1000))
    return lambda: join_all(range(1000, 1100))


def probe(bootstrap: str, parent: multiprocessing.connection.Connection) -> None:
    """Send a request every millisecond until the parent asks for the latencies."""
    connection = wire.Connection(bootstrap)
    latencies = []
    while not parent.poll(0.001):
        began = time.perf_counter()
        connection.ask(API_VERSIONS, 0, b"")
        latencies.append(1000 * (time.perf_counter() - began))
    parent.send(latencies)


def measure(name: str, server: harness.Broker, load: Load) -> None:
    ours, theirs = multiprocessing.Pipe()
    multiprocessing.Process(target=probe, args=(server.bootstrap, theirs), daemon=True).start()
    cpu_ns = server.cpu_ns()
    load()
    ours.send("stop")
    percentiles = statistics.quantiles(ours.recv(), n=100, method="inclusive")
    print(f"| {name} | {percentiles[49]:.2f} | {percentiles[98]:.1f} | {(server.cpu_ns() - cpu_ns) / 1e6:.0f} |", flush=True)


def main() -> None:
    argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter).parse_args()
    with tempfile.TemporaryDirectory(prefix="milena-stalls-") as name:
        directory = pathlib.Path(name)
        keystore, chain = tls.certificate(directory, key_type=["rsa:4096"])
        settings = ["milena.data.threads=1", "group.consumer.assignment.interval.ms=0"]
        server, protected = tls.start("milena", directory, keystore, settings)
        try:
            connection = wire.Connection(server.bootstrap)
            print("| Load | p50, ms | p99, ms | Broker CPU, ms |\n|---|---|---|---|")
            measure("None", server, lambda: time.sleep(2))
            measure("500 TLS handshakes with an RSA key of 4,096 bits", server, lambda: tls.handshakes(server, protected, chain))
            measure("50 batches of 900 KB for a gzip topic", server, recompression(connection))
            measure("100 assignments of 10,000 partitions to 1,000 members", server, assignment(connection))
        finally:
            server.discard()


if __name__ == "__main__":
    main()
