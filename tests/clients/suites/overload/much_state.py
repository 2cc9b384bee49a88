"""Scenarios in which clients create more state than fits in 128 MiB. Existing clients continue, and the broker can restart."""
import struct
import time

import harness
import wire
from checks import equal, true
from confluent_kafka import Consumer, KafkaError, Producer
from confluent_kafka.admin import NewTopic

from . import frames
from .deployment import Deployment
from .large_requests import coordinator_of, send_to_coordinator
from .load import Load
from .small_memory import SMALL_MIB
from .workers import GroupConsumer, Transactions, read_to_end

NOT_ENOUGH_REPLICAS, POLICY_VIOLATION = 19, 44
PARTITIONS = 500
# A record without a key or a value.
RECORD = b"\x0c\0\0\0\1\1\0"


def restart(cluster: Deployment) -> None:
    """Kill a single broker and start it again."""
    if len(cluster.nodes) == 1:
        cluster.controller.kill()
        cluster.controller.start()
        cluster.wait_until_synced()
        cluster.quorum_at_start = cluster.quorum()


def set_limit(cluster: Deployment, setting: str) -> None:
    """Change a limit of all brokers without a restart."""
    harness.milena("configs", "--alter", "--entity-type", "brokers", "--entity-default", "--add-config", setting,
                   "--bootstrap-server", cluster.bootstrap)


def long_transactional_ids(cluster: Deployment) -> None:
    """A client initializes transactional ids of 32,000 bytes until they are refused."""
    cluster.limit_memory(SMALL_MIB)
    cluster.start()
    load = Load(cluster, [], [Transactions(cluster)])
    connections = [wire.Connection(node.bootstrap) for node in cluster.nodes]

    def initialize(number: int) -> set[int]:
        body = wire.text(str(number).ljust(32_000)) + struct.pack(">i", 60_000)
        return {connection.ask(frames.INIT_PRODUCER_ID, 0, body).take("ih")[1] for connection in connections}
    accepted = next(number for number in range(20_000) if POLICY_VIOLATION in initialize(number))
    cluster.note(f"{accepted} ids before the first refusal")
    load.advance()
    load.finish()
    restart(cluster)
    connections = [wire.Connection(node.bootstrap) for node in cluster.nodes]
    cluster.wait("the first id is initialized again", lambda: 0 in initialize(0))


def write_everywhere(connection: wire.Connection, producer_id: int, sequence: int,
                     topic: str = "wide", count: int = PARTITIONS) -> list[int]:
    """Write one record to every partition, and return the error codes."""
    batch = wire.batch_of(RECORD, 1, int(time.time() * 1000), producer=(producer_id, 0, sequence))
    partitions = wire.many([struct.pack(">ii", index, len(batch)) + batch for index in range(count)])
    response = connection.ask(wire.PRODUCE, 7, struct.pack(">hhi", -1, -1, 30_000) + wire.many([wire.text(topic) + partitions]))
    response.take("i")
    response.text()
    return [response.take("ihqqq")[1] for _ in range(response.take("i"))]


def many_producers(cluster: Deployment) -> None:
    """A thousand idempotent producers write to 500 partitions each. The excess must retry, and the others keep their state."""
    cluster.limit_memory(SMALL_MIB)
    cluster.start()
    cluster.create("wide", PARTITIONS, leader=cluster.controller)
    load = Load(cluster, [], [Transactions(cluster)])
    connection = wire.Connection(cluster.controller.bootstrap)
    codes = [code for producer_id in range(10**6, 10**6 + 1000) for code in write_everywhere(connection, producer_id, 0)]
    equal(set(codes), {0, NOT_ENOUGH_REPLICAS}, "the error codes")
    cluster.note(f"{codes.count(0)} first writes were accepted")
    load.advance()
    load.finish()
    restart(cluster)
    connection = wire.Connection(cluster.controller.bootstrap)
    cluster.wait("a retry is acknowledged", lambda: not any(write_everywhere(connection, 10**6, 0)))
    equal(set(write_everywhere(connection, 10**6, 1)), {0}, "the error codes of a known producer")
    cluster.check_records("wide", codes.count(0) + PARTITIONS)
    check_refused_producer_resumes(cluster)


def check_refused_producer_resumes(cluster: Deployment) -> None:
    """A real producer retries while its topic has no room for producers, and its records are then stored once and in order."""
    leader = cluster.controller
    producer = Producer(cluster.client_config({"enable.idempotence": True, "batch.num.messages": 10, "linger.ms": 0}))
    errors: list[KafkaError | None] = []

    def refusals() -> float:
        producer.poll(0)
        series = cluster.series(leader, "milena_request_errors_total")
        return sum(count for labels, count in series.items() if "NotEnoughReplicas" in labels)
    before = refusals()
    for number in range(200):
        producer.produce("wide", str(number), partition=0, on_delivery=lambda error, _: errors.append(error))
    cluster.wait("the producer has been refused", lambda: refusals() > before + 2)
    equal(errors, [], "the deliveries while producer state is full")
    set_limit(cluster, "milena.producer.state.bytes.max=20000000")
    equal(producer.flush(60), 0, "the number of undelivered records")
    equal(errors, [None] * 200, "the errors of the deliveries")
    equal([int(message.value()) for message in read_to_end(cluster, "wide", 1) if message.value()], list(range(200)), "the stored records")


