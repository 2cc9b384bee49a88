"""Benchmarks log recovery after SIGKILL, and compaction.

Each benchmark starts its own servers and measures them alternately. It reports metrics by name for each server and round.
"""
import pathlib
import threading
import time

import brokers
from lifecycle import until_taken

NAMES = ["recovery", "clean"]
MIB = 1 << 20


def servers(kinds, directory, name, overrides=()):
    """Run one server of each kind with these settings, and discard them afterwards."""
    return brokers.running(*(brokers.broker(kind, pathlib.Path(directory) / f"{kind}-{name}", overrides) for kind in kinds))


def turns(found, number):
    """Alternate the order of the servers between rounds."""
    return list(found.items())[::1 if number % 2 == 0 else -1]


def recovery(kinds, driver, directory, asked, note):
    """Kill a broker with 1 GiB in 1,000 partitions under write load, and measure until all serve again. The page cache is
    warm.

    The write load adds a few MiB per round. Neither broker has flushed the data, so every round recovers all of it.
    """
    topics, mib = ({"topics": 2, "partitions": 50}, 64) if asked.quick else ({"topics": 10, "partitions": 100}, 1024)
    topics = {"topic": "killed", **topics}
    with servers(kinds, directory, "recovery") as found:
        for server in found.values():
            driver.load("create", server, within=300, **topics)
            until_taken(driver, server, "spread", mib=mib, batch_bytes=16_384, **topics)
        for number in range(asked.rounds):
            for kind, server in turns(found, number):
                note("recovery", kind, lambda: killed(driver, server, topics))


def killed(driver, server, topics):
    killing = threading.Timer(2, server.kill)
    driver.load("spread", server, within=300, mib=1, batch_bytes=1024, record_bytes=100, on_mb_per_second=10,
                at={"begin": lambda: None, "end": killing.start}, **topics)
    killing.join()
    size = sum(path.stat().st_size for path in server.data_dir.rglob("*.log"))
    server.prepare()
    result = driver.load("serving", server, within=300, record_bytes=100, at={"begin": server.spawn, "end": lambda: None},
                         **topics)
    return {"gib": size / (1 << 30), "cpu_ms": server.cpu_ns() / 1e6, "resident_mib": server.resident_kib() / 1024,
            **{key: result[key] for key in ("answered_ms", "produced_ms", "served_ms")}}


# A short backoff keeps the cleaner's sleep out of the measurement. All other settings are defaults.
CLEANER = ["log.cleaner.backoff.ms=100"]
SEGMENT_MIB = 64


def clean(kinds, driver, directory, asked, note):
    """Measure compaction of a topic whose keys were overwritten about ten times.

    Timing starts when `cleanup.policy` changes and ends when `cleaner-offset-checkpoint` reaches the active segment. The
    input size is that of the segments before it.
    """
    with servers(kinds, directory, "clean", CLEANER) as found:
        for number in range(asked.rounds):
            for record_bytes in (1024, 100):
                for kind, server in turns(found, number):
                    note(f"clean-{record_bytes}", kind, lambda: cleaned(driver, server, asked, number, record_bytes))


def cleaned(driver, server, asked, number, record_bytes):
    mib = 256 if asked.quick else 1024
    topic = f"cleaned-{number}-{record_bytes}"
    records = mib * MIB // record_bytes
    config = f"segment.bytes:{SEGMENT_MIB * MIB},min.cleanable.dirty.ratio:0.01,cleanup.policy:delete"
    driver.load("create", server, topic=topic, config=config)
    try:
        driver.load("produce", server, within=300, topic=topic, records=records, record_bytes=record_bytes, keys="yes",
                    keys_max=records // 10, batch_bytes=16_384, ring_mib=256)
        directory = server.data_dir / f"{topic}-0"
        before = {int(path.stem): path.stat().st_size for path in directory.glob("*.log")}
        active = max(before)
        input_bytes = sum(size for base, size in before.items() if base < active)
        cpu, begun = server.cpu_ns(), time.monotonic()
        driver.load("alter", server, topic=topic, config="cleanup.policy:compact")
        while clean_until(server.data_dir, topic) < active:
            if time.monotonic() - begun > 120 or server.has_exited():
                raise RuntimeError(f"{topic} is not clean after {time.monotonic() - begun:.0f} s")
            time.sleep(0.02)
        seconds, cpu = time.monotonic() - begun, server.cpu_ns() - cpu
        kept = sum(path.stat().st_size for path in directory.glob("*.log") if int(path.stem) < active)
        return {"mb_per_second": input_bytes / 1e6 / seconds, "seconds": seconds, "input_mib": input_bytes / MIB,
                "cpu_s_per_gib": cpu / 1e9 / (input_bytes / (1 << 30)), "mb_per_second_of_cpu": input_bytes / 1e6 / (cpu / 1e9),
                "kept_percent": 100 * kept / input_bytes, "resident_mib": server.resident_kib() / 1024}
    finally:
        driver.load("delete", server, topic=topic)


def clean_until(data, topic):
    """Return the cleaner checkpoint of the topic's only partition, from the file that both brokers write."""
    try:
        lines = (data / "cleaner-offset-checkpoint").read_text().splitlines()
    except OSError:
        return -1
    return next((int(offset) for name, number, offset in (line.split() for line in lines[2:]) if name == topic), -1)


MEASURES = {"recovery": recovery, "clean": clean}

# Figure, number, title, goal.
ROWS = [
    ("recovery", "gib", "1,000 partitions, killed under load: total GiB", ""),
    ("recovery", "answered_ms", "ms until the first response", ""),
    ("recovery", "produced_ms", "ms until every partition accepted a batch", ""),
    ("recovery", "served_ms", "ms until every partition also served a fetch", 2000),
    ("recovery", "cpu_ms", "recovery CPU, ms", ""),
    ("recovery", "resident_mib", "resident afterwards, MiB", ""),
    *((f"clean-{size}", key, f"compaction, {what}: {title}", goal)
      for size, what in ((1024, "1 KiB records"), (100, "100 B records"))
      for key, title, goal in (("input_mib", "input, MiB", ""), ("seconds", "seconds", ""), ("mb_per_second", "MB/s", ""),
                               ("mb_per_second_of_cpu", "MB/s of a core", ""), ("cpu_s_per_gib", "CPU, s per GiB", ""),
                               ("kept_percent", "% of the bytes kept", ""), ("resident_mib", "resident afterwards, MiB", ""))),
]
