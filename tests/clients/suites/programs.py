"""Helpers for the exactly-once suites: client programs that can be killed, a writer, and a read_committed reader."""
import collections
import functools
import os
import pathlib
import threading
import time

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

import harness
from checks import applied, control, true

BROKERS = os.environ["BROKERS"]
IS_CLUSTER = "," in BROKERS
SOON_BACK = {"reconnect.backoff.max.ms": 500}
# JVM options for short-lived programs.
JAVA = ["java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", f"-Dlog4j2.configurationFile={os.environ['LOG4J']}"]
# These conditions are cheap, and a fault should follow them promptly.
wait_until = functools.partial(harness.wait_until, seconds=90, every=0.02)


def create(topic, partitions):
    admin = AdminClient({"bootstrap.servers": BROKERS})
    applied(admin.create_topics([NewTopic(topic, partitions)]))


class Program(harness.Process):
    """A client program. Its output goes to a log file named after it."""

    def __init__(self, name: str, command: list[str]) -> None:
        super().__init__(name, pathlib.Path(f"{name}.log"))
        self.command = command

    def start(self) -> None:
        self.launch(self.command)


class Writer(threading.Thread):
    """Writes values round-robin to all partitions until it is stopped. `written` holds the values by partition."""

    def __init__(self, topic, partitions, value, every=0.004):
        super().__init__(daemon=True)
        self.topic, self.partitions, self.value, self.every = topic, partitions, value, every
        self.written, self.count, self.errors = collections.defaultdict(list), 0, []
        self.ending = threading.Event()

    def run(self):
        producer = Producer({"bootstrap.servers": BROKERS, "enable.idempotence": True, "linger.ms": 5, **SOON_BACK})

        def told(error, _):
            if error:
                self.errors.append(str(error))

        while not self.ending.wait(self.every):
            partition, value = self.count % self.partitions, self.value(self.count)
            producer.produce(self.topic, value, partition=partition, on_delivery=told)
            producer.poll(0)
            self.written[partition].append(value)
            self.count += 1
        left = producer.flush(60)
        self.errors += [f"{left} records were not written"] if left else []

    def end(self):
        self.ending.set()
        self.join(90)
        true(not self.is_alive() and not self.errors, f"the writer: {self.errors[:3]}")


class Reader(threading.Thread):
    """Continuously reads committed records from the start. `records` holds (key, value) by topic and partition."""

    def __init__(self, topics, partitions):
        super().__init__(daemon=True)
        self.assigned = [TopicPartition(topic, partition, 0) for topic in topics for partition in range(partitions)]
        self.records, self.counts = collections.defaultdict(list), collections.Counter()
        self.ending, self.last = threading.Event(), time.monotonic()

    def run(self):
        consumer = Consumer({"bootstrap.servers": BROKERS, "group.id": "reader", "isolation.level": "read_committed",
                             "auto.offset.reset": "error", "fetch.wait.max.ms": 100, **SOON_BACK})
        consumer.assign(self.assigned)
        while not self.ending.is_set():
            for message in consumer.consume(500, 0.1):
                if message.error() is None:
                    self.records[message.topic(), message.partition()].append((message.key(), message.value()))
                    self.counts[message.topic()] += 1
                    self.last = time.monotonic()
        consumer.close()

    def end(self, quiet=1.0):
        """Stop after `quiet` seconds without a record, by which time any extra records would have arrived."""
        wait_until(lambda: f"records keep arriving: {self.counts}", lambda: time.monotonic() - self.last > quiet)
        self.ending.set()
        self.join(30)
        return self.records


def read_all(topics, partitions, count):
    """Read the topics with a new reader, waiting until each has `count` records."""
    reader = Reader(topics, partitions)
    reader.start()
    wait_until(lambda: f"{count} records in each, {reader.counts}",
               lambda: all(reader.counts[topic] >= count for topic in topics))
    return reader.end()


def restart(node=None, meanwhile=lambda: None):
    """Kills the server, or one of its brokers, and starts it again."""
    number = f" {node}" if node else ""
    control(f"kill{number}")
    meanwhile()
    control(f"start{number}")
