"""Tiered storage against SeaweedFS and Azurite: a topic with more objects than one listing has survives two kinds of restore."""
import pathlib
import shutil

from confluent_kafka import Producer

import harness
from checks import SERVER, check, equal, finish
from harness import stores
from programs import wait_until

SETTINGS = ["remote.log.storage.system.enable=true", "remote.log.manager.task.interval.ms=200", "log.retention.check.interval.ms=200",
            "log.initial.task.delay.ms=0", "milena.tier.backup.interval.ms=1000", "milena.tier.delete.delay.ms=0", "milena.console=off"]
# Each record gets a segment of three objects.
TOPIC_SETTINGS = ["remote.storage.enable=true", "internal.segment.bytes=200", "local.retention.ms=1", "file.delete.delay.ms=2000"]
FIRST_RECORDS = [340, 10]


def milena(*arguments: str) -> str:
    return harness.milena(*arguments, seconds=300).stdout


class Site:
    def __init__(self, name: str, store_settings: list[str]) -> None:
        self.node = harness.Milena(pathlib.Path.cwd() / name, [*SETTINGS, *store_settings])
        self.topic = ["--bootstrap-server", self.node.bootstrap, "--topic", "events"]
        self.values: list[list[str]] = [[] for _ in FIRST_RECORDS]

    def write(self, counts: list[int]) -> None:
        """Produce, and wait until the records are only in the store."""
        producer = Producer({"bootstrap.servers": self.node.bootstrap, "enable.idempotence": True, "batch.num.messages": 1})
        for partition, (count, values) in enumerate(zip(counts, self.values, strict=True)):
            for _ in range(count):
                values.append(f"{len(values):060}")
                producer.produce("events", values[-1], partition=partition)
        equal(producer.flush(120), 0, "the number of unacknowledged records")
        ends = [f"events:{partition}:{len(values)}" for partition, values in enumerate(self.values)]
        local_starts = ["offsets", *self.topic, "--time", "earliest-local"]
        wait_until("all records are tiered", lambda: milena(*local_starts).split() == ends, seconds=300)

    def verify(self) -> None:
        for partition, values in enumerate(self.values):
            consumed = milena("consume", *self.topic, "--partition", str(partition), "--offset", "0", "--until-end")
            equal(consumed.split(), values, "the records")

    def upload(self) -> None:
        """records are uploaded and read back"""
        self.node.start()
        milena("topics", "--create", *self.topic, "--partitions", str(len(FIRST_RECORDS)), *(f"--config={it}" for it in TOPIC_SETTINGS))
        self.write(FIRST_RECORDS)
        self.verify()

    def disk_backup(self) -> None:
        """a restored disk backup serves what was uploaded after it, and continues"""
        backup = self.node.directory / "backup"
        self.node.stop()
        shutil.copytree(self.node.data_dir, backup)
        self.node.start()
        self.write([3, 3])
        self.node.stop()
        shutil.rmtree(self.node.data_dir)
        backup.rename(self.node.data_dir)
        self.node.start()
        self.write([3, 3])
        self.verify()

    def restore(self) -> None:
        """the bucket is intact, and restores every partition"""
        self.node.stop()
        shutil.rmtree(self.node.data_dir)
        properties = self.node.directory / "server.properties"
        properties.write_text("\n".join([f"log.dirs={self.node.data_dir}", *self.node.overrides]))
        segments = sum(map(len, self.values))
        report = milena("storage", "verify", "--bucket", str(properties), "--metadata-only")
        equal(f"intact segments: {segments} " in report, True, "the count")
        milena("storage", "restore", str(properties), "--execute")
        self.node.start()
        self.write([3, 3])
        self.verify()


def main() -> None:
    if SERVER == "kafka":
        print("skip (whole suite) Apache Kafka needs a plugin for object stores")
        return
    for kind in (stores.SeaweedFs, stores.Azurite):
        store = kind(pathlib.Path.cwd() / f"{kind.__name__}-store")
        site = Site(kind.__name__, store.start())
        try:
            for step in [site.upload, site.disk_backup, site.restore]:
                with check(f"{kind.__name__}: {step.__doc__}"):
                    step()
        finally:
            site.node.kill()
            store.kill()


main()
finish()
