"""The workers and helpers of the suites for share groups.

A worker is a share consumer in its own process. A record's value selects the acknowledgement: `reject` is rejected, `poison`
always released, `retry` released on its first delivery, and `slow` renewed once; everything else is accepted. The worker prints
`EVENT PARTITION OFFSET DELIVERY_COUNT` for each acknowledgement, `confirmed …` when the broker has confirmed an acceptance, and
`error …`. A record `query` is released while the file `outage` exists. For a record `timed`, the worker also prints
`late MILLISECONDS` with the time since its timestamp.
"""
import os
import pathlib
import re
import sys
from collections.abc import Callable, Iterable
from typing import NamedTuple

from confluent_kafka import AcknowledgeType, Consumer, Message, Producer, ShareConsumer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from checks import applied, equal
from harness import retry_read
from programs import BROKERS, JAVA, Program, wait_until

CLIENTS = {
    "java": [*JAVA, "-cp", os.environ["SHARE_CLASSES"], "ShareWorker"],
    "librdkafka": [sys.executable, str(pathlib.Path(__file__).with_name("share_worker.py"))],
    "franz-go": [os.environ["GO_SUITE"], "share"],
}
CLIENT = {"bootstrap.servers": BROKERS, "reconnect.backoff.max.ms": 500, "log_level": 0}
admin = AdminClient(CLIENT)


class Event(NamedTuple):
    kind: str
    partition: int
    offset: int
    count: int


class Worker(Program):
    def __init__(self, client: str, group: str, topic: str) -> None:
        super().__init__(f"{client}-{group}", [*CLIENTS[client], group, topic])
        self.client = client
        self.start()

    def output(self) -> str:
        return pathlib.Path(f"{self.name}.log").read_text(errors="replace")

    def events(self) -> list[Event]:
        lines = re.findall(r"^(accept|release|reject|renew|confirmed) (\d+) (\d+) (\d+)\n", self.output(), re.MULTILINE)
        return [Event(kind, *map(int, numbers)) for kind, *numbers in lines]

    def wait_for(self, what: str, condition: Callable[[], object]) -> None:
        wait_until(lambda: f"{what}; {self.name} printed {self.output()[-300:]!r}", condition, seconds=60)


def configure(group: str, settings: dict[str, object]) -> None:
    """Configure a group. It starts at the earliest offset, unless the settings have another strategy."""
    entries = [ConfigEntry(key, str(value), incremental_operation=AlterConfigOpType.SET)
               for key, value in {"share.auto.offset.reset": "earliest", **settings}.items()]
    resource = ConfigResource(ResourceType.GROUP, group, incremental_configs=entries)
    applied(admin.incremental_alter_configs([resource]))


def produce(topic: str, values: Iterable[str], timestamp: int = 0, partition: int = 0) -> None:
    """Write the values as one batch."""
    errors = []
    producer = Producer({**CLIENT, "enable.idempotence": True, "linger.ms": 1000})
    producer.list_topics(topic, 30)
    for value in values:
        producer.produce(topic, value, key=f"key of {value}", partition=partition, timestamp=timestamp,
                         on_delivery=lambda error, _: errors.append(error))
    equal((producer.flush(30), set(errors)), (0, {None}), "the unsent records and the errors")


def join(group: str, topic: str) -> ShareConsumer:
    consumer = ShareConsumer({**CLIENT, "group.id": group, "share.acknowledgement.mode": "explicit"})
    consumer.subscribe([topic])
    return consumer


def poll(consumer: ShareConsumer) -> list[Message]:
    """Return the next records without acknowledging them."""
    messages: list[Message] = []
    wait_until("a record arrives", lambda: messages.extend(consumer.poll(0.2)) or messages, seconds=60)
    return messages


def accept(consumer: ShareConsumer, messages: list[Message]) -> list[int | None]:
    """Accept the records, and return the error code of each partition."""
    for message in messages:
        consumer.acknowledge(message, AcknowledgeType.ACCEPT)
    return [error and error.args[0].code() for error in consumer.commit_sync(30.0).values()]


def consume_until(group: str, topic: str, last: str) -> list[str]:
    """Accept records until one has the value `last`, and return the values."""
    values: list[str] = []
    with join(group, topic) as consumer:
        while last not in values:
            messages = poll(consumer)
            values += [message.value().decode() for message in messages]
            equal(accept(consumer, messages), [None], "the results of the acknowledgements")
    return values


def dead_letters(topic: str, count: int) -> list[Message]:
    consumer = Consumer({**CLIENT, "group.id": "reader"})
    consumer.assign([TopicPartition(topic, 0, 0)])
    found: list[Message] = []
    wait_until(lambda: f"{count} dead letters in {topic}, {len(found)} so far",
               lambda: found.extend(it for it in consumer.consume(10, 0.2) if not it.error()) or len(found) >= count, seconds=60)
    consumer.close()
    return found


def leader(topic: str) -> int:
    """Return the broker that leads partition 0, once all its replicas are in sync."""
    def partition():
        return retry_read(lambda: admin.list_topics(topic, 30)).topics[topic].partitions[0]
    wait_until(lambda: f"{topic} is fully replicated", lambda: len(partition().isrs) == len(partition().replicas))
    return partition().leader
