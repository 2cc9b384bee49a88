"""The life of a cluster, under continuous idempotent acks=all load and with `milena` commands only.

One node grows to three and then to five, the cluster is balanced, the first node is decommissioned, all nodes are restarted
as the health check permits, and the active controller is killed in the middle of a move. No client may see an error that it
cannot retry, and the log must contain exactly the acknowledged records.
"""
import atexit
import contextlib
import pathlib
import sys
import threading
from collections.abc import Iterator
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

import harness
from checks import check, equal, finish
from harness import MONITORING, http, wait_until
from operator_tools import DEADLINE_SECONDS, HEALTH, WAIT, milena, milena_json

TOPIC, GROUP = "orders", "billing"
PARTITIONS, OFFSETS_PARTITIONS = 15, 5
# Each partition starts with several fetches of data, so that a throttled move cannot end with its first fetch.
INITIAL_RECORDS, RECORD_BYTES, FETCH_BYTES = 400 * PARTITIONS, 500, 32_768
# The events with which librdkafka reports a broker that is down. It reconnects by itself.
DISCONNECTS = {KafkaError._TRANSPORT, KafkaError._ALL_BROKERS_DOWN}

# The number of the record at each partition and offset.
Log = dict[tuple[int, int], int]

nodes = {number: harness.Milena(pathlib.Path(f"node-{number}").absolute()) for number in range(1, 6)}
BOOTSTRAP = ",".join(nodes[number].bootstrap for number in (1, 2, 3))
errors: list[str] = []


def note_error(error: KafkaError) -> None:
    if error.code() not in DISCONNECTS and not error.retriable():
        errors.append(str(error))


CLIENT = {"bootstrap.servers": BOOTSTRAP, "error_cb": note_error, "log_level": 0, "reconnect.backoff.max.ms": 500}


def position(message: Message) -> tuple[int, int]:
    return message.partition(), message.offset()


class Writer(threading.Thread):
    """Writes consecutive numbers round-robin, 200 a second after the initial ones."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.sent = 0
        self.acknowledged: Log = {}
        self.ending = threading.Event()

    def delivered(self, error: KafkaError | None, message: Message) -> None:
        if error:
            errors.append(f"record {int(message.value())}: {error}")
        else:
            self.acknowledged[position(message)] = int(message.value())

    def run(self) -> None:
        producer = Producer({**CLIENT, "enable.idempotence": True, "acks": "all", "batch.size": FETCH_BYTES // 2})
        while not self.ending.wait(0 if self.sent < INITIAL_RECORDS else 0.005):
            producer.produce(TOPIC, str(self.sent).zfill(RECORD_BYTES), partition=self.sent % PARTITIONS, on_delivery=self.delivered)
            self.sent += 1
            producer.poll(0)
        producer.flush(DEADLINE_SECONDS)


class Reader(threading.Thread):
    """A group member that commits continuously."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.received: list[tuple[tuple[int, int], int]] = []
        self.ending = threading.Event()

    def run(self) -> None:
        consumer = Consumer({**CLIENT, "group.id": GROUP, "auto.offset.reset": "earliest", "auto.commit.interval.ms": 200})
        consumer.subscribe([TOPIC])
        while not self.ending.is_set():
            for message in consumer.consume(1000, 0.1):
                if message.error():
                    note_error(message.error())
                else:
                    self.received.append((position(message), int(message.value())))
        consumer.close()


def configure(number: int, voters: list[int]) -> None:
    """Set a node's configuration. Without voters it is a single broker, and a node that is not among them joins as one."""
    def controller(of: int) -> str:
        return f"127.0.0.1:{nodes[of].port + 1}"

    node = nodes[number]
    node.overrides = [f"node.id={number}", f"offsets.topic.num.partitions={OFFSETS_PARTITIONS}", "group.initial.rebalance.delay.ms=0",
                      f"replica.fetch.max.bytes={FETCH_BYTES}", "milena.console=off"]
    if voters:
        node.overrides += [f"listeners=PLAINTEXT://{node.bootstrap},CONTROLLER://{controller(number)}", "min.insync.replicas=2"]
    if number in voters:
        node.overrides += ["controller.quorum.voters=" + ",".join(f"{voter}@{controller(voter)}" for voter in voters)]
    elif voters:
        node.overrides += ["controller.quorum.bootstrap.servers=" + ",".join(map(controller, voters)), "controller.quorum.auto.join.enable=true"]


