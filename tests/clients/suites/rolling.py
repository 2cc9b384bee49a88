"""Kafka's tools work normally during continuous rolling restarts of a three-broker cluster, while a producer writes."""
import functools
import json
import os
import pathlib
import threading

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient

import harness
from checks import check, control, equal, finish, has, true
from kafka_tools import TOOLS
from kafka_tools import tool as run_tool

BROKERS = os.environ["BROKERS"]
TOPIC = "rolling"
admin = AdminClient({"bootstrap.servers": BROKERS, "socket.timeout.ms": 5000})
ending = threading.Event()
may_restart = threading.Event()


# Errors that Kafka's tools print while a broker is restarting.
AWAY = ("Unknown broker id", "preferred leader was not available")


def tool(name, *arguments, **options):
    """Run a tool. One that needs all brokers can miss every gap between two restarts, so its later attempts delay the next restart."""
    try:
        for attempt in range(1, 11):
            try:
                return run_tool(TOOLS + name, *arguments, bootstrap=BROKERS, seconds=240, **options)
            except AssertionError as error:
                if attempt == 10 or not any(said in str(error) for said in AWAY):
                    raise
            if attempt >= 4:
                may_restart.clear()
                wait_until("all replicas in sync", is_whole)
    finally:
        may_restart.set()


def partitions_of(topic):
    """Return (leader, replicas, ISR) of each partition."""
    found = harness.retry_read(lambda: admin.list_topics(topic, 10)).topics[topic].partitions
    return [(found[number].leader, found[number].replicas, sorted(found[number].isrs)) for number in sorted(found)]


wait_until = functools.partial(harness.wait_until, every=0.1)


def is_whole():
    """Whether no partition is under-replicated."""
    topics = harness.retry_read(lambda: admin.list_topics(timeout=10)).topics.values()
    partitions = [partition for topic in topics for partition in topic.partitions.values()]
    return all(len(partition.isrs) == len(partition.replicas) for partition in partitions)


class Restarts(threading.Thread):
    """Restarts the brokers one at a time, as in a rolling upgrade."""

    def __init__(self):
        super().__init__(daemon=True)
        self.count, self.error = 0, None

    def run(self):
        try:
            while not ending.is_set():
                may_restart.wait()
                number = self.count % 3 + 1
                control(f"stop {number}")
                control(f"start {number}")
                wait_until(f"all replicas in sync after broker {number} was restarted", is_whole)
                self.count += 1
        except Exception as error:
            self.error = error


class Writer(threading.Thread):
    def __init__(self):
        super().__init__(daemon=True)
        self.errors, self.acknowledged = [], 0

    def told(self, error, _):
        self.errors += [str(error)] if error else []
        self.acknowledged += not error

    def run(self):
        producer = Producer({"bootstrap.servers": BROKERS, "enable.idempotence": True, "linger.ms": 2})
        while not ending.is_set():
            producer.produce(TOPIC, b"x" * 500, on_delivery=self.told)
            producer.poll(0.005)
        producer.flush(60)


def reassign(action, replicas=None, *more, topic=TOPIC, **options):
    """Run kafka-reassign-partitions. `replicas` lists the replicas of each partition, in partition order."""
    plan = [{"topic": topic, "partition": number, "replicas": each} for number, each in enumerate(replicas or [])]
    pathlib.Path("plan.json").write_text(json.dumps({"version": 1, "partitions": plan}))
    file = ["--reassignment-json-file", "plan.json"] if replicas else []
    return tool("reassign.ReassignPartitionsCommand", action, *file, *more, **options)


def verify(replicas):
    """Wait until a reassignment is complete and verify it, which clears its throttles."""
    wait_until("the reassignment is complete", lambda: [found[1] for found in partitions_of(TOPIC)] == replicas)
    has(reassign("--verify", replicas), f"Reassignment of partition {TOPIC}-0 is completed", "Clearing topic-level throttles")


