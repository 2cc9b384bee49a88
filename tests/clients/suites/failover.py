"""Failover: the three brokers of a cluster fail in turn while clients produce and consume.

librdkafka, Kafka's Java producer, kafka-python and aiokafka write with acks=all and idempotence, and a librdkafka group
and a Java group consume. Every acknowledged record must be stored once, in order and at its acknowledged offset, and be
read by both groups. `FAULTS` sets the number of faults.
"""
import asyncio
import collections
import json
import os
import pathlib
import random
import signal
import subprocess
import threading
import time

from aiokafka import AIOKafkaProducer
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from kafka import KafkaProducer

from checks import applied, check, control, equal, finish, true
from harness import wait_until
from kafka_tools import JAVA, TOOLS

BROKERS = os.environ["BROKERS"]
PARTITIONS = 3
PAUSE = 0.01
FAULTS = int(os.environ.get("FAULTS", "5"))
# Stop signals: first for the writers, then for the readers.
ending, ended = threading.Event(), threading.Event()


class Writer(threading.Thread):
    """Writes numbers to its own topic. `acknowledged` holds (partition, offset, value) from the delivery reports."""

    def __init__(self):
        super().__init__(daemon=True)
        self.topic = f"failover-{type(self).__name__.lower()}"
        self.acknowledged, self.errors = [], []

    def told(self, partition, offset, value):
        self.acknowledged.append((partition, offset, int(value)))

    def numbers(self):
        number = 0
        while not ending.is_set():
            yield number
            number += 1
            time.sleep(PAUSE)


class Librdkafka(Writer):
    def run(self):
        producer = Producer({"bootstrap.servers": BROKERS, "enable.idempotence": True, "linger.ms": 2})

        def told(error, message):
            if error:
                self.errors.append(str(error))
            else:
                self.told(message.partition(), message.offset(), message.value())

        for number in self.numbers():
            producer.produce(self.topic, str(number), partition=number % PARTITIONS, on_delivery=told)
            producer.poll(0)
        equal(producer.flush(90), 0, "not delivered")


class KafkaPython(Writer):
    def run(self):
        producer = KafkaProducer(bootstrap_servers=BROKERS.split(","), enable_idempotence=True, acks="all", linger_ms=2)
        for number in self.numbers():
            sent = producer.send(self.topic, str(number).encode(), partition=number % PARTITIONS)
            sent.add_callback(lambda told, number=number: self.told(told.partition, told.offset, number))
            sent.add_errback(lambda error: self.errors.append(repr(error)))
        producer.flush(90)
        producer.close()


class Aiokafka(Writer):
    def run(self):
        asyncio.run(self.write())

    async def write(self):
        producer = AIOKafkaProducer(bootstrap_servers=BROKERS.split(","), enable_idempotence=True, acks="all", linger_ms=2)
        await producer.start()
        waiting, number = [], 0
        while not ending.is_set():
            waiting.append((number, await producer.send(self.topic, str(number).encode(), partition=number % PARTITIONS)))
            number += 1
            await asyncio.sleep(PAUSE)
        for number, sent in waiting:
            try:
                told = await asyncio.wait_for(sent, 90)
                self.told(told.partition, told.offset, number)
            except Exception as error:  # any error means that the record was not acknowledged
                self.errors.append(repr(error))
        await producer.stop()


class Java(Writer):
    def run(self):
        # By default the tool does not retry.
        pathlib.Path("java.properties").write_text("enable.idempotence=true\nretries=2147483647\n")
        command = [*JAVA, TOOLS + "VerifiableProducer", "--bootstrap-server", BROKERS, "--topic", self.topic,
                   "--throughput", str(int(1 / PAUSE)), "--command-config", "java.properties"]
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
        threading.Thread(target=lambda: (ending.wait(), process.send_signal(signal.SIGTERM)), daemon=True).start()
        for line in process.stdout:
            told = json.loads(line)
            if told["name"] == "producer_send_success":
                self.told(told["partition"], told["offset"], told["value"])
            elif told["name"] == "producer_send_error":
                self.errors.append(told["message"])


class Readers(threading.Thread):
    """A group member. `read` counts how often each (topic, partition, offset) was received."""

    def __init__(self, topics):
        super().__init__(daemon=True)
        self.topics, self.read, self.errors = topics, collections.Counter(), []


