"""Clusters on small, real file systems, and ways to fill them, damage them or cut their power."""
import contextlib
import fcntl
import itertools
import os
import pathlib
import shutil
import struct
import threading
from collections.abc import Iterator

from confluent_kafka import Producer

import harness
from runbook import Site

MIB = 1 << 20
# XFS cannot be smaller.
SIZES = {"ext4": 100 * MIB, "xfs": 300 * MIB}
OPTIONS = {"ext4": ["-m", "0", "-b", "4096"], "xfs": ["-i", "maxpct=1"]}
FREE_BYTES = 70 * MIB
EXT4_INODES = 4000
# The ioctl with which ext4 and XFS stop all I/O at once, and its flag to write neither data nor their own journal first.
SHUTDOWN = (0x8004587D, struct.pack("I", 2))


@contextlib.contextmanager
def volume(kind: str, path: pathlib.Path, free_bytes: int = FREE_BYTES, ext4_inodes: int = EXT4_INODES) -> Iterator[None]:
    image = path.with_suffix(".image")
    image.touch()
    os.truncate(image, SIZES[kind] + (free_bytes - FREE_BYTES) * 11 // 10)
    path.mkdir()
    harness.run(f"mkfs.{kind}", "-q", *OPTIONS[kind], *(["-N", ext4_inodes] if kind == "ext4" else []), image)
    harness.run("mount", "-o", "loop", image, path)
    try:
        harness.run("fallocate", "-l", shutil.disk_usage(path).free - free_bytes, path / "ballast")
        yield
    finally:
        harness.run("umount", "--lazy", path)
        image.unlink()


@contextlib.contextmanager
def small_cluster(name: str, kind: str, count: int = 3, settings: dict[str, str] | None = None) -> Iterator[Site]:
    """Each node has a volume, on which `data` is its only directory."""
    with contextlib.ExitStack() as stack:
        for number in range(1, count + 1):
            stack.enter_context(volume(kind, pathlib.Path(f"{name}-{kind}-{number}").absolute()))
        single = {"default.replication.factor": "1", "min.insync.replicas": "1"} if count == 1 else {}
        site = Site(f"{name}-{kind}", ["broker,controller"] * count, {**single, **(settings or {})}, disks=("data",))
        stack.callback(site.end)
        yield site


def cut_power(*nodes: harness.Node) -> None:
    """End the nodes at the same moment, drop the unflushed pages of their volumes, and mount those again."""
    for node in nodes:
        node.pause()
    for node in nodes:
        descriptor = os.open(node.data_dir, os.O_RDONLY)
        fcntl.ioctl(descriptor, *SHUTDOWN)
        os.close(descriptor)
    for node in nodes:
        node.kill()
        harness.run("umount", node.data_dir)
        harness.run("mount", "-o", "loop", node.data_dir.with_suffix(".image"), node.data_dir)
        # The machine would have a new boot id.
        (node.data_dir / "data/milena-boot-id").unlink(missing_ok=True)


def bootstrap(site: Site) -> str:
    return ",".join(node.bootstrap for node in site.brokers)


@contextlib.contextmanager
def flood(site: Site, topic: str, partitions: int) -> Iterator[None]:
    """Produce until every disk is full, and keep trying for as long as the block runs."""
    done = threading.Event()

    def produce() -> None:
        producer = Producer({"bootstrap.servers": bootstrap(site), "queue.buffering.max.kbytes": 4000, "log_level": 0,
                             "message.timeout.ms": 2000, "request.timeout.ms": 1000, "allow.auto.create.topics": False})
        for number in itertools.takewhile(lambda _: not done.is_set(), itertools.count()):
            try:
                producer.produce(topic, b"x" * 10_000, partition=number % partitions)
            except BufferError:
                producer.poll(0.02)
        producer.flush(10)
    thread = threading.Thread(target=produce)
    thread.start()
    try:
        harness.wait_until("a majority of the disks is full",
                           lambda: 2 * site.shell("milena cluster health", status=None).count("[disk-full]") > len(site.nodes))
        yield
    finally:
        done.set()
        thread.join()


def flip(path: pathlib.Path, position: int, mask: int = 8) -> None:
    with open(path, "r+b") as file:
        file.seek(position)
        file.write(bytes([path.read_bytes()[position] ^ mask]))


def take_bytes(path: pathlib.Path) -> None:
    """Write to a volume as another program would, until not one block is left."""
    with open(path / "ballast", "ab", buffering=0) as file:
        for size in (MIB, 4096, 512):
            with contextlib.suppress(OSError):
                while True:
                    file.write(bytes(size))
            os.fsync(file.fileno())


def take_inodes(path: pathlib.Path) -> None:
    with contextlib.suppress(OSError):
        for number in itertools.count():
            (path / f"empty-{number}").touch()
