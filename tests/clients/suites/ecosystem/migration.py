"""Follows docs/guides/migration.md: runs its shell blocks as written, to move a producer and a consumer group from Apache Kafka."""
import os
import pathlib
import re
import shlex
import threading

from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import ConfigResource, ResourceType

import harness
from checks import check, equal, finish, true
from harness import kafka
from programs import BROKERS
from support import Cluster, announce, apache_kafka, eventually, jar_version, java, output_of, same_sequence, started

GUIDE = (harness.ROOT / "docs" / "guides" / "migration.md").read_text()
CONFIGURE, START, REMAINING, KAFKA_GROUPS, MILENA_GROUPS, CLEAN_UP = re.findall(r"^```sh\n(.*?)^```", GUIDE, re.DOTALL | re.MULTILINE)
(NOTHING_REMAINS,) = re.findall(r"^```text\n(.*?)^```", GUIDE, re.DOTALL | re.MULTILINE)
TOPICS = ["orders", "payments"]
SHELL = ["bash", "-e", "-o", "pipefail", "-c"]
written: list[bytes] = []
consumed: list[bytes] = []


class Application(threading.Thread):
    """Writes orders until `stop_producing`, and reads both topics in the group `billing` until `stop`."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(daemon=True)
        self.cluster = cluster
        self.producing, self.stopping = True, False
        self.write_lock = threading.Lock()
        self.start()

    def run(self) -> None:
        producer = Producer({**self.cluster.settings, "enable.idempotence": True})
        consumer = Consumer({**self.cluster.settings, "group.id": "billing", "auto.offset.reset": "earliest",
                             "auto.commit.interval.ms": 1000})
        consumer.subscribe(TOPICS)
        while not self.stopping:
            with self.write_lock:
                if self.producing:
                    value = f"order {len(written)}".encode()
                    producer.produce("orders", value, partition=len(written) % 2)
                    producer.flush()
                    written.append(value)
            consumed.extend(message.value() for message in consumer.consume(1000, 0.1) if message.error() is None)
        consumer.close()

    def stop_producing(self) -> None:
        with self.write_lock:
            self.producing = False

    def stop(self) -> None:
        self.stopping = True
        self.join(120)


def write_payments() -> None:
    """Write a committed, an aborted and another committed transaction."""
    producer = Producer({**source.settings, "transactional.id": "payments"})
    producer.init_transactions(120)
    for batch in ("first", "aborted", "last"):
        values = [f"payment {batch} {number}".encode() for number in range(10)]
        producer.begin_transaction()
        for value in values:
            producer.produce("payments", value)
        producer.flush()
        if batch == "aborted":
            producer.abort_transaction(120)
        else:
            producer.commit_transaction(120)
            written.extend(values)


def install_commands() -> None:
    """Put `milena` on the PATH, and a script that starts the same class as Kafka's connect-mirror-maker.sh."""
    directory = pathlib.Path("bin").resolve()
    directory.mkdir()
    (directory / "milena").symlink_to(harness.milena_binary().resolve())
    script = directory / "connect-mirror-maker.sh"
    script.write_text(f'#!/bin/sh\nexec {shlex.join(java("org.apache.kafka.connect.mirror.MirrorMaker"))} "$@"\n')
    script.chmod(0o755)
    os.environ.update(PATH=f"{directory}:{os.environ['PATH']}", KAFKA=source.brokers, MILENA=BROKERS, TOPICS="|".join(TOPICS))


def lags(command: str) -> list[str]:
    """Return the LAG column of the group `billing`, ordered by topic and partition."""
    return [row[5] for row in sorted(line.split() for line in output_of(*SHELL, command).splitlines()) if row[:1] == ["billing"]]


def topics_of(cluster: Cluster) -> list[str]:
    return sorted(name for name in cluster.admin.list_topics(timeout=30).topics if not name.startswith("__"))


announce("MirrorMaker 2", f"{jar_version('connect-mirror')}, from Kafka {kafka.VERSION}")
server, source = Cluster(), apache_kafka()
install_commands()
source.create("orders", 2, {"retention.ms": "86400000"})
source.create("payments", 1)
write_payments()
application = Application(source)
output_of(*SHELL, CONFIGURE)
mirror_maker = started("mirror-maker", [*SHELL, START])

with check("the [migration guide](../guides/migration.md) copies live topics and their configuration, without aborted records"):
    eventually("the payments are copied", lambda: server.ends("payments"), [20], mirror_maker)
    eventually("orders are copied", lambda: sum(server.ends("orders")) > 20, program=mirror_maker)
    # While MirrorMaker is paused, the guide's command must show records that remain.
    mirror_maker.pause()
    try:
        count = len(written)
        eventually("more orders are written", lambda: len(written) > count + 4)
        application.stop_producing()
        remaining = dict(line.split() for line in output_of(*SHELL, REMAINING).splitlines())
        true(int(remaining["orders:0"]) > 0, f"nothing remains while MirrorMaker is paused: {remaining}")
    finally:
        mirror_maker.resume()
    eventually("the remaining offsets", lambda: output_of(*SHELL, REMAINING), NOTHING_REMAINS, mirror_maker)
    for topic in TOPICS:
        for copy, original in zip(server.values(topic), source.values(topic), strict=True):
            same_sequence(copy, original, topic)
    orders = ConfigResource(ResourceType.TOPIC, "orders")
    equal(server.admin.describe_configs([orders])[orders].result(60)["retention.ms"].value, "86400000", "the retention")
    topics = server.admin.list_topics(timeout=30).topics.values()
    equal({len(topic.partitions[0].replicas) for topic in topics}, {len(BROKERS.split(","))}, "the replication factors")

with check("a consumer group moves to Milena and reads every record exactly once"):
    eventually("no lag on Kafka, apart from the last marker", lambda: lags(KAFKA_GROUPS) in (["0", "0", "0"], ["0", "0", "1"]))
    application.stop()
    eventually("the lag on Milena", lambda: lags(MILENA_GROUPS), ["0", "0", "0"], mirror_maker)
    mirror_maker.stop()
    count = len(written)
    application = Application(server)
    eventually("orders are written to Milena", lambda: len(written) > count + 20)
    application.stop_producing()
    eventually("the last orders are consumed", lambda: len(consumed) >= len(written))
    application.stop()
    same_sequence(sorted(consumed), sorted(written), "the consumed records")

with check("no topic of MirrorMaker remains in either cluster"):
    output_of(*SHELL, CLEAN_UP)
    eventually("the topics of Milena", lambda: topics_of(server), TOPICS)
    equal(topics_of(source), TOPICS, "the topics of Kafka")

finish()