def wait_until_synced(number: int) -> None:
    wait_until(f"node {number} is synced", lambda: http(nodes[number].bootstrap, MONITORING, "/health/synced")[0] == 200)


def healthy(*options: str) -> Any:
    return milena_json(BOOTSTRAP, *HEALTH, *options, *WAIT)


def await_members(expected: list[int], *health_options: str) -> None:
    """Wait until the cluster is healthy, and exactly these nodes are its brokers and its voters."""
    def members() -> list[tuple[int, bool]]:
        return [(node["id"], node["isBroker"] and node["isVoter"]) for node in healthy(*health_options)["nodes"]]

    wait_until(f"the members are {expected}", lambda: members() == [(number, True) for number in expected])


def await_assignment(factors: dict[str, int]) -> set[tuple[str, int, int]]:
    """Wait until each topic's partitions have this many replicas, all in sync. Return the topic, partition and broker of each."""
    admin = AdminClient(CLIENT)
    found: list[tuple[str, int, int]] = []

    def is_complete() -> bool:
        topics = admin.list_topics(timeout=DEADLINE_SECONDS).topics
        found[:] = [(name, it.id, broker) for name, topic in topics.items() for it in topic.partitions.values() for broker in it.replicas]
        sizes = {name: {(len(it.replicas), len(it.isrs)) for it in topic.partitions.values()} for name, topic in topics.items()}
        return sizes == {name: {(factor, factor)} for name, factor in factors.items()}

    wait_until(f"the replication factors are {factors}", is_complete)
    return set(found)


def loads(what: str) -> dict[int, int]:
    return {broker["id"]: broker["load"][what] for broker in milena_json(BOOTSTRAP, "balance", "status")["brokers"]}


def rebalance_state() -> str:
    return str(milena_json(BOOTSTRAP, "balance", "status")["rebalance"]["state"])


def await_progress() -> None:
    """Wait until every partition has acknowledged, and the group has received, a record that is sent from now on."""
    first = writer.sent

    def has_new(records: list[tuple[tuple[int, int], int]]) -> bool:
        return len({partition for (partition, _), number in records if number >= first}) == PARTITIONS

    wait_until("the producer makes progress", lambda: errors or has_new(list(writer.acknowledged.items())))
    wait_until("the consumer makes progress", lambda: errors or has_new(list(reader.received)))
    equal(errors, [], "the errors of the clients")


@contextlib.contextmanager
def step(name: str) -> Iterator[None]:
    """A check on which the following ones depend. The clients must still make progress after it."""
    has_passed = False
    with check(name):
        yield
        await_progress()
        has_passed = True
    if not has_passed:
        sys.exit(f"the remaining steps depend on: {name}")


