"""Scenarios in which one application fills a limit. Others continue, the health check names it, and its advice ends the problem."""
import json
import re
import struct
import time
from collections.abc import Callable

import harness
import installs
import wire
from checks import equal, true
from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic

from . import frames
from .deployment import Deployment
from .large_requests import coordinator_of
from .memory import MIB
from .much_state import NOT_ENOUGH_REPLICAS, POLICY_VIOLATION, set_limit, restart, write_everywhere
from .workers import read_to_end

NEARLY, REACHED = "limit-nearly-reached", "limit-reached"
IDS = "milena.transactional.ids.max"


def health(cluster: Deployment) -> tuple[int, str]:
    """Use HTTP, which also works while the broker accepts no connections."""
    return harness.http(cluster.nodes[-1].bootstrap, harness.MONITORING, "/health/cluster")


def wait_for_problem(cluster: Deployment, kind: str, key: str, holder: str) -> None:
    def is_reported() -> bool:
        status, body = health(cluster)
        return status == 503 and kind in body and f"{key} " in body and f"by {holder}" in body
    cluster.wait(f"health reports {kind} for {key} and {holder}", is_reported, 30)


def wait_for_health(cluster: Deployment) -> None:
    cluster.wait("health passes", lambda: health(cluster)[0] == 200, 30)


def follow_advice(cluster: Deployment, key: str, holder: str) -> None:
    """Run the command that `milena cluster health` prints for a reached limit."""
    wait_for_problem(cluster, REACHED, key, holder)
    server = ["--bootstrap-server", cluster.bootstrap]
    report = harness.milena("cluster", "health", *server, status=1).stdout
    harness.milena(*re.findall(rf"milena (configs .* {key}=\d+)", report)[0].split(), *server)
    wait_for_health(cluster)


def first_refused(is_accepted: Callable[[int], bool]) -> int:
    return next(number for number in range(20_000) if not is_accepted(number))


def transact(cluster: Deployment, name: str, producer: Producer | None = None) -> Producer:
    """Commit one record with librdkafka."""
    if producer is None:
        producer = Producer(cluster.client_config({"transactional.id": name}))
        producer.init_transactions(30)
    producer.begin_transaction()
    producer.produce("output", name)
    producer.commit_transaction(30)
    return producer


def initializer(cluster: Deployment) -> Callable[[int], bool]:
    """Return a function that initializes the id of a checkpoint as Flink names it, and returns whether it was accepted."""
    connections = [wire.Connection(node.bootstrap) for node in cluster.nodes]

    def initialize(checkpoint: int) -> bool:
        body = wire.text(f"sink-0-{checkpoint}") + struct.pack(">i", 1000)
        codes: set[int] = set()

        def is_decided() -> set[int]:
            codes.update(connection.ask(frames.INIT_PRODUCER_ID, 0, body).take("ih")[1] for connection in connections)
            return codes & {0, POLICY_VIOLATION}
        cluster.wait("InitProducerId gets a final response", is_decided)
        return 0 in codes
    return initialize


def checkpoint_ids(cluster: Deployment) -> None:
    """A job takes three times as many transactional ids as the budget allows. None is refused, and an idle application keeps its id."""
    mib = cluster.size(64, 256)
    cluster.start(f"milena.memory.bytes={mib * MIB}", "milena.transactional.id.expiration.min.ms=1000")
    cluster.create("output", 1)
    quiet = transact(cluster, "billing")
    initialize = initializer(cluster)
    for checkpoint in range(3 * 128 * mib):
        true(initialize(checkpoint), f"id {checkpoint} was refused")
        if checkpoint % 4096 == 0:
            # Ids must be able to reach their minimum age, however fast this loop is.
            time.sleep(1)
    transact(cluster, "billing", quiet)
    restart(cluster)
    transact(cluster, "shipping")
    listed = harness.milena("transactions", "list", "--bootstrap-server", cluster.bootstrap).stdout.split()
    equal([name in listed for name in ("billing", "sink-0-0", f"sink-0-{checkpoint}")], [True, False, True], "the remaining ids")
    wait_for_health(cluster)


def recent_ids(cluster: Deployment) -> None:
    """A job fills the limit with ids that are too young to expire. Only it is refused, until the limit is raised."""
    cluster.start(f"{IDS}=100")
    cluster.create("output", 1)
    transact(cluster, "billing")
    refused = first_refused(initializer(cluster))
    transact(cluster, "shipping")
    follow_advice(cluster, IDS, "sink-*")
    restart(cluster)
    true(all(map(initializer(cluster), range(refused, refused + 100))), "an id was refused under the raised limit")


