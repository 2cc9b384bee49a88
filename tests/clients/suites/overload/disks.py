"""Scenarios in which the disk is the bottleneck: slow flushes, and reads that miss the page cache."""
import collections
import concurrent.futures
import contextlib
import pathlib
import time

import installs
import wire
from checks import equal, true

from .deployment import BOUNDED, Deployment
from .flood import Flood, Target
from .load import Load
from .memory import MIB
from .producers import SMALL_BYTES
from .small_memory import SMALL_MIB, packed_record
from .workers import GroupConsumer, Transactions, read_to_end

# The prefixes of the names of data threads.
DATA_THREADS = ("actix-rt|", "milena-data")
# Page faults in the binary also count as reads of a data thread.
DATA_THREAD_SHARE_MAX = 0.02
# With little memory, the kernel evicts some pages before they are sent.
CROWD_SHARE_MAX = 0.2


def delay_flushes(cluster: Deployment, milliseconds: int) -> pathlib.Path:
    """Slow down the flushes of the brokers that start next, while the returned file exists. It grows by a byte for each."""
    library, counter = cluster.directory / "slow_sync.so", cluster.directory / "delayed-flushes"
    source = pathlib.Path(__file__).with_name("slow_sync.c")
    installs.build(["cc", "-shared", "-fPIC", f"-DDELAY_MS={milliseconds}", "-o", library, source])
    for node in cluster.nodes:
        node.launcher += ("env", f"LD_PRELOAD={library}", f"SLOW_SYNC_FILE={counter}")
    return counter


def slow_disk(cluster: Deployment) -> None:
    """Every flush takes 100 ms, while producers write at full speed and one topic flushes each append."""
    counter = delay_flushes(cluster, 100)
    cluster.start(f"milena.unflushed.bytes.max={16 * MIB}")
    floods = [Flood(cluster.create("buffered", 6, BOUNDED), cluster.size(300, 1000), SMALL_BYTES),
              Flood(cluster.create("flushed", 3, {**BOUNDED, "flush.messages": 1}), 30, SMALL_BYTES)]
    load = Load(cluster, floods, [Transactions(cluster), GroupConsumer(cluster)])
    counter.touch()
    flushes = cluster.size(20, 500) * len(cluster.nodes)
    load.wait(f"{flushes} flushes are delayed", lambda: counter.stat().st_size >= flushes, 180)
    load.advance(cluster.size(3_000, 50_000), cluster.size(300, 3_000), rounds=1)
    load.finish()
    cluster.note(f"{counter.stat().st_size} delayed flushes")


def unpacking_crowd(cluster: Deployment) -> None:
    """40 small requests each grow to 8 MB in a topic without compression while a flush takes a second, in 128 MiB."""
    cluster.limit_memory(SMALL_MIB)
    counter = delay_flushes(cluster, 1000)
    cluster.start()
    targets = cluster.create("unpacked", 40, {"compression.type": "uncompressed", "flush.messages": 1})
    clients = [wire.Connection(target.address) for target in targets]
    counter.touch()
    for client, target in zip(clients, targets, strict=True):
        client.socket.sendall(wire.produce_frame_to("unpacked", [target.partition] * 8, packed_record(), -1, 30_000))
    cluster.wait("five flushes are delayed", lambda: counter.stat().st_size >= 5)
    counter.unlink()
    equal({client.produced()[0] for client in clients}, {0}, "the error codes")
    cluster.check_records("unpacked", 8 * len(clients))


def rewritten_batches(cluster: Deployment) -> None:
    """20 producers send 360 MB that the broker copies to set the log append time, while a flush takes a second, in 128 MiB."""
    cluster.limit_memory(SMALL_MIB)
    counter = delay_flushes(cluster, 1000)
    cluster.start()
    targets = cluster.create("stamped", 20, {"message.timestamp.type": "LogAppendTime", "flush.messages": 1})
    batch = wire.record_batch(900_000, int(time.time() * 1000))
    counter.touch()

    def write(target: Target) -> set[int]:
        client = wire.Connection(target.address)
        for _ in range(20):
            client.socket.sendall(wire.produce_frame(target.topic, target.partition, batch, -1, 30_000))
        return {client.produced()[0] for _ in range(20)}
    with concurrent.futures.ThreadPoolExecutor(len(targets)) as threads:
        codes = threads.map(write, targets)
        cluster.wait("nine flushes are delayed", lambda: counter.stat().st_size >= 9)
        counter.unlink()
        equal(set().union(*codes), {0}, "the error codes")
    cluster.check_records("stamped", 20 * len(targets))