def read_log() -> Log:
    consumer = Consumer({**CLIENT, "group.id": "audit", "enable.auto.commit": False, "enable.partition.eof": True})
    consumer.assign([TopicPartition(TOPIC, partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
    log: Log = {}
    ended: set[int] = set()

    def has_ended() -> bool:
        for message in consumer.consume(100_000, 0.2):
            if not message.error():
                log[position(message)] = int(message.value())
            elif message.error().code() == KafkaError._PARTITION_EOF:
                ended.add(message.partition())
        return len(ended) == PARTITIONS

    wait_until("the whole log is read", has_ended)
    consumer.close()
    return log


def same_records(found: Log, expected: Log, what: str) -> None:
    equal(sorted(found.items() ^ expected.items()), [], f"the difference between {what} and the records that were sent")


for each in nodes.values():
    atexit.register(each.kill)
writer, reader = Writer(), Reader()
THREE_REPLICAS = {TOPIC: 3, "__consumer_offsets": 3}

with step("a single node serves a producer and a group"):
    configure(1, [])
    nodes[1].start()
    milena(BOOTSTRAP, "topics", "--create", "--topic", TOPIC, "--partitions", PARTITIONS)
    writer.start()
    reader.start()
    wait_until("the initial records are read", lambda: len(reader.received) >= INITIAL_RECORDS)
    await_assignment(dict.fromkeys(THREE_REPLICAS, 1))

with step("one node grows to three, and all topics get three replicas"):
    nodes[1].stop()
    for number in (1, 2, 3):
        configure(number, [1, 2, 3])
        nodes[number].start()
    await_members([1, 2, 3], "--ignore", "weak-settings")
    wait_until("the weak settings are reported", lambda: "weak-settings" in milena(BOOTSTRAP, *HEALTH, "--output", "json", status=None).stdout)
    milena(BOOTSTRAP, "replicate", "--all-topics", "--replication-factor", 3, "--execute")
    await_members([1, 2, 3])
    await_assignment(THREE_REPLICAS)

with step("three nodes grow to five"):
    for number in (4, 5):
        configure(number, [1, 2, 3])
        nodes[number].start()
    await_members([1, 2, 3, 4, 5])
    equal(loads("replicas"), {1: 20, 2: 20, 3: 20, 4: 0, 5: 0}, "the replicas of each broker")

with step("the cluster is balanced"):
    milena(BOOTSTRAP, "balance", "--execute")
    equal(loads("replicas"), dict.fromkeys(nodes, 12), "the replicas of each broker")
    wait_until("each broker leads four partitions", lambda: loads("leaders") == dict.fromkeys(nodes, 4))
    await_assignment(THREE_REPLICAS)

with step("the first node is decommissioned"):
    before = await_assignment(THREE_REPLICAS)
    milena(BOOTSTRAP, "brokers", "decommission", "--id", 1, "--execute")
    nodes[1].stop()
    await_members([2, 3, 4, 5])
    removed = before - await_assignment(THREE_REPLICAS)
    equal(removed, {(topic, index, broker) for topic, index, broker in before if broker == 1}, "the replicas that were moved")

with step("all nodes are restarted, each as soon as the health check permits it"):
    for number, following in [(2, 3), (3, 4), (4, 5), (5, 2)]:
        milena(BOOTSTRAP, *HEALTH, "--broker", number, *WAIT)
        nodes[number].stop()
        meanwhile = milena_json(BOOTSTRAP, *HEALTH, "--broker", following, status=1)
        equal((meanwhile["isSafeToStop"], meanwhile["isHealthy"]), (False, False), f"the verdicts while node {number} is down")
        configure(number, [2, 3, 4, 5])
        nodes[number].start()
    for number in (2, 3, 4, 5):
        wait_until_synced(number)
    await_members([2, 3, 4, 5])

with step("a move completes although the active controller is killed in the middle of it"):
    controller = healthy()["quorumLeader"]
    milena(BOOTSTRAP, "replicate", "--topic", TOPIC, "--replication-factor", 4, "--throttle", 1000, "--execute", "--no-wait")
    wait_until("replicas are being copied", lambda: "reassignment" in [problem["kind"] for problem in healthy()["problems"]])
    equal(healthy()["quorumLeader"], controller, "the active controller")
    nodes[controller].kill()
    wait_until("another controller is active", lambda: milena_json(BOOTSTRAP, *HEALTH, status=1)["quorumLeader"] not in (None, controller))
    await_progress()
    equal(rebalance_state(), "running", "the state of the move")
    nodes[controller].start()
    milena(BOOTSTRAP, "balance", "throttle", 0)
    milena(BOOTSTRAP, "balance", "wait")
    equal(rebalance_state(), "completed", "the state of the move")
    await_assignment({**THREE_REPLICAS, TOPIC: 4})
    await_members([2, 3, 4, 5])

writer.ending.set()
writer.join()
# Records are written round-robin and in order, so the number of a record determines its partition and offset.
sent = {(number % PARTITIONS, number // PARTITIONS): number for number in range(writer.sent)}

with check("every record was acknowledged, at the offset that follows from its order"):
    same_records(writer.acknowledged, sent, "the acknowledgements")

with check("the log contains every record exactly once"):
    same_records(read_log(), sent, "the log")

with check("the group has received every record exactly once"):
    wait_until("the group has caught up", lambda: len(dict(list(reader.received))) >= len(sent))
    reader.ending.set()
    reader.join()
    same_records(dict(reader.received), sent, "the group's records")
    equal(len(reader.received), len(sent), "the number of deliveries")

with check("no client has seen an error that it cannot retry"):
    equal(errors, [], "the errors of the clients")

finish()
