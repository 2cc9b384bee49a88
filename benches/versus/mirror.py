#!/usr/bin/env python3
"""Compares a mirror with MirrorMaker 2, both from one Apache Kafka broker, and times the promotion of many partitions.

The CPU is that of the destination, and with MirrorMaker also its own. The lag is the age of the source's newest end offset that the
destination has reached, sampled ten times per second. Milena runs with a memory budget of 256 MiB.
"""
import argparse
import json
import pathlib
import statistics
import tempfile
import time
from collections.abc import Sequence

import brokers
import ecosystem
import harness
from harness import kafka, milena, wait_until

RECORD_BYTES = 1024
MIRROR_MAKER = {
    "clusters": "old, new", "old->new.enabled": "true", "old->new.topics": "load", "offset-syncs.topic.location": "target",
    "replication.policy.class": "org.apache.kafka.connect.mirror.IdentityReplicationPolicy", "emit.heartbeats.enabled": "false",
    "new.plugin.discovery": "service_load", "replication.factor": 1,
    **{f"{topic}.replication.factor": 1 for topic in ("checkpoints.topic", "heartbeats.topic", "offset-syncs.topic", "config.storage",
                                                     "offset.storage", "status.storage")}}


def end_of(broker: harness.Broker) -> int:
    lines = milena("offsets", "-b", broker.bootstrap, "--topic", "load", status=None).stdout.splitlines()
    return sum(int(line.rsplit(":", 1)[1]) for line in lines if line.startswith("load:"))


def measure(source: harness.Broker, copiers: Sequence[harness.Process], destination: harness.Broker, rate: int,
            seconds: int) -> dict[str, float]:
    """Write at a steady rate, first to warm up, then for the CPU, and then for the lag, whose sampling costs CPU."""
    def write() -> harness.Process:
        load = harness.Process("load", source.directory / "load.log")
        load.launch([harness.milena_binary(), "perf", "produce", "-b", source.bootstrap, "--topic", "load", "--throughput", rate,
                     "--num-records", rate * seconds, "--record-size", RECORD_BYTES])
        return load

    def copy() -> None:
        write().child.wait()
        wait_until("the copy is complete", lambda: end_of(destination) == end_of(source), seconds=300, every=1)

    copy()
    before = sum(it.cpu_ns() for it in copiers)
    copy()
    cpu_us = (sum(it.cpu_ns() for it in copiers) - before) / 1000 / (rate * seconds)
    load, ends, lags = write(), [(time.monotonic(), 0)], []
    time.sleep(1)
    while not load.has_exited():
        ends.append((time.monotonic(), end_of(source)))
        reached = end_of(destination)
        lags.append(time.monotonic() - max(at for at, end in ends if end <= reached))
        time.sleep(0.1)
    return {"cpu_us_per_record": round(cpu_us, 1), "lag_ms_median": round(statistics.median(lags) * 1000),
            "lag_ms_max": round(max(lags[3:]) * 1000), "resident_mib": sum(it.resident_kib() for it in copiers) // 1024}


def with_milena(directory: pathlib.Path, source: harness.Broker, rate: int, seconds: int) -> dict[str, float]:
    node = brokers.broker("milena", directory / "milena", [f"milena.memory.bytes={256 << 20}"])
    mirrors = ["mirrors", "-b", node.bootstrap, "--mirror", "old"]
    with brokers.running(node):
        milena(*mirrors, "--create", "--mirror-property", f"bootstrap.servers={source.bootstrap}")
        milena(*mirrors, "--start", "--topics", "load")
        result = measure(source, [node], node, rate, seconds)
        milena("topics", "-b", source.bootstrap, "--create", "--topic", "wide", "--partitions", 1000)
        milena("perf", "produce", "-b", source.bootstrap, "--topic", "wide", "--num-records", 20_000, "--record-size", 100,
               "--key-distribution", "range", "--record-key-range", 20_000, seconds=300)
        milena(*mirrors, "--start", "--topics", "wide")
        wait_until("the copy is complete", lambda: "\t2 mirroring\t100%" in milena(*mirrors, "--list").stdout)
        began = time.monotonic()
        milena(*mirrors, "--promote", "--topics", "wide")
        result |= {"promotion_s": round(time.monotonic() - began, 1), "resident_mib_at_the_end": node.resident_kib() // 1024}
    milena("topics", "-b", source.bootstrap, "--delete", "--topic", "wide")
    return result


def with_mirror_maker(directory: pathlib.Path, source: harness.Broker, rate: int, seconds: int) -> dict[str, float]:
    node = brokers.broker("kafka", directory / "kafka")
    settings = {**MIRROR_MAKER, "old.bootstrap.servers": source.bootstrap, "new.bootstrap.servers": node.bootstrap}
    harness.brokers.write_properties(directory / "mm2.properties", settings)
    copier = harness.Process("mirror-maker", directory / "mirror-maker.log")
    jars = ecosystem.jars("mirror-maker", ecosystem.MIRROR_MAKER)
    with brokers.running(node):
        copier.launch(["java", *brokers.JVM_OPTIONS, f"-Dlog4j2.configurationFile={kafka.log4j()}", "-cp", jars,
                       "org.apache.kafka.connect.mirror.MirrorMaker", directory / "mm2.properties"])
        try:
            return measure(source, [node, copier], node, rate, seconds)
        finally:
            copier.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rate", type=int, default=10_000, help="records per second")
    parser.add_argument("--seconds", type=int, default=20, help="the length of each of the three phases")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        directory = pathlib.Path(name)
        source = brokers.broker("kafka", directory / "source")
        with brokers.running(source):
            milena("topics", "-b", source.bootstrap, "--create", "--topic", "load", "--partitions", 6)
            for run in (with_mirror_maker, with_milena):
                print(run.__name__, json.dumps(run(directory, source, options.rate, options.seconds)), flush=True)


if __name__ == "__main__":
    main()
