"""Transactions with librdkafka (which adds partitions explicitly), the Java client (which does not) and kafka-transactions."""
import os
import subprocess
import time

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from checks import BOOTSTRAP, applied, check, equal, finish, true


def create(topic, partitions):
    admin = AdminClient({"bootstrap.servers": BOOTSTRAP})
    applied(admin.create_topics([NewTopic(topic, partitions)]))


def producer(name):
    made = Producer({"bootstrap.servers": BOOTSTRAP, "transactional.id": name})
    made.init_transactions(30)
    return made


def read(topic, partitions, wanted, seconds=15):
    """Read `wanted` committed values, then poll a little longer to catch any extra ones."""
    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": "reader", "isolation.level": "read_committed"})
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(partitions)])
    values, deadline = [], time.monotonic() + seconds
    while time.monotonic() < deadline:
        message = consumer.poll(0.2)
        if message is not None and message.error() is None:
            values.append(message.value().decode())
        elif message is None and len(values) >= wanted:
            break
    consumer.close()
    return sorted(values)


with check("librdkafka: committed transactions are read, aborted ones are not"):
    create("rd.tx", 3)
    sender = producer("rd.tx")
    for number in range(20):
        sender.begin_transaction()
        for partition in range(3):
            sender.produce("rd.tx", f"{number:02}-{partition}", partition=partition)
        if number % 2:
            sender.abort_transaction(30)
        else:
            sender.commit_transaction(30)
    expected = [f"{number:02}-{partition}" for number in range(0, 20, 2) for partition in range(3)]
    equal(read("rd.tx", 3, len(expected)), expected)

with check("librdkafka: offsets are committed with the transaction"):
    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": "rd.offsets", "auto.offset.reset": "earliest",
                         "enable.auto.commit": False, "isolation.level": "read_committed"})
    consumer.subscribe(["rd.tx"])
    while not consumer.assignment():
        consumer.poll(0.2)
    sender.begin_transaction()
    sender.send_offsets_to_transaction([TopicPartition("rd.tx", 0, 4)], consumer.consumer_group_metadata(), 30)
    sender.commit_transaction(30)
    equal(consumer.committed([TopicPartition("rd.tx", 0)], 20)[0].offset, 4)
    consumer.close()

with check("librdkafka: a producer is fenced by its successor"):
    zombie = producer("rd.fenced")
    zombie.begin_transaction()
    zombie.produce("rd.tx", "zombie", partition=0)
    zombie.flush(20)
    producer("rd.fenced")
    try:
        zombie.commit_transaction(30)
        true(False, "the zombie has committed")
    except KafkaException as error:
        true(error.args[0].fatal(), f"{error} is not fatal")


def tool(*arguments):
    command = ["java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", f"-Dlog4j2.configurationFile={os.environ['LOG4J']}",
               "-cp", os.environ["KAFKA_JARS"], "org.apache.kafka.tools.TransactionsCommand", "--bootstrap-server", BOOTSTRAP]
    done = subprocess.run([*command, *arguments], capture_output=True, text=True, timeout=60)
    equal(done.returncode, 0, f"status ({done.stderr[-300:]})")
    return done.stdout


with check("kafka-transactions lists and describes them"):
    sender.begin_transaction()
    sender.produce("rd.tx", "open", partition=1)
    sender.flush(20)
    listed = [line.split() for line in tool("list").splitlines()]
    true(["rd.tx", "Ongoing"] in [[line[0], line[-1]] for line in listed if line], f"no rd.tx in {listed}")
    described = tool("describe", "--transactional-id", "rd.tx")
    true("Ongoing" in described and "rd.tx-1" in described, described)
    sender.abort_transaction(30)

with check("kafka-transactions aborts a hanging transaction"):
    sender.begin_transaction()
    sender.produce("rd.tx", "hanging", partition=2)
    sender.flush(20)
    producers = [line.split() for line in tool("describe-producers", "--topic", "rd.tx", "--partition", "2").splitlines()]
    open_ones = [line for line in producers[1:] if line[-1] != "None"]
    equal(len(open_ones), 1, "open transactions")
    tool("abort", "--topic", "rd.tx", "--partition", "2", "--start-offset", open_ones[0][-1])
    producers = [line.split() for line in tool("describe-producers", "--topic", "rd.tx", "--partition", "2").splitlines()]
    equal([line for line in producers[1:] if line[-1] != "None"], [], "open transactions")

# The Java suite prints its own results and the final `finished` line.
java = subprocess.run(["java", "-Xmx512m", f"-Dlog4j2.configurationFile={os.environ['LOG4J']}", "-cp", os.environ["SUITE_CLASSES"],
                       "TransactionSuite"], capture_output=True, text=True, timeout=300)
for line in java.stdout.splitlines():
    if line != "finished":
        print(line, flush=True)
if java.stdout.splitlines()[-1:] == ["finished"]:
    finish()
