"""An upgrade, a rollback and a second upgrade keep exactly the same records, through deletions and real power losses."""
import itertools
import json
import os
import pathlib
import time

from confluent_kafka import Producer

from checks import check, equal, finish
from harness import Node, milena_binary, start, wait_until
from runbook import Site
from volumes import bootstrap, cut_power, small_cluster

OLD = pathlib.Path(os.environ["PREVIOUS_BIN"])
NEW = milena_binary()
PARTITIONS = range(3)
CHECKPOINT_MS = 1000
SETTINGS = {"log.flush.interval.messages": "1", "auto.create.topics.enable": "false",
            **dict.fromkeys(["log.flush.offset.checkpoint.interval.ms", "log.flush.start.offset.checkpoint.interval.ms",
                             "replica.high.watermark.checkpoint.interval.ms"], str(CHECKPOINT_MS))}


class Topic:
    """A topic, and the records that each of its partitions must have."""

    values = itertools.count()

    def __init__(self, site: Site, name: str) -> None:
        self.site = site
        self.name = name
        self.create()

    def create(self) -> None:
        self.site.shell(f"milena topics create {self.name} --partitions {len(PARTITIONS)}")
        self.records: list[str] = []
        self.start = 0

    def recreate(self) -> None:
        self.site.shell(f"milena topics --delete --topic {self.name}")
        wait_until("the topic is gone", lambda: self.name not in self.site.shell("milena topics --list").split())
        self.create()

    def append(self, count: int) -> None:
        values = [f"record-{next(self.values)}" for _ in range(count)]
        errors = []
        producer = Producer({"bootstrap.servers": bootstrap(self.site), "enable.idempotence": True, "log_level": 0})
        for value, partition in itertools.product(values, PARTITIONS):
            producer.produce(self.name, value, partition=partition, on_delivery=lambda error, _: errors.append(error))
        producer.flush(60)
        equal(errors, [None] * count * len(PARTITIONS), "the results of the writes")
        self.records += values

    def delete_records(self, count: int) -> None:
        self.start += count
        offsets = [{"topic": self.name, "partition": partition, "offset": self.start} for partition in PARTITIONS]
        file = pathlib.Path("offsets.json").absolute()
        file.write_text(json.dumps({"version": 1, "partitions": offsets}))
        self.site.shell(f"milena delete-records --offset-json-file {file}")

    def verify(self) -> None:
        expected = [f"{offset}:{value}" for offset, value in enumerate(self.records)][self.start:]
        for partition in PARTITIONS:
            found = self.site.shell(f"milena consume {self.name} -p {partition} --from-beginning --until-end --format='%o:%s ' 2>/dev/null")
            equal(found.split(), expected, f"the records of {self.name}-{partition}")


def change(kept: Topic, shorter: Topic, longer: Topic) -> None:
    """The last changes are newer than the periodic checkpoints, which have the offsets of the earlier topics."""
    for topic in (kept, shorter, longer):
        topic.append(40)
        topic.delete_records(30)
    time.sleep(2 * CHECKPOINT_MS / 1000)
    # The stale start offset lies beyond the end of one new log, and inside the other.
    for topic, count in ((shorter, 10), (longer, longer.start + 10)):
        topic.recreate()
        topic.append(count)
    kept.delete_records(5)


def resume(site: Site, binary: pathlib.Path, topics: list[Topic]) -> None:
    Node.binary = binary
    start(*site.nodes)
    site.wait_until_healthy()
    for topic in topics:
        topic.verify()


for count, is_stopped in itertools.product((1, 3), (True, False)):
    title = f"{count} nodes change their release after a power loss{' and a clean restart' if is_stopped else ''}"
    Node.binary = OLD
    with check(title), small_cluster(f"rollback{count}{is_stopped:d}", "ext4", count, SETTINGS) as site:
        topics = [Topic(site, name) for name in ("kept", "shorter", "longer")]
        for current, following in itertools.pairwise([OLD, NEW, OLD, NEW, NEW]):
            change(*topics)
            cut_power(*site.nodes)
            if is_stopped:
                resume(site, current, topics)
                for node in site.nodes:
                    node.stop()
            resume(site, following, topics)
finish()