tool("TopicCommand", "--create", "--topic", TOPIC, "--partitions", "3", "--replication-factor", "3")
restarts, writer = Restarts(), Writer()
for thread in (restarts, writer):
    thread.start()

with check("kafka-topics creates, grows, describes and deletes"):
    tool("TopicCommand", "--create", "--topic", "made", "--partitions", "2")
    tool("TopicCommand", "--alter", "--topic", "made", "--partitions", "6")
    has(tool("TopicCommand", "--describe", "--topic", "made"), "PartitionCount: 6", "ReplicationFactor: 3")
    tool("TopicCommand", "--delete", "--topic", "made")

with check("kafka-reassign-partitions with a throttle, another replication factor, and back"):
    fewer = [[1, 2], [2, 3], [3, 1]]
    has(reassign("--execute", fewer, "--throttle", "50000000"), "Successfully started partition reassignments")
    verify(fewer)
    all_three = [[2, 3, 1], [3, 1, 2], [1, 2, 3]]
    reassign("--execute", all_three, "--throttle", "50000000")
    verify(all_three)
    has(tool("ConfigCommand", "--describe", "--entity-type", "topics", "--entity-name", TOPIC), f"Dynamic configs for topic {TOPIC} are:\n")

with check("kafka-leader-election: preferred leaders, and an unclean election that is not needed"):
    tool("LeaderElectionCommand", "--election-type", "preferred", "--topic", TOPIC, "--partition", "0")
    has(tool("LeaderElectionCommand", "--election-type", "unclean", "--topic", TOPIC, "--partition", "0"),
        "Valid replica already elected")

with check("kafka-metadata-quorum describes"):
    has(tool("MetadataQuorumCommand", "describe", "--status"), "LeaderId", "CurrentVoters")
    has(tool("MetadataQuorumCommand", "describe", "--replication"), "Leader", "Follower")

with check("kafka-consumer-groups follows a group"):
    read = tool("consumer.ConsoleConsumer", "--topic", TOPIC, "--group", "rolling", "--from-beginning", "--max-messages", "500")
    has(read, "Processed a total of 500 messages")
    has(tool("consumer.group.ConsumerGroupCommand", "--describe", "--group", "rolling", "--offsets"), TOPIC)
    state = ["--describe", "--group", "rolling", "--state"]
    if "Empty" not in tool("consumer.group.ConsumerGroupCommand", *state):
        # The coordinator restarted as the consumer left. The member's session must time out, and each new coordinator renews it.
        may_restart.clear()
        wait_until("the group is empty", lambda: "Empty" in run_tool(TOOLS + "consumer.group.ConsumerGroupCommand", *state, bootstrap=BROKERS))
        may_restart.set()
    has(tool("consumer.group.ConsumerGroupCommand", "--reset-offsets", "--group", "rolling", "--topic", TOPIC, "--to-latest",
             "--execute"), TOPIC)
    has(tool("consumer.group.ConsumerGroupCommand", "--delete", "--group", "rolling"), "was successful")

with check("kafka-log-dirs, kafka-features, kafka-configs"):
    has(tool("LogDirsCommand", "--describe", "--topic-list", TOPIC), f"{TOPIC}-0")
    has(tool("FeatureCommand", "describe"), "metadata.version")
    tool("ConfigCommand", "--alter", "--entity-type", "topics", "--entity-name", TOPIC, "--add-config", "segment.ms=60000")
    has(tool("ConfigCommand", "--describe", "--entity-type", "topics", "--entity-name", TOPIC), "segment.ms=60000")

ending.set()
with check("no producer saw an error, and every restart completed"):
    restarts.join(180)
    writer.join(90)
    equal((restarts.error, writer.errors), (None, []))
    true(restarts.count >= 3 and writer.acknowledged > 100, f"{restarts.count} restarts, {writer.acknowledged} records")

finish()
