"""A fourth node joins a three-broker cluster, becomes a voter, takes over partitions, returns them and leaves.

Invalid membership changes and assignments are rejected with a clear message and have no effect.
"""
import json
import os
import pathlib

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient

from checks import check, control, equal, finish, has, true
from harness import Node, retry_read, wait_until
from kafka_tools import TOOLS
from kafka_tools import tool as run_tool

BROKERS = os.environ["BROKERS"]
CONTROLLERS = ",".join(f"127.0.0.1:{int(broker.split(':')[1]) + 1}" for broker in BROKERS.split(","))
TOPIC = "moved"
admin = AdminClient({"bootstrap.servers": BROKERS, "socket.timeout.ms": 10000})


def tool(name, *arguments, **options):
    return run_tool(TOOLS + name, *arguments, bootstrap=BROKERS, seconds=240, **options)


def join(number: int, name: str, **settings: str | None) -> Node:
    """Spawn a node that discovers the cluster through its controllers, and has the default HTTP listeners."""
    node = Node(name, number, "broker,controller")
    node.configure({"controller.quorum.bootstrap.servers": CONTROLLERS, "milena.http.listener": None, "milena.console.listener": None, **settings})
    node.spawn()
    return node


def stop(node: Node) -> None:
    node.stop()
    equal(node.child.returncode, 0, "exit status")


def replicas(topic=TOPIC):
    found = retry_read(lambda: admin.list_topics(topic, 10)).topics[topic].partitions
    return [found[number].replicas for number in sorted(found)]


def partition(topic):
    return retry_read(lambda: admin.list_topics(topic, 10)).topics[topic].partitions[0]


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
    node = join(4, "fourth")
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
    identity = dict(line.split("=") for line in (node.data_dir / "meta.properties").read_text().splitlines() if "=" in line)
    has(tool("MetadataQuorumCommand", "remove-controller", "--controller-id", "4", "--controller-directory-id",
             identity["directory.id"]), "Removed KRaft controller 4")
    stop(node)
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
    true("refused" not in retry_read(lambda: admin.list_topics(timeout=10)).topics, "the topic was created")

with check("a reassignment to an unknown or duplicate broker is rejected"):
    has(reassign([[1, 9], [2, 3]], status=1), "9")
    has(reassign([[1, 1], [2, 3]], status=1), "duplicate")
    equal(replicas(), before)

with check("a node whose id is in use is rejected"):
    node = join(2, "double")
    equal(node.wait_for_exit(60), 1, "exit status")
    has(node.output(), "node.id=2 is in use by another broker")

with check("a node of another cluster is rejected"):
    node = join(7, "stranger", **{"controller.quorum.bootstrap.servers": None})
    node.wait_until_ready()
    stop(node)
    node = join(7, "stranger", **{"initial.broker.registration.timeout.ms": "1000"})
    equal(node.wait_for_exit(60), 1, "exit status")
    has(node.output(), "node 7 belongs to cluster")

finish()
