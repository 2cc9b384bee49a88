#!/usr/bin/env python3
"""Compares writes with flush.messages=1 and without it, in Milena and in a warm Apache Kafka.

64 connections each keep one request with acks=all in flight. A request has one record of 1 KiB for each of its partitions. Flushes are
the calls of fsync and fdatasync in all nodes. Milena also calls syncfs, once for each half of its journal.
"""
import argparse
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile

import brokers
import driving
import harness

# The partitions of the topic, and of each request.
LOADS = {"1": (1, 1), "1000": (1000, 1), "1000x10": (1000, 10)}
POLICIES = {"cached": "", "flushed": "flush.messages:1"}


def launcher(counter: pathlib.Path, delay_us: int) -> tuple[str, ...]:
    library = driving.OUT / "slow-flush.so"
    subprocess.run(["rustc", "-O", "--edition=2024", "--crate-type=cdylib", "-o", library, driving.HERE / "slow_flush.rs"], check=True)
    counter.write_bytes(bytes(8))
    return "env", f"LD_PRELOAD={library}", f"FLUSH_COUNT={counter}", f"FLUSH_DELAY_US={delay_us}"


def measure(driver: driving.Driver, server: harness.Broker | harness.Cluster, counter: pathlib.Path, topic: str, per_request: int,
            seconds: int) -> tuple[float, ...]:
    """Return the requests per second, the flushes and microseconds of CPU per request, and the p99 in milliseconds."""
    marks = []

    def mark() -> None:
        marks.append((int.from_bytes(counter.read_bytes(), sys.byteorder), server.cpu_ns()))

    os.sync()
    driving.touch_memory(100 * seconds)
    result = driver.load("keyed", server, at={"begin": mark, "end": mark}, topic=topic, connections=64, per_request=per_request,
                         batch_records=1, requests=10**9, seconds=seconds)
    flushes, cpu_ns = (end - begin for begin, end in zip(*marks, strict=True))
    requests = result["requests"]
    return requests / result["seconds"], flushes / requests, cpu_ns / 1000 / requests, result["answered"]["p99_us"] / 1000


def run(driver: driving.Driver, kind: str, directory: pathlib.Path, options: argparse.Namespace) -> None:
    overrides = options.override if kind == "milena" else []
    server = brokers.cluster(kind, directory, overrides) if options.nodes == 3 else brokers.broker(kind, directory, overrides)
    counter = directory / "flushes"
    command = launcher(counter, options.flush_us)
    for node in server.nodes:
        node.launcher = command
    try:
        server.start()
        for partitions in sorted({LOADS[name][0] for name in options.only.split(",")}):
            for policy, config in POLICIES.items():
                driver.load("create", server, within=600, topic=f"{policy}-{partitions}", partitions=partitions, config=config)
        warm_up = options.warm_up if kind == "kafka" else 3
        for name in options.only.split(","):
            partitions, per_request = LOADS[name]
            topics = [f"{policy}-{partitions}" for policy in POLICIES]
            for topic in topics:
                measure(driver, server, counter, topic, per_request, warm_up)
            rounds = [[measure(driver, server, counter, topic, per_request, options.seconds) for topic in topics]
                      for _ in range(options.rounds)]
            for policy, samples in zip(POLICIES, zip(*rounds, strict=True), strict=True):
                rate, flushes, cpu_us, p99_ms = map(statistics.median, zip(*samples, strict=True))
                print(f"| {kind} | {name} | {policy} | {rate:,.0f} | {flushes:.2f} | {cpu_us:,.0f} | {p99_ms:.1f} |", flush=True)
    finally:
        for node in server.nodes:
            node.discard()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--server", choices=[*brokers.KINDS, "both"], default="both")
    parser.add_argument("--nodes", type=int, choices=[1, 3], default=1)
    parser.add_argument("--only", default=",".join(LOADS), help=f"comma-separated loads: {', '.join(LOADS)}")
    parser.add_argument("--flush-us", type=int, default=0, help="the time that is added to each flush")
    parser.add_argument("--seconds", type=int, default=4, help="the length of a round")
    parser.add_argument("--rounds", type=int, default=3, help="the table has their median")
    parser.add_argument("--warm-up", type=int, default=15, help="the seconds of each load before Kafka is measured")
    parser.add_argument("--override", action="append", default=[], metavar="KEY=VALUE", help="a Milena setting; may be repeated")
    options = parser.parse_args()
    driver = driving.Driver()
    print("| Server | Partitions | Policy | Requests/s | Flushes per request | CPU per request, µs | p99, ms |\n" + "|---" * 7 + "|")
    for kind in brokers.KINDS if options.server == "both" else [options.server]:
        with tempfile.TemporaryDirectory() as directory:
            run(driver, kind, pathlib.Path(directory), options)


if __name__ == "__main__":
    main()
