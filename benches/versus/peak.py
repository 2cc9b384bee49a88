#!/usr/bin/env python3
"""Compares peak throughput and its latency with Kafka's own kafka-producer-perf-test and kafka-consumer-perf-test.

One producer writes records of 1 KiB to six partitions with acks=all, as fast as it can. One consumer then reads them. Three nodes keep
three replicas. benches/versus/README.md describes the method.
"""
import argparse
import collections
import os
import pathlib
import re
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Callable

import brokers
import driving
import harness

RECORD_BYTES = 1024
# The producer's settings, besides acks=all.
LOADS = {"default": [], "large": ["batch.size=262144", "linger.ms=10"]}
# As in kafka-run-class.sh.
TOOL_OPTIONS = ["-Xmx512M", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:MaxInlineLevel=15"]
STEADY_STATE = re.compile(r"steady state records sent, ([\d.]+) records/sec.* (\d+) ms 50th.* (\d+) ms 99th")
# Kafka is warm when two rounds in a row cost it at least this share of the CPU of its cheapest earlier round.
FALLING = 0.95
WARM_UP_ROUNDS_MAX = 15
COLUMNS = ["Produced, records/s", "p50, ms", "p99, ms", "CPU per produced record, µs", "Consumed, records/s", "CPU per consumed record, µs"]

Server = harness.Broker | harness.Cluster
Sample = collections.namedtuple("Sample", "produced p50_ms p99_ms produce_us consumed consume_us")


def run_tool(server: Server, name: str, records: int, *arguments: object) -> tuple[str, float]:
    """Return a tool's output, and the brokers' CPU per record in microseconds."""
    common = ["--bootstrap-server", server.bootstrap, "--topic", "peak", "--num-records", records]
    command = harness.kafka.java(f"org.apache.kafka.tools.{name}", *map(str, [*common, *arguments]), options=TOOL_OPTIONS)
    before = server.cpu_ns()
    output = harness.run(*command, seconds=600).stdout
    time.sleep(driving.SETTLE_SECONDS)
    return output, (server.cpu_ns() - before) / records / 1e3


def measure(server: Server, settings: list[str], records: int) -> Sample:
    def topics(*words: object) -> bool:
        return not harness.milena("topics", *words, "--topic", "peak", "-b", server.bootstrap, status=None).returncode

    harness.wait_until("the topic is created", lambda: topics("--create", "--partitions", 6))
    os.sync()
    driving.touch_memory(len(server.nodes) * records * RECORD_BYTES >> 20)
    written, produce_us = run_tool(server, "ProducerPerformance", records, "--warmup-records", records // 3, "--throughput", -1,
                                   "--record-size", RECORD_BYTES, "--command-property", "acks=all", *settings)
    read, consume_us = run_tool(server, "ConsumerPerformance", records, "--timeout", 60_000)
    consumed = dict(zip(*(line.split(", ") for line in read.splitlines()[-2:]), strict=True))
    if int(consumed["data.consumed.in.nMsg"]) != records:
        raise RuntimeError(f"{server.name} delivered {consumed['data.consumed.in.nMsg']} of {records} records")
    harness.wait_until("the topic is deleted", lambda: topics("--delete"))
    # The files are removed after a second.
    time.sleep(2)
    [produced] = STEADY_STATE.findall(written)
    sample = Sample(*map(float, produced), produce_us, float(consumed["fetch.nMsg.sec"]), consume_us)
    driving.complain(f"{server.name}: {', '.join(map(short, sample))}")
    return sample


def warm_up(measure_kafka: Callable[[], Sample]) -> None:
    costs: list[float] = []
    while len(costs) < 3 or min(costs[-2:]) < FALLING * min(costs[:-2]):
        if len(costs) == WARM_UP_ROUNDS_MAX:
            sys.exit(f"Kafka's CPU per record is still falling: {costs}; raise --records")
        sample = measure_kafka()
        costs.append(sample.produce_us + sample.consume_us)


def short(value: float) -> str:
    return f"{float(f'{value:.3g}'):,g}" if value < 1000 else f"{float(f'{value:.3g}'):,.0f}"


def compare(servers: list[Server], load: str, records: int, rounds: int) -> None:
    samples = collections.defaultdict(list)
    for server in servers:
        if server.name == "kafka":
            warm_up(lambda server=server: measure(server, LOADS[load], records))
    for number in range(rounds):
        for server in servers[:: -1 if number % 2 else 1]:
            samples[server].append(measure(server, LOADS[load], records))
    for server in servers:
        cells = [f"{short(statistics.median(column))} ({short(min(column))} to {short(max(column))})"
                 for column in zip(*samples[server], strict=True)]
        print("|", " | ".join([str(len(server.nodes)), load, server.name, *cells]), "|", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--server", choices=[*brokers.KINDS, "both"], default="both")
    parser.add_argument("--nodes", type=int, nargs="+", choices=[1, 3], default=[1, 3])
    parser.add_argument("--only", nargs="+", choices=LOADS, default=list(LOADS), help="the Java client's batches, or those of 256 KiB")
    parser.add_argument("--records", type=int, default=1_000_000, help="in a round; the first third warms up the producer")
    parser.add_argument("--rounds", type=int, default=3, help="the table has their median and range")
    parser.add_argument("--override", action="append", default=[], metavar="KEY=VALUE", help="a Milena setting; may be repeated")
    options = parser.parse_args()
    if options.records < 3 or options.rounds < 1:
        parser.error("there must be at least three records and one round")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    harness.Milena.override_all(["milena.deleted.retention.ms=0", *options.override])
    print("| Nodes | Batches | Server |", " | ".join(COLUMNS), "|\n" + "|---" * (3 + len(COLUMNS)) + "|")
    for nodes in options.nodes:
        new_server = brokers.cluster if nodes == 3 else brokers.broker
        with tempfile.TemporaryDirectory(prefix="milena-peak-") as directory:
            servers = [new_server(kind, pathlib.Path(directory, kind), ["group.initial.rebalance.delay.ms=0", *brokers.KAFKA_OVERRIDES])
                       for kind in (brokers.KINDS if options.server == "both" else [options.server])]
            with brokers.running(*servers):
                for load in options.only:
                    compare(servers, load, options.records, options.rounds)


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