class LibrdkafkaMember(Readers):
    """Uses the consumer group protocol."""

    def run(self):
        consumer = Consumer({"bootstrap.servers": BROKERS, "group.id": "failover", "auto.offset.reset": "earliest",
                             "group.protocol": "consumer", "auto.commit.interval.ms": 200})
        consumer.subscribe(self.topics)
        while not ended.is_set():
            for message in consumer.consume(500, 0.2):
                if message.error():
                    self.errors.append(str(message.error()))
                else:
                    self.read[(message.topic(), message.partition(), message.offset())] += 1
        consumer.close()


class JavaMember(Readers):
    """Uses the classic group protocol."""

    process = None

    def run(self):
        command = [*JAVA, TOOLS + "VerifiableConsumer", "--bootstrap-server", BROKERS, "--topic", self.topics[0],
                   "--group-id", "failover-java", "--verbose", "--reset-policy", "earliest"]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
        for line in self.process.stdout:
            told = json.loads(line)
            if told["name"] == "record_data":
                self.read[(told["topic"], told["partition"], told["offset"])] += 1


def read_all(topic):
    """Return (offset, value) of every record, for each partition."""
    consumer = Consumer({"bootstrap.servers": BROKERS, "group.id": "unused", "enable.partition.eof": True,
                         "auto.offset.reset": "error"})
    consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
    records, ends = collections.defaultdict(list), set()
    deadline = time.monotonic() + 60
    while len(ends) < PARTITIONS:
        true(time.monotonic() < deadline, f"{topic} cannot be read")
        for message in consumer.consume(1000, 0.5):
            if message.error():
                ends.add(message.partition())
            else:
                records[message.partition()].append((message.offset(), int(message.value())))
    consumer.close()
    return records


def wait_for_progress(writers, seconds=60):
    """Wait until every writer has new records acknowledged."""
    before = [len(writer.acknowledged) for writer in writers]
    wait_until(lambda: f"{[writer.topic for writer in writers]} went from {before} to {[len(writer.acknowledged) for writer in writers]}",
               lambda: all(len(writer.acknowledged) >= count + 50 for writer, count in zip(writers, before)), seconds=seconds, every=0.05)


def disturb(writers, way, node):
    if way == "pause":
        control(f"pause {node}")
        time.sleep(5)
        control(f"resume {node}")
        return
    control(f"{way} {node}")
    wait_for_progress(writers)
    control(f"start {node}")


admin = AdminClient({"bootstrap.servers": BROKERS})
writers = [Librdkafka(), KafkaPython(), Java()]
aio = Aiokafka()
for topic in [writer.topic for writer in [*writers, aio]]:
    applied(admin.create_topics([NewTopic(topic, PARTITIONS)]))
member, java_member = LibrdkafkaMember([writer.topic for writer in writers]), JavaMember([writers[0].topic])
for thread in [*writers, aio, member, java_member]:
    thread.start()

with check("clients make progress while brokers are killed, stopped and paused in turn"):
    # The JVM can be slow to start.
    wait_for_progress(writers, 180)
    drawn = random.Random(int(os.environ.get("SEED", "1")))
    ways = ["kill", "pause", "stop", "kill", "pause"]
    for turn in range(FAULTS):
        disturb(writers, ways[turn % len(ways)], drawn.randint(1, 3))
        wait_for_progress(writers)
ending.set()

for writer in [*writers, aio]:
    with check(f"{writer.topic}: every acknowledged record is stored once, in order, at its offset"):
        writer.join(120)
        true(not writer.is_alive(), "the writer did not stop")
        equal(writer.errors, [], "errors")
        true(len(writer.acknowledged) > 200, f"only {len(writer.acknowledged)} were acknowledged")
        found = read_all(writer.topic)
        for partition, offset, value in writer.acknowledged:
            records = found[partition]
            equal(records[offset] if offset < len(records) else None, (offset, value), f"record of partition {partition}")
        for partition, records in found.items():
            values = [value for _, value in records]
            equal([b for a, b in zip(values, values[1:]) if b <= a], [], f"duplicated or out of order in partition {partition}")

acknowledged = {(writer.topic, partition, offset) for writer in writers for partition, offset, _ in writer.acknowledged}
for reader, wanted in [(member, acknowledged), (java_member, {one for one in acknowledged if one[0] == writers[0].topic})]:
    with check(f"a group of {type(reader).__name__} reads everything"):
        deadline = time.monotonic() + 60
        while wanted - set(reader.read) and time.monotonic() < deadline:
            time.sleep(0.1)
        missing = sorted(wanted - set(reader.read))
        equal(missing[:5], [], f"{len(missing)} not read: the first")
        equal(reader.errors, [], "errors")
java_member.process.send_signal(signal.SIGTERM)
ended.set()
member.join(30)

finish()