def short_lived_producers(cluster: Deployment) -> None:
    """Thousands of producers write once to 20 partitions. A new producer of another topic does not wait, even on their connection."""
    cluster.start(f"milena.memory.bytes={cluster.size(64, 256) * MIB}")
    for topic in ("wide", "other"):
        cluster.create(topic, 20, leader=cluster.controller)
    connection = wire.Connection(cluster.controller.bootstrap)
    ids = range(10**6, 10**6 + cluster.size(2500, 10_000))
    codes = [code for producer_id in ids for code in write_everywhere(connection, producer_id, 0, count=20)]
    equal(set(codes), {0, NOT_ENOUGH_REPLICAS}, "the error codes of the short-lived producers")
    equal(set(write_everywhere(connection, ids.stop, 0, "other", 20)), {0}, "the error codes in another topic")
    producer = Producer(cluster.client_config({"enable.idempotence": True}))
    producer.produce("other", "x")
    equal(producer.flush(30), 0, "the number of undelivered records")
    equal(len(list(read_to_end(cluster, "other", 20))), 21, "the number of records in the other topic")
    equal(set(write_everywhere(connection, ids[0], 0, count=20)), {0}, "the error codes of a retry")
    cluster.check_records("wide", codes.count(0))
    follow_advice(cluster, "milena.producer.state.bytes.max", "topic wide")
    connection = wire.Connection(cluster.controller.bootstrap)
    equal(set(write_everywhere(connection, ids[-1], 0, count=20)), {0}, "the error codes under the raised limit")


def short_lived_groups(cluster: Deployment) -> None:
    """Console consumers fill the limit of groups, and then their memory. Other applications can still create groups."""
    cluster.start("milena.groups.max=100", "milena.group.state.bytes.max=1000000")
    cluster.create("input", 1)
    coordinator_of(cluster, "billing")
    connection = wire.Connection(cluster.bootstrap)

    def commit(group: str) -> bool:
        return frames.commit_error(connection, frames.offset_commit(group, "input", range(1), "")) == 0

    def consume(number: int) -> bool:
        return commit(f"console-consumer-{number}")
    cluster.wait("80 groups exist", lambda: all(map(consume, range(80))))
    wait_for_problem(cluster, NEARLY, "milena.groups.max", "console-consumer-*")
    for key, other in [("milena.groups.max", "billing"), ("milena.group.state.bytes.max", "shipping")]:
        refused = first_refused(consume)
        true(commit(other), f"another application was refused by {key}")
        follow_advice(cluster, key, "console-consumer-*")
        true(consume(refused), f"a group was refused after {key} was raised")
        set_limit(cluster, "milena.groups.max=10000")
    equal(cluster.series(cluster.controller, "milena_memory_pool_limit_bytes")['{pool="groups"}'], 2_000_000, "the exported limit")


def leaked_metadata(cluster: Deployment) -> None:
    """Tests leave topics and ACLs behind. Both limits can be raised while they are reached."""
    cluster.start("milena.broker.partitions.max=45", "milena.settings.bytes.max=50000", *installs.OPEN_AUTHORIZER)
    connection = wire.Connection(cluster.controller.bootstrap)

    def create(name: str) -> bool:
        return cluster.admin.create_topics([NewTopic(name, 5, len(cluster.nodes))])[name].exception(60) is None

    def allow(number: int) -> bool:
        return frames.exchange(connection, frames.create_acl(f"secret-{number}")) == 0
    refused = first_refused(lambda number: create(f"test-{number}"))
    true(create("orders"), "the topic of another application was refused")
    follow_advice(cluster, "milena.broker.partitions.max", "test-*")
    true(create(f"test-{refused}"), "a topic was refused under the raised limit")
    refused = first_refused(allow)
    set_limit(cluster, "milena.settings.bytes.max=40000")
    follow_advice(cluster, "milena.settings.bytes.max", "ACLs")
    true(allow(refused), "an ACL was refused under the raised limit")


def leaked_connections(cluster: Deployment) -> None:
    """A client leaks share sessions, and then connections. Health names it until it closes them."""
    cluster.start("max.connections=30", "listener.name.plaintext.max.connections=30", "max.connections.per.ip=35",
                  "group.share.max.share.sessions=5", "group.share.max.size=5")
    connections = [wire.Connection(cluster.bootstrap) for _ in range(6)]
    for number, connection in enumerate(connections):
        frames.exchange(connection, frames.share_fetch(str(number), 0, range(1)))
    wait_for_problem(cluster, REACHED, "group.share.max.share.sessions", "group greedy")
    connections += [wire.Connection(cluster.bootstrap) for _ in range(30)]
    for key in (" max.connections refuses", "plaintext.max.connections refuses", "max.connections.per.ip is nearly"):
        wait_for_problem(cluster, REACHED, key, "address 127.0.0.1")
    for connection in connections:
        connection.socket.close()
    wait_for_health(cluster)


def leaked_schemas(cluster: Deployment) -> None:
    """Generated subjects fill the schema registry, until its limit is raised."""
    cluster.start("milena.registry.enable=true", "milena.registry.listener=127.0.0.1:0", "milena.registry.bytes.max=10000")

    def register(number: int) -> bool:
        schema = cluster.directory / f"test-{number}.avsc"
        schema.write_text(json.dumps({"type": "fixed", "name": "F", "size": number + 1, "doc": "x" * 1000}))
        result = harness.milena("schemas", "register", schema, "--bootstrap-server", cluster.bootstrap, status=None)
        true(result.returncode == 0 or "The registry is full" in result.text, f"the registration failed: {result.text}")
        return result.returncode == 0
    refused = first_refused(register)
    follow_advice(cluster, "milena.registry.bytes.max", "test-*")
    true(register(refused), "a schema was refused under the raised limit")