def device_reads(cluster: Deployment) -> collections.Counter[str]:
    """Return the bytes that the brokers have read from the device: in `all` threads, and in `data` threads."""
    def read_bytes(directory: pathlib.Path) -> int:
        return int(dict(line.split(": ") for line in (directory / "io").read_text().splitlines())["read_bytes"])
    reads: collections.Counter[str] = collections.Counter()
    for node in cluster.nodes:
        data_threads = []
        for task in (node.proc_dir / "task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                if (task / "comm").read_text().startswith(DATA_THREADS):
                    data_threads.append(read_bytes(task))
        true(data_threads, f"no thread's name starts with one of {DATA_THREADS}")
        reads.update({"all": read_bytes(node.proc_dir), "data": sum(data_threads)})
    return reads


def backlog(cluster: Deployment) -> None:
    """A consumer drains 32 partitions that were evicted from the page cache. The data threads must not read from the device."""
    cluster.start()
    targets = cluster.create("backlog", 32)
    batch = wire.record_batch(64 * 1024, int(time.time() * 1000))
    batches = cluster.size(3, 12) * MIB // len(batch)
    for target in targets:
        connection = wire.Connection(target.address)
        for _ in range(batches):
            connection.produce(target.topic, target.partition, batch, acks=-1)
        equal({connection.produced()[0] for _ in range(batches)}, {0}, "the error codes")
    load = Load(cluster, [], [GroupConsumer(cluster)])
    for node in cluster.nodes:
        node.evict("backlog-*/*")
    before = device_reads(cluster)
    offsets = collections.defaultdict(list)
    for message in read_to_end(cluster, "backlog", len(targets)):
        offsets[message.partition()].append(message.offset())
    reads = device_reads(cluster) - before
    equal(dict(offsets), {target.partition: list(range(batches)) for target in targets}, "the received offsets")
    load.finish()
    backlog_bytes = len(targets) * batches * len(batch)
    cluster.note(f"data threads read {reads['data'] / MIB:.1f} of {reads['all'] / MIB:.0f} MiB")
    true(reads["all"] > backlog_bytes / 2, "the backlog was not read from a device; set TMPDIR to a directory on a disk")
    true(reads["data"] < backlog_bytes * DATA_THREAD_SHARE_MAX, "the data threads read from the device")


def write_to_each(targets: list[Target], batch: bytes) -> None:
    connection = wire.Connection(targets[0].address)
    for target in targets:
        connection.produce(target.topic, target.partition, batch, acks=-1)
        equal(connection.produced()[0], 0, f"the error code of partition {target.partition}")


def backlog_crowd(cluster: Deployment) -> None:
    """Forty consumers at once each fetch 8 MB from disk, which together exceeds the page cache of 128 MiB."""
    cluster.limit_memory(SMALL_MIB)
    cluster.start()
    targets = cluster.create("backlog", 320)
    batch = wire.record_batch(1_000_000, int(time.time() * 1000))
    write_to_each(targets, batch)

    def drain(first: int) -> None:
        connection = wire.Connection(cluster.bootstrap)
        missing = set(range(first, first + 8))
        while missing:
            connection.fetch([("backlog", partition, 0, len(batch)) for partition in missing], 100, 1)
            received = {partition for _, partition, *_, size in connection.fetched()[2] if size == len(batch)}
            true(received, "a fetch returned no partition")
            missing -= received
    # The broker assumes that the records of the last 250 ms are cached.
    time.sleep(0.3)
    before = device_reads(cluster)
    # The kernel's choice of pages to evict depends on the earlier accesses, which differ between the passes.
    for _ in range(2):
        cluster.controller.evict("backlog-*/*")
        with concurrent.futures.ThreadPoolExecutor(40) as threads:
            list(threads.map(drain, range(0, len(targets), 8)))
    reads = device_reads(cluster) - before
    cluster.note(f"data threads read {reads['data'] / MIB:.1f} of {reads['all'] / MIB:.0f} MiB")
    true(reads["data"] < reads["all"] * CROWD_SHARE_MAX, "the data threads read from the device")


def few_files(cluster: Deployment) -> None:
    """With 1,024 descriptors, consumers fetch 1,500 partitions and do not read. Writes, replication and other consumers continue."""
    for node in cluster.nodes:
        node.launcher += ("sh", "-c", 'ulimit -n 1024; exec "$@"', "sh")
    cluster.start()
    targets = cluster.create("wide", 1500, leader=cluster.controller)
    batch = wire.record_batch(30_000, int(time.time() * 1000))
    write_to_each(targets, batch)
    stalled = [wire.Connection(cluster.controller.bootstrap) for _ in range(4)]
    for consumer in stalled:
        consumer.fetch([(target.topic, target.partition, 0, MIB) for target in targets], 100, 1)
    write_to_each(targets, batch)
    equal(len(list(read_to_end(cluster, "wide", len(targets)))), 2 * len(targets), "the number of received records")
    cluster.check_records("wide", 2 * len(targets))
    equal({error for consumer in stalled for _, _, error, *_ in consumer.fetched()[2]}, {0}, "the error codes of the stalled fetches")
