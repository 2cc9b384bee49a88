"""Writes generated records in transactions, and derives the rows of their tables from a `read_committed` consumer."""

import datetime
from collections.abc import Iterable

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from records import START, Generator, Row

from harness import wait_until

PARTITIONS = 3
KEYS = [None, b"", b"customer", "zákazník".encode(), b"\xff\xfe"]
HEADERS: list[list[tuple[str, bytes | None]]] = [[], [("trace", b"abc"), ("trace", b"\x80"), ("empty", None)]]


def text_or_bytes(name: str, data: bytes | None) -> Row:
    try:
        return {name: None if data is None else data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_bytes": data}


class Source:
    """Each format has a topic of its name."""

    def __init__(self, brokers: str, generator: Generator) -> None:
        self.brokers = brokers
        self.generator = generator
        self.count = 0
        self.columns: dict[bytes | None, Row] = {}
        self.producer = Producer({"bootstrap.servers": brokers, "transactional.id": "source", "log_level": 0, "compression.type": "lz4"})
        self.producer.init_transactions(60)

    def write(self, count: int, commits: bool = True) -> None:
        pick = self.generator.random.choice
        self.producer.begin_transaction()
        for number in range(self.count, self.count + count):
            for topic in self.generator.formats:
                value, self.columns[value] = self.generator.value(topic, number)
                at = START + datetime.timedelta(minutes=10 * number - pick([0, 0, 2000]))
                self.producer.produce(
                    topic, value, pick(KEYS), number % PARTITIONS, timestamp=int(at.timestamp() * 1000), headers=pick(HEADERS)
                )
        self.count += count
        self.producer.flush(60)
        try:
            (self.producer.commit_transaction if commits else self.producer.abort_transaction)(60)
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
            self.producer.abort_transaction(60)

    def rows(self, topic: str) -> list[Row]:
        return [{**self.columns[message.value()], **own_columns(message)} for message in consume(self.brokers, topic, range(PARTITIONS))]


def own_columns(message: Message) -> Row:
    return {
        "kafka_partition": message.partition(),
        "kafka_offset": message.offset(),
        "kafka_is_tombstone": message.value() is None,
        "kafka_timestamp": datetime.datetime.fromtimestamp(message.timestamp()[1] / 1000, datetime.UTC),
        "kafka_headers": [{"key": key, **text_or_bytes("value", value)} for key, value in message.headers() or []],
        **text_or_bytes("kafka_key", message.key()),
    }


def consume(brokers: str, topic: str, partitions: Iterable[int]) -> list[Message]:
    consumer = Consumer(
        {
            "bootstrap.servers": brokers,
            "group.id": "unused",
            "enable.auto.commit": False,
            "log_level": 0,
            "isolation.level": "read_committed",
            "enable.partition.eof": True,
        }
    )
    unfinished = set(partitions)
    consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in unfinished])
    messages: list[Message] = []

    def has_read_all() -> bool:
        for message in consumer.consume(1000, 0.1):
            if not message.error():
                messages.append(message)
            elif message.error().code() == KafkaError._PARTITION_EOF:
                unfinished.discard(message.partition())
        return not unfinished

    wait_until(f"{topic} is read", has_read_all, every=0)
    consumer.close()
    return messages