def many_groups(cluster: Deployment) -> None:
    """A client creates small groups until they are refused. A member can still join an existing group."""
    cluster.limit_memory(SMALL_MIB)
    cluster.start("milena.lag.interval.ms=1000")
    cluster.memory_mib_max = SMALL_MIB // 2
    cluster.create("input", 50)
    load = Load(cluster, [], [GroupConsumer(cluster)])
    coordinator_of(cluster, "0")
    connections = [wire.Connection(node.bootstrap) for node in cluster.nodes]

    def create(number: int) -> set[int]:
        commit = frames.offset_commit(str(number), "input", range(50), "")
        return {frames.commit_error(connection, commit) for connection in connections}
    cluster.wait("the first group exists", lambda: 0 in create(0))
    refusals = (number for number in range(1, 100_000) if POLICY_VIOLATION in create(number))
    accepted = [next(refusals) for _ in range(100)][0]
    cluster.note(f"{accepted} groups before the first refusal")
    true(accepted > 500, "few groups were accepted")
    equal(send_to_coordinator(cluster, "0", frames.consumer_join("0", "input", rack="r" * 20_000)), 0, "the error code of a join")
    cluster.wait("the lag of the groups is exported", lambda: len(cluster.series(cluster.controller, "kafka_consumergroup_lag")) > 1000)
    load.advance()
    load.finish()


def growing_group(cluster: Deployment, step: int = 4) -> None:
    """Members join a classic group in steps until one is refused. The admitted ones keep all partitions assigned."""
    cluster.start("milena.group.state.bytes.max=400000")
    topics = [str(number).ljust(200, "x") for number in range(40)]
    for future in cluster.admin.create_topics([NewTopic(topic, 30) for topic in topics]).values():
        future.result(30)
    config = cluster.client_config({"group.id": "growing", "heartbeat.interval.ms": 100, "partition.assignment.strategy": "range"})
    members: list[Consumer] = []
    refused: set[int] = set()

    def has_settled() -> bool:
        for number, member in enumerate(members):
            message = member.poll(0)
            if message and message.error() and message.error().code() == POLICY_VIOLATION:
                refused.add(number)
        # A refused member retries, and may be admitted later.
        counts = [len(member.assignment()) for member in members]
        return all(count or number in refused for number, count in enumerate(counts)) and sum(counts) == 30 * len(topics)
    while not refused:
        true(len(members) < 30, "no member was refused")
        for _ in range(step):
            members.append(Consumer(config))
            members[-1].subscribe(topics)
        cluster.wait(f"the group has settled with {len(members)} members", has_settled, 30)
    true(min(refused) >= len(members) - step, f"earlier members were refused: {refused}")
    cluster.note(f"{sum(bool(member.assignment()) for member in members)} members were admitted")


def rushed_group(cluster: Deployment) -> None:
    """More members join at once than the result of their rebalance has room for."""
    growing_group(cluster, step=20)


def much_metadata(cluster: Deployment) -> None:
    """A client creates partitions and then ACLs until they are refused. Every partition works, and so do new coordinators."""
    cluster.limit_memory(SMALL_MIB)
    cluster.start("authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:ANONYMOUS")
    workers = [GroupConsumer(cluster), Transactions(cluster)]
    connection = wire.Connection(cluster.controller.bootstrap)

    def is_created(number: int) -> bool:
        topic = NewTopic(f"filler-{number}", 500, len(cluster.nodes))
        error = cluster.admin.create_topics([topic])[topic.topic].exception(60)
        true(error is None or "milena.broker.partitions.max=4096" in str(error), f"creating a topic failed: {error}")
        return error is None
    topics = next(number for number in range(200) if not is_created(number))
    acls = next(number for number in range(10_000) if frames.exchange(connection, frames.create_acl(str(number).ljust(30_000))))
    equal(frames.exchange(connection, frames.create_acl("x" * 30_000)), POLICY_VIOLATION, "the error code of another ACL")
    cluster.note(f"{500 * topics} partitions and {acls} long ACLs before the first refusals")

    producer = Producer(cluster.client_config({"enable.idempotence": True}))
    errors: list[KafkaError | None] = []
    for number in range(500 * topics):
        producer.produce(f"filler-{number // 500}", "x", partition=number % 500, on_delivery=lambda error, _: errors.append(error))
    equal(producer.flush(120), 0, "the number of undelivered records")
    equal(set(errors), {None}, "the errors of the deliveries")
    Load(cluster, [], workers).finish()
    restart(cluster)
