"""Benchmarks transactions: commits, transactional produce, read_committed consumers and idle transactional ids.

Each benchmark starts its own servers with default settings, measures them alternately in rounds, and reports metrics by
name.
"""
import pathlib
import time

import brokers
import loads
from logs import MIB, servers, turns

NAMES = ["transactions", "transactions-cluster", "transactional-ids"]


def commit(driver, server, size):
    """One record to each of ten partitions, then the commit."""
    with loads.Topic(driver, server, partitions=10) as topic:
        result = driver.load("transactions-commit", server, gated=True, topic=topic, partitions=10, record_bytes=100,
                             batch_records=1, transactions=int(1000 * size))
    return {**{f"{name}_{key}_ms": result[name][f"{key}_us"] / 1e3 for name in ("commit", "whole") for key in ("p50", "p99")},
            "cpu_us": result["cpu_ns"] / result["transactions"] / 1e3}


def small(driver, server, size):
    """50 producers, one record per transaction."""
    with loads.Topic(driver, server, partitions=10) as topic:
        result = driver.load("transactions-small", server, gated=True, topic=topic, partitions=10, record_bytes=100,
                             batch_records=1, producers=50, transactions=int(10_000 * size))
    return {"per_second": result["transactions"] / result["seconds"], "per_core": result["transactions"] / result["cpu_ns"] * 1e9,
            "cpu_us": result["cpu_ns"] / result["transactions"] / 1e3, "whole_p50_ms": result["whole"]["p50_us"] / 1e3}


