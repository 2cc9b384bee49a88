#!/usr/bin/env python3
"""Compares three-broker clusters of Milena and Apache Kafka under overload.

    benches/versus/saturation.py [--server milena|kafka] [--only pause|excess] [--rounds N] [--quick]

pause:  2,000 producers keep five requests in flight to one leader, while a follower is paused for two seconds.
excess: the cluster is offered half of its peak throughput, then twice the peak, and then half again.

Each request has one record of 16 KB and acks=all. The producers are those of the overload suite, on raw sockets and without retries.
"""
import argparse
import contextlib
import functools
import math
import os
import re
import resource
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from typing import NamedTuple

sys.dont_write_bytecode = True
import brokers  # noqa: E402
import harness  # noqa: E402
import wire  # noqa: E402
from overload.flood import Flood, Response, Target  # noqa: E402

BATCH_BYTES = 16_000
PARTITIONS = 12
PAUSE_SECONDS = 2
# The peak is the best throughput among these numbers of producers.
PEAK_PRODUCERS = (8, 32, 128)
# After the overload, a request is slow if it takes twice the p99 of the load before it, and at least this long.
SLOW_SECONDS_MIN = 0.1
# Retention bounds the disk usage of a run.
BROKER_SETTINGS = ["log.segment.bytes=67108864", "log.retention.bytes=67108864", "log.retention.check.interval.ms=1000",
                   "log.initial.task.delay.ms=1000", "log.segment.delete.delay.ms=1000"]

Figures = dict[str, float]


class Size(NamedTuple):
    producers: int
    phase_seconds: float
    warm_seconds: float


def admin(cluster: harness.Cluster, *arguments: str) -> str:
    """Run a command of `milena`, which works with either kind of cluster."""
    return harness.milena(*arguments, "--bootstrap-server", cluster.addresses, seconds=120).stdout


def controller(cluster: harness.Cluster) -> tuple[int, int]:
    """Return the leader and the epoch of the metadata quorum."""
    status = dict(re.findall(r"(\w+):\s+(\d+)", admin(cluster, "quorum", "describe", "--status")))
    return int(status["LeaderId"]), int(status["LeaderEpoch"])


def accepts_record(target: Target) -> bool:
    connection = wire.Connection(target.address)
    connection.produce(target.topic, target.partition, wire.record_batch(100, int(time.time() * 1000)), acks=-1)
    return connection.produced()[0] == 0


def create(cluster: harness.Cluster, topic: str, leaders: list[int]) -> list[Target]:
    """Create a topic whose partitions are led by these nodes in turn, and wait until each partition accepts a record."""
    firsts = [leaders[partition % len(leaders)] for partition in range(PARTITIONS)]
    assignment = ",".join(":".join(str((first + step - 1) % 3 + 1) for step in range(3)) for first in firsts)
    admin(cluster, "topics", "--create", "--topic", topic, "--replica-assignment", assignment)
    targets = [Target(cluster.nodes[first - 1].bootstrap, topic, partition) for partition, first in enumerate(firsts)]
    for target in targets:
        harness.wait_until(f"{target} accepts a record", functools.partial(accepts_record, target), seconds=60)
    return targets


def isr_changes(cluster: harness.Cluster) -> int:
    """Return the number of ISR changes since the start, from Milena's metrics or from Kafka's log."""
    if cluster.name == "kafka":
        return sum(node.output().count("ISR updated to") for node in cluster.nodes)
    pages = [harness.read_url(f"http://127.0.0.1:{node.port + harness.MONITORING}/metrics") for node in cluster.nodes]
    return sum(int(count) for page in pages for count in re.findall(r"^milena_isr_(?:shrinks|expands)_total (\d+)$", page, re.MULTILINE))


@contextlib.contextmanager
def running(flood: Flood) -> Iterator[Flood]:
    """Run a flood during the block, and then wait for its last responses."""
    flood.start()
    yield flood
    flood.end()
    flood.join(300)
    if flood.is_alive():
        raise RuntimeError(f"{flood.in_flight} requests have no response 300 s after the end of the load")


def phase(seconds: float) -> tuple[float, float]:
    """Let the load run, and return the start and the end of that time."""
    start = time.monotonic()
    time.sleep(seconds)
    return start, time.monotonic()


def received_in(flood: Flood, window: tuple[float, float]) -> list[Response]:
    return [response for response in flood.responses if window[0] <= response.received < window[1]]


def throughput(flood: Flood, window: tuple[float, float]) -> float:
    return len(received_in(flood, window)) / (window[1] - window[0])


def p99(responses: list[Response]) -> float:
    latencies = [response.received - response.sent for response in responses]
    return statistics.quantiles(latencies, n=100, method="inclusive")[98] if len(latencies) > 1 else math.nan


