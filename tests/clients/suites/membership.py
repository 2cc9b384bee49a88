"""A fourth node joins a three-broker cluster, becomes a voter, takes over partitions, returns them and leaves.

Invalid membership changes and assignments are rejected with a clear message and have no effect.
"""
import atexit
import json
import os
import pathlib
import signal
import subprocess
import sys
import time

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient

from checks import check, control, equal, finish, true
from kafka_tools import TOOLS, has
from kafka_tools import tool as run_tool

sys.path.insert(0, os.environ["CLIENTS"])
import servers  # noqa: E402

BROKERS = os.environ["BROKERS"]
CONTROLLERS = ",".join(f"127.0.0.1:{int(broker.split(':')[1]) + 1}" for broker in BROKERS.split(","))
TOPIC = "moved"
admin = AdminClient({"bootstrap.servers": BROKERS, "socket.timeout.ms": 10000})


def tool(name, *arguments, **options):
    return run_tool(TOOLS + name, *arguments, bootstrap=BROKERS, seconds=240, **options)


class Node:
    """A node that discovers the cluster through its controllers."""

    def __init__(self, number, name, **settings):
        self.port = servers.free_port()
        self.directory = pathlib.Path(name).absolute()
        self.config = pathlib.Path(f"{name}.properties")
        every = {"node.id": number, "process.roles": "broker,controller", "log.dirs": self.directory, "controller.quorum.bootstrap.servers": CONTROLLERS,
                 "listeners": f"PLAINTEXT://127.0.0.1:{self.port},CONTROLLER://127.0.0.1:{self.port + 1}",
                 "controller.listener.names": "CONTROLLER", **settings}
        self.config.write_text("".join(f"{key}={value}\n" for key, value in every.items() if value is not None))
        self.log = open(f"{name}.log", "wb")
        self.process = subprocess.Popen([str(servers.Milena.install()), str(self.config)], stdout=self.log, stderr=self.log)
        atexit.register(self.process.kill)

    def told(self):
        return pathlib.Path(self.log.name).read_text()

    def wait_until_ready(self):
        wait_until("the node is ready", lambda: "is ready" in self.told())

    def stop(self):
        self.process.send_signal(signal.SIGTERM)
        equal(self.process.wait(60), 0, "exit status")


def wait_until(what, condition, seconds=120):
    deadline = time.monotonic() + seconds
    while not condition():
        true(time.monotonic() < deadline, f"not within {seconds} s: {what}")
        time.sleep(0.1)


def replicas(topic=TOPIC):
    found = admin.list_topics(topic, 10).topics[topic].partitions
    return [found[number].replicas for number in sorted(found)]


def partition(topic):
    return admin.list_topics(topic, 10).topics[topic].partitions[0]


def write(topic, count):
    """Produce `count` records and return how many were acknowledged."""
    acknowledged = []
    producer = Producer({"bootstrap.servers": BROKERS, "enable.idempotence": True})
    for _ in range(count):
        producer.produce(topic, b"x", on_delivery=lambda error, _: acknowledged.append(error))
    producer.flush(60)
    return acknowledged.count(None)


def reassign(wanted, **options):
    plan = [{"topic": TOPIC, "partition": number, "replicas": each} for number, each in enumerate(wanted)]
    pathlib.Path("plan.json").write_text(json.dumps({"version": 1, "partitions": plan}))
    return tool("reassign.ReassignPartitionsCommand", "--execute", "--reassignment-json-file", "plan.json", **options)


before = [[1, 2, 3], [2, 3, 1]]
tool("TopicCommand", "--create", "--topic", TOPIC, "--replica-assignment", "1:2:3,2:3:1")

with check("a fourth node becomes a voter when kafka-metadata-quorum adds it"):
    node = Node(4, "fourth")
    node.wait_until_ready()
    has(tool("MetadataQuorumCommand", "--command-config", str(node.config), "add-controller"), "Added controller 4")
    voters = [line for line in tool("MetadataQuorumCommand", "describe", "--status").splitlines() if "CurrentVoters" in line]
    true('"id": 4' in voters[0], voters[0])

with check("partitions are reassigned to the new node and back"):
    after = [[4, 2, 3], [2, 4, 1]]
    reassign(after)
    wait_until("the partitions have moved", lambda: replicas() == after)
    reassign(before)
    wait_until("the partitions are back", lambda: replicas() == before)

with check("the node is removed from the quorum and unregistered"):
    identity = dict(line.split("=") for line in (node.directory / "meta.properties").read_text().splitlines() if "=" in line)
    has(tool("MetadataQuorumCommand", "remove-controller", "--controller-id", "4", "--controller-directory-id",
             identity["directory.id"]), "Removed KRaft controller 4")
    node.stop()
    has(tool("ClusterTool", "unregister", "--id", "4", "--bootstrap-server", BROKERS, server=False), "Broker 4 is no longer registered")

with check("an out-of-sync replica becomes leader only through kafka-leader-election"):
    tool("TopicCommand", "--create", "--topic", "stale", "--replica-assignment", "2:3", "--config", "min.insync.replicas=1")
    control("kill 3")
    wait_until("the ISR contains only broker 2", lambda: partition("stale").isrs == [2])
    equal(write("stale", 10), 10, "acknowledged")
    control("kill 2")
    control("start 3")
    wait_until("the partition has no leader", lambda: partition("stale").leader == -1)
    tool("LeaderElectionCommand", "--election-type", "preferred", "--topic", "stale", "--partition", "0", status=1)
    equal(partition("stale").leader, -1, "leader")
    has(tool("LeaderElectionCommand", "--election-type", "unclean", "--topic", "stale", "--partition", "0"),
        "Successfully completed leader election (UNCLEAN)")
    wait_until("broker 3 leads", lambda: partition("stale").leader == 3)
    control("start 2")
    wait_until("both are in sync", lambda: sorted(partition("stale").isrs) == [2, 3])
    equal(write("stale", 10), 10, "acknowledged")

with check("a topic with no replicas, more replicas than brokers, or a duplicate broker is rejected"):
    create = ["TopicCommand", "--create", "--topic", "refused"]
    has(tool(*create, "--replication-factor", "0", status=1), "must be between 1 and")
    has(tool(*create, "--replication-factor", "4", status=1), "only 3 broker(s) are registered")
    has(tool(*create, "--replica-assignment", "1:9", status=1), "no such broker is registered")
    has(tool(*create, "--replica-assignment", "1:1", status=1), "duplicate")
    true("refused" not in admin.list_topics(timeout=10).topics, "the topic was created")

with check("a reassignment to an unknown or duplicate broker is rejected"):
    has(reassign([[1, 9], [2, 3]], status=1), "9")
    has(reassign([[1, 1], [2, 3]], status=1), "duplicate")
    equal(replicas(), before)

with check("a node whose id is in use is rejected"):
    node = Node(2, "double")
    equal(node.process.wait(60), 1, "exit status")
    has(node.told(), "node.id=2 is in use by another broker")

with check("a node of another cluster is rejected"):
    node = Node(7, "stranger", **{"controller.quorum.bootstrap.servers": None})
    node.wait_until_ready()
    node.stop()
    node = Node(7, "stranger", **{"initial.broker.registration.timeout.ms": "1000"})
    equal(node.process.wait(60), 1, "exit status")
    has(node.told(), "node 7 belongs to cluster")

finish()