def written(batch_bytes):
    """1 KiB records: from a producer without an id, from an idempotent one, and in transactions of 16 MB."""
    kinds = ("plain", "idempotent", "transactional")

    def measure(driver, server, size):
        numbers = {f"{kind}_cpu_us": 0 for kind in kinds}
        # Run in both orders, so that drift affects all kinds equally.
        for kind in kinds + kinds[::-1]:
            with loads.Topic(driver, server) as topic:
                result = driver.load("written", server, gated=True, touch_mib=loads.touched(128, size), topic=topic, kind=kind,
                                     records=int(128 * size * MIB // 1024), record_bytes=1024, batch_bytes=batch_bytes,
                                     commit_batches=16_000_000 // batch_bytes)
            numbers[f"{kind}_cpu_us"] += result["cpu_ns"] / result["records"] / 2e3
        for kind in kinds[1:]:
            numbers[f"{kind}_percent"] = 100 * (numbers[f"{kind}_cpu_us"] / numbers["plain_cpu_us"] - 1)
        return numbers
    return measure


def read(driver, server, size):
    """Read 1 KiB records at both isolation levels. Transactions are 1 MB, and one in ten is aborted."""
    records = int(256 * size * MIB // 1024)
    with loads.Topic(driver, server) as topic:
        driver.load("written", server, topic=topic, kind="transactional", records=records, record_bytes=1024, batch_bytes=16_384,
                    commit_batches=64, aborted=10)
        cpu = {"uncommitted": 0, "committed": 0}
        # Alternate, so that drift affects both levels equally.
        for isolation in [*cpu] * 4:
            result = driver.load("consume", server, gated=True, topic=topic, records=records, rounds=1, isolation=isolation)
            cpu[isolation] += result["cpu_ns"] / result["records"] / 4e3
    return {**{f"{isolation}_cpu_us": each for isolation, each in cpu.items()},
            "committed_percent": 100 * (cpu["committed"] / cpu["uncommitted"] - 1)}


MEASURED = {"txn-commit": commit, "txn-small": small, "txn-written-1m": written(1_000_000), "txn-written-16k": written(16_384),
            "txn-read": read}


def in_turn(found, driver, asked, note, measures):
    size = 0.125 if asked.quick else 1
    if "kafka" in found:
        until = time.monotonic() + asked.warm
        while time.monotonic() < until:
            for measure in measures.values():
                measure(driver, found["kafka"], 0.125)
    for number in range(asked.rounds):
        for name, measure in measures.items():
            for kind, server in turns(found, number):
                note(name, kind, lambda: measure(driver, server, size))


def one(kinds, driver, directory, asked, note):
    with servers(kinds, directory, "transactions") as found:
        in_turn(found, driver, asked, note, MEASURED)


def three(kinds, driver, directory, asked, note):
    """Repeat the commit benchmark with a replication factor of 3 for all topics."""
    settings = ["transaction.state.log.replication.factor=3", "transaction.state.log.min.isr=2"]
    with brokers.running(*(brokers.cluster(kind, pathlib.Path(directory) / "transactions", settings) for kind in kinds)) as found:
        in_turn(found, driver, asked, note, {"txn-cluster-commit": commit})


def ids(kinds, driver, directory, asked, note):
    """Measure idle transactional ids: their memory, and the coordinator's load time after SIGKILL."""
    for kind in kinds:
        server = brokers.broker(kind, pathlib.Path(directory) / f"{kind}-ids")
        with brokers.running(server):
            note("transactional-ids", kind, lambda: lying_still(driver, server, 10_000 if asked.quick else 100_000))


def lying_still(driver, server, count):
    result = driver.load("transactional-ids", server, gated=True, within=600, ids=count)
    before, after = result["parts"][-1]["resident_kib"]
    numbers = {"ids": count, "growth_mib": (after - before) / 1024, "cpu_us": result["cpu_ns"] / count / 1e3}
    server.kill()
    server.start()
    driver.load("transactional-ids-known", server, within=300, ids=count)
    return {**numbers, "known_ms": (time.perf_counter() - server.launched_at) * 1000, "resident_mib": server.resident_kib() / 1024}


MEASURES = dict(zip(NAMES, (one, three, ids)))

# Figure, number, title, goal.
ROWS = [
    ("txn-commit", "commit_p50_ms", "commit over ten partitions, p50 ms", 1.5),
    ("txn-commit", "commit_p99_ms", "the same, p99 ms", ""),
    ("txn-commit", "whole_p50_ms", "ten records and the commit, one after the other, p50 ms", ""),
    ("txn-commit", "cpu_us", "CPU per transaction, µs", ""),
    ("txn-cluster-commit", "commit_p50_ms", "three replicas: commit over ten partitions, p50 ms", 5),
    ("txn-cluster-commit", "commit_p99_ms", "the same, p99 ms", ""),
    ("txn-cluster-commit", "whole_p50_ms", "three replicas: ten records and the commit, p50 ms", ""),
    ("txn-cluster-commit", "cpu_us", "CPU per transaction on all brokers, µs", ""),
    ("txn-small", "cpu_us", "50 producers, one record per transaction: CPU, µs each", 200),
    ("txn-small", "per_core", "transactions per second of CPU", ""),
    ("txn-small", "per_second", "transactions per second", ""),
    *((f"txn-written-{batch}", f"{kind}_cpu_us", f"1 KiB in {title} batches, {kind}: CPU, µs per record",
       0.8 if (batch, kind) == ("1m", "transactional") else "")
      for batch, title in (("1m", "1 MB"), ("16k", "16 KiB")) for kind in ("plain", "idempotent", "transactional")),
    *((f"txn-written-{batch}", f"{kind}_percent", f"{title} batches: {kind} overhead over plain, %", goal)
      for batch, title in (("1m", "1 MB"), ("16k", "16 KiB")) for kind, goal in (("idempotent", 0), ("transactional", ""))),
    ("txn-read", "uncommitted_cpu_us", "consume 1 KiB, read_uncommitted: CPU, µs per record", ""),
    ("txn-read", "committed_cpu_us", "the same, read_committed", ""),
    ("txn-read", "committed_percent", "read_committed overhead, %", 5),
    ("transactional-ids", "ids", "idle transactional ids", ""),
    ("transactional-ids", "growth_mib", "resident growth from them, MiB", 200),
    ("transactional-ids", "cpu_us", "CPU per created id, µs", ""),
    ("transactional-ids", "known_ms", "restart after SIGKILL until all are loaded, ms", 1000),
    ("transactional-ids", "resident_mib", "resident after the restart, MiB", ""),
]