def pause(cluster: harness.Cluster, size: Size) -> Figures:
    """The controller leads the partitions, so the paused follower is never the controller."""
    leader, epoch = controller(cluster)
    follower = cluster.nodes[leader % 3]
    targets = create(cluster, "pause", [leader])
    changes = isr_changes(cluster)
    with running(Flood(targets, size.producers, BATCH_BYTES)) as flood:
        phase(size.phase_seconds / 2)
        follower.pause()
        phase(PAUSE_SECONDS)
        follower.resume()
        phase(size.phase_seconds / 2)
    return {"acknowledged requests": len(flood.responses), "errors": flood.errors.total(), "ISR changes": isr_changes(cluster) - changes,
            "controller elections": controller(cluster)[1] - epoch, "longest gap, s": flood.longest_gap()}


def peak(targets: list[Target], size: Size) -> float:
    rates = []
    for producers in PEAK_PRODUCERS:
        with running(Flood(targets, producers, BATCH_BYTES)) as flood:
            phase(size.phase_seconds / 5)
            window = phase(size.phase_seconds)
        rates.append(throughput(flood, window))
    return max(rates)


def excess(cluster: harness.Cluster, size: Size) -> Figures:
    """The cluster has recovered when the last slow request, of the overload or after it, has its response."""
    targets = create(cluster, "excess", [1, 2, 3])
    changes = isr_changes(cluster)
    peak_rate = peak(targets, size)
    with running(Flood(targets, size.producers, BATCH_BYTES, rate=peak_rate / 2)) as flood:
        before = phase(size.phase_seconds)
        flood.rate = 2 * peak_rate
        overload = phase(2 * size.phase_seconds)
        flood.rate = peak_rate / 2
        after = phase(size.phase_seconds)
    normal_p99 = p99(received_in(flood, before))
    slow_seconds = max(SLOW_SECONDS_MIN, 2 * normal_p99)
    last_slow = max((response.received for response in flood.responses if response.received - response.sent > slow_seconds), default=0)
    # A request that is still slow in the last tenth of the phase shows that the cluster has not recovered.
    has_recovered = last_slow < after[1] - size.phase_seconds / 10 and received_in(flood, after)
    return {"peak, requests/s": peak_rate, "at twice the peak, requests/s": throughput(flood, overload),
            "at twice the peak, % of the peak": 100 * throughput(flood, overload) / peak_rate,
            "recovery, s": max(last_slow - after[0], 0) if has_recovered else math.inf,
            "p99 before, ms": 1000 * normal_p99, "p99 at twice the peak, ms": 1000 * p99(received_in(flood, overload)),
            "errors": flood.errors.total(), "ISR changes": isr_changes(cluster) - changes}


MEASURES = {"pause": pause, "excess": excess}


def measure(kind: str, name: str, size: Size) -> Figures:
    """Run one measurement on a new cluster. Kafka's JVMs are warmed up first."""
    with tempfile.TemporaryDirectory(prefix="milena-saturation-") as directory:
        cluster = brokers.cluster(kind, directory, BROKER_SETTINGS)
        os.sync()
        with brokers.running(cluster):
            with running(Flood(create(cluster, "warm-up", [1, 2, 3]), PEAK_PRODUCERS[1], BATCH_BYTES)):
                phase(size.warm_seconds if kind == "kafka" else size.phase_seconds / 5)
            return MEASURES[name](cluster, size)


def print_table(name: str, results: dict[str, list[Figures]]) -> None:
    """Print the median of each figure, and its range if there were several rounds."""
    def number(value: float) -> str:
        return f"{value:,.0f}" if value >= 100 or value % 1 == 0 else f"{value:.2f}"

    def cell(values: list[float]) -> str:
        return number(statistics.median(values)) + (f" ({number(min(values))} to {number(max(values))})" if len(values) > 1 else "")
    print(f"\n| {name} | {' | '.join(results)} |\n|---{'|---' * len(results)}|")
    for figure in next(iter(results.values()))[0]:
        print(f"| {figure} | {' | '.join(cell([figures[figure] for figures in rounds]) for rounds in results.values())} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--server", choices=brokers.KINDS, help="measure only this server")
    parser.add_argument("--only", choices=list(MEASURES), help="run only this measurement")
    parser.add_argument("--rounds", type=int, default=1, help="repeat each measurement on new clusters")
    parser.add_argument("--quick", action="store_true", help="a smoke test with 50 producers and phases of a second")
    options = parser.parse_args()
    size = Size(50, 1, 1) if options.quick else Size(2000, 10, 60)
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    for name in [options.only] if options.only else MEASURES:
        results: dict[str, list[Figures]] = {kind: [] for kind in ([options.server] if options.server else brokers.KINDS)}
        for _ in range(options.rounds):
            for kind, rounds in results.items():
                rounds.append(measure(kind, name, size))
        print_table(name, results)


if __name__ == "__main__":
    main()
