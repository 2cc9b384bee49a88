"""The health check names the troubles that leave every broker running, and raises no false alarms. Each check has nodes of its own."""
import contextlib
import json
import pathlib
import re
import struct
import time
from collections.abc import Iterator
from typing import Any

import wire
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

import harness
from certificates import DAY, NEW_KEY, create_authority, issue
from checks import check, equal, finish, has, true
from harness import CONSOLE, MONITORING, Node, http, stores, wait_until
from issuer import Issuer
from operator_tools import HEALTH, WAIT, milena, milena_json

QUICK_RETENTION = ["log.retention.check.interval.ms=200", "log.initial.task.delay.ms=0"]


@contextlib.contextmanager
def broker(name: str, *settings: str) -> Iterator[harness.Milena]:
    node = harness.Milena(pathlib.Path.cwd() / name, ["offsets.topic.num.partitions=1", "group.initial.rebalance.delay.ms=0", *settings])
    try:
        node.start()
        yield node
    finally:
        node.kill()


def wait_for_problem(node: harness.Broker, kind: str, subject: str | None = None) -> Any:
    def find() -> Any:
        problems = milena_json(node.bootstrap, *HEALTH, status=None)["problems"]
        return next((it for it in problems if it["kind"] == kind and subject in (None, it.get("subject"))), None)
    return wait_until(f"health reports {kind}", find, seconds=60, every=0.5)


def metrics(node: harness.Broker) -> str:
    return http(node.bootstrap, MONITORING, "/metrics")[1]


def create_topic(node: harness.Broker, name: str, *settings: str, partitions: int = 1) -> None:
    milena(node.bootstrap, "topics", "--create", "--topic", name, "--partitions", partitions, *(f"--config={it}" for it in settings))


def produce(node: harness.Broker, topic: str, count: int, partitions: int = 1) -> None:
    producer = Producer({"bootstrap.servers": node.bootstrap, "batch.num.messages": 1})
    for number in range(count):
        producer.produce(topic, f"amount={number:060}", key="key", partition=number % partitions)
    equal(producer.flush(60), 0, "the number of unacknowledged records")


def commit(node: harness.Broker, groups: list[str], offsets: list[TopicPartition]) -> None:
    admin = AdminClient({"bootstrap.servers": node.bootstrap})
    for group in groups:
        result = admin.alter_consumer_group_offsets([ConsumerGroupTopicPartitions(group, offsets)])[group].result(60)
        equal([it.error for it in result.topic_partitions if it.error], [], "the errors of a commit")


@contextlib.contextmanager
def cluster_with_tls(last_role: str, name: str = "tls") -> Iterator[list[Node]]:
    """Start three voters that use TLS between them, and plaintext for clients."""
    create_authority()
    nodes = [Node(f"{name}-{last_role[:6]}", number, role) for number, role in enumerate(["broker,controller"] * 2 + [last_role], 1)]
    for node in nodes:
        issue(node, 100 * DAY)
        listeners = f"PLAINTEXT://{node.bootstrap},INTERNAL://127.0.0.1:{harness.free_port()},CONTROLLER://{node.controller}"
        node.configure({
            "controller.quorum.voters": ",".join(f"{it.number}@{it.controller}" for it in nodes),
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,INTERNAL:SSL,CONTROLLER:SSL", "ssl.client.auth": "required",
            "ssl.keystore.location": f"node-{node.number}.pem", "ssl.truststore.location": "ca.pem",
            "milena.http.listener": f"127.0.0.1:{node.port + MONITORING}",
            **({"listeners": listeners, "inter.broker.listener.name": "INTERNAL"} if "broker" in node.roles else {})})
    try:
        harness.start(*nodes)
        yield nodes
    finally:
        for node in nodes:
            node.kill()


for role in ("broker,controller", "controller"):
    with check(f"{role}: a certificate warns before it expires, then blocks a stop, and is renewed while the node waits"), \
            cluster_with_tls(role) as (first, _, last):
        milena(first.bootstrap, *HEALTH, *WAIT)
        expiry = issue(last, 3_600)
        problem = wait_for_problem(first, "certificate-expiring", "CONTROLLER")
        equal((problem["node"], problem["severity"]), (3, "warning"))
        has(metrics(last), f'milena_certificate_expiry_timestamp_seconds{{listener="CONTROLLER"}} {expiry}')
        milena(first.bootstrap, *HEALTH, "--broker", 3, *WAIT)
        issue(last, 1)
        has(wait_for_problem(first, "certificate-invalid", "CONTROLLER")["message"], "CN=node-3", "expired at")
        has(milena(first.bootstrap, *HEALTH, "--broker", 3, status=1).stdout, "not safe to stop", "[restart-would-fail]")
        last.stop()
        last.spawn()
        wait_until("the waiting node names the cause", lambda: "critical [certificate-invalid]" in last.output())
        issue(last, 100 * DAY)
        last.wait_until_ready()
        milena(first.bootstrap, *HEALTH, *WAIT)

with check("a truststore with which a node could not return blocks its stop"), cluster_with_tls("broker,controller", "trust") as (first, _, _):
    truststore = pathlib.Path("ca.pem")
    intact = truststore.read_text()
    other = harness.run("openssl", "req", "-x509", *NEW_KEY, "-keyout", "other.key", "-subj", "/CN=other").stdout
    for content, cause in (("", "ssl.truststore.location=ca.pem"), (other, "no longer accepts")):
        milena(first.bootstrap, *HEALTH, *WAIT)
        truststore.write_text(content)
        has(wait_for_problem(first, "restart-would-fail")["message"], cause)
        truststore.write_text(intact)
    milena(first.bootstrap, *HEALTH, *WAIT)

with check("a topic that cannot be created automatically is reported"), broker("automatic", "default.replication.factor=3") as node:
    Producer({"bootstrap.servers": node.bootstrap}).list_topics("fresh", timeout=30)
    has(wait_for_problem(node, "topic-creation")["advice"], "default.replication.factor")
    milena(node.bootstrap, *HEALTH, *WAIT)

with check("revoked credentials and a hanging bucket are reported, with the reads, uploads and backups that fail"), contextlib.ExitStack() as stack:
    store = stores.Minio(pathlib.Path.cwd() / "minio")
    stack.callback(store.kill)
    store.start()
    node = stack.enter_context(broker("tiered", *store.create_bucket("tier"), *QUICK_RETENTION, "remote.log.manager.task.interval.ms=500",
                                      "milena.tier.backup.interval.ms=1000"))
    create_topic(node, "cold", "remote.storage.enable=true", "internal.segment.bytes=2000", "local.retention.ms=1")
    produce(node, "cold", 70)
    wait_until("the records are tiered", lambda: "cold:0:70" in milena(node.bootstrap, "offsets", "--topic", "cold", "--time", "earliest-local").stdout)
    store.stop()
    store.start(secret_key="another-secret")
    produce(node, "cold", 30)
    consumer = Consumer({"bootstrap.servers": node.bootstrap, "group.id": "reader", "enable.auto.commit": False})
    stack.callback(consumer.close)
    consumer.assign([TopicPartition("cold", 0, 0)])
    problem = wait_for_problem(node, "object-store", "reads")
    equal((problem["severity"], problem["partitions"]), ("critical", ["cold-0"]))
    has(problem["message"], "was denied")
    for kind, subject in [("object-store", "access"), ("uploads-stalled", None), ("backup-stalled", "metadata")]:
        wait_for_problem(node, kind, subject)
    wait_until("the metrics have it", lambda: 'milena_problem{kind="uploads-stalled"' in metrics(node))
    has(node.output(), "warning [uploads-stalled]")
    has(http(node.bootstrap, CONSOLE, "/")[1], "consumers cannot read tiered records", "tiered-storage.md#when-the-store-fails")
    equal(http(node.bootstrap, MONITORING, "/health/ready")[0], 200, "the status of the readiness probe")
    store.stop()
    store.start()
    offsets: list[int | None] = []

    def read_more() -> list[int | None]:
        offsets.extend(it.offset() for it in consumer.consume(100, 1) if not it.error())
        return offsets
    harness.wait_for_value("the offsets that were read", read_more, list(range(100)))
    milena(node.bootstrap, *HEALTH, *WAIT)
    wait_until("the log has the end", lambda: "cleared [uploads-stalled]" in node.output())
    node.stop()
    node.start()
    milena(node.bootstrap, *HEALTH, *WAIT)
    store.pause()
    consumer.assign([TopicPartition("cold", 0, 0)])
    has(wait_for_problem(node, "object-store", "reads")["message"], "hangs")
    has(wait_for_problem(node, "object-store", "access")["message"], "does not respond")
    store.resume()
    milena(node.bootstrap, *HEALTH, *WAIT)

with check("a coordinator that cannot load and a compaction that fails are reported"), \
        broker("damaged", "log.roll.ms=1", "log.cleaner.backoff.ms=3600000") as node:
    create_topic(node, "orders")
    for offset in range(3):
        commit(node, ["billing"], [TopicPartition("orders", 0, offset)])
    node.stop()
    segment = node.data_dir / "__consumer_offsets-0" / f"{0:020}.log"
    intact = segment.read_bytes()
    segment.write_bytes(intact.replace(b"billing", b"bilking"))
    node.overrides.append("log.cleaner.backoff.ms=200")
    node.start()
    for kind in ("coordinator-unavailable", "compaction-stopped", "log-damaged"):
        equal(wait_for_problem(node, kind)["partitions"], ["__consumer_offsets-0"], kind)
    has(milena(node.bootstrap, "why", "partition", "__consumer_offsets-0").stdout, "cannot load its state", "keeps growing")
    has(milena(node.bootstrap, "why", "group", "billing", status=None).stderr, "[coordinator-unavailable]")
    node.stop()
    segment.write_bytes(intact)
    node.start()
    milena(node.bootstrap, *HEALTH, *WAIT)

with check("a hanging transaction is reported until it is aborted"), \
        broker("hanging", *QUICK_RETENTION, "transaction.partition.verification.enable=false") as node:
    create_topic(node, "orders")
    record = b"\x00\x00\x00\x01" + wire.varint(7) + b"hanging\x00"
    batch = wire.batch_of(wire.varint(len(record)) + record, 1, int(time.time() - 3_600) * 1000, codec=0x10, producer=(987_654, 0, 0))
    connection = wire.Connection(node.bootstrap)
    data = wire.many([wire.text("orders") + wire.many([struct.pack(">ii", 0, len(batch)) + batch])])
    connection.send(wire.PRODUCE, 7, wire.text("unknown") + struct.pack(">hi", -1, 10_000) + data)
    equal(tuple(connection.produced()), (0, 0), "the error code and the offset")
    has(wait_for_problem(node, "transaction-hanging")["message"], "orders-0 at offset 0")
    milena(node.bootstrap, "transactions", "abort", "--topic", "orders", "--partition", 0, "--start-offset", 0)
    milena(node.bootstrap, *HEALTH, *WAIT)

with check("each of 300 groups on 100 partitions has its total lag, and the series stay limited"), \
        broker("lag", "milena.metrics.partitions.max=20000", "milena.lag.interval.ms=2000") as node:
    create_topic(node, "wide", partitions=100)
    produce(node, "wide", 300, partitions=100)
    commit(node, [f"group-{number}" for number in range(300)], [TopicPartition("wide", index, 1) for index in range(100)])
    harness.wait_for_value("the totals", lambda: re.findall(r"^burrow_kafka_consumer_lag_total\{.*} (\d+)", metrics(node), re.M), ["200"] * 300,
                           seconds=60, every=2)
    text = metrics(node)
    equal(text.count("\nkafka_consumergroup_lag{"), 20_000, "the number of series")
    equal(len(set(re.findall(r'^milena_group_retention_used_ratio\{consumer_group="(.*?)"', text, re.M))), 300, "the groups with a ratio")
    true('verdict="unknown"' not in text, "some lag is unknown")

with check("a group that has stopped is a note in the console, until retention threatens its records"), \
        broker("stopped", "milena.lag.interval.ms=300", "log.initial.task.delay.ms=3600000") as node:
    create_topic(node, "letters", partitions=2)
    produce(node, "letters", 2, partitions=2)
    commit(node, ["readers"], [TopicPartition("letters", 0, 0)])
    wait_until("the console has the note", lambda: "readers has no members" in http(node.bootstrap, CONSOLE, "/")[1], seconds=60)
    true("readers" not in http(node.bootstrap, CONSOLE, "/")[1].partition("Notes")[0], "the group is also a problem")
    milena(node.bootstrap, "configs", "--alter", "--topic", "letters", "--add-config", "retention.ms=1000")
    wait_until("the console warns", lambda: "retention is about to delete" in http(node.bootstrap, CONSOLE, "/")[1])

with check("an OAuth issuer whose keys are unavailable is reported until they return"):
    Issuer.new_key("first")
    keys = pathlib.Path("keys.json").absolute()
    content = json.dumps({"keys": list(Issuer.keys.values())})
    keys.write_text(content)
    node = harness.Milena("issuer", [
        "sasl.enabled.mechanisms=OAUTHBEARER", f"sasl.oauthbearer.jwks.endpoint.url=file:{keys}", "sasl.oauthbearer.expected.issuer=issuer",
        "sasl.oauthbearer.expected.audience=kafka", "sasl.oauthbearer.jwks.endpoint.refresh.ms=1000"])
    node.overrides.append(f"listeners=PLAINTEXT://{node.bootstrap},SASL_PLAINTEXT://127.0.0.1:{harness.free_port()}")
    node.start()
    milena(node.bootstrap, *HEALTH, *WAIT)
    keys.unlink()
    has(wait_for_problem(node, "token-keys")["message"], "keys.json")
    keys.write_text(content)
    milena(node.bootstrap, *HEALTH, *WAIT)
    node.stop()

with contextlib.ExitStack() as stack:
    controller, source, _ = members = harness.form("dedicated", ["controller", "broker", "broker"], {"default.replication.factor": "2"})
    for member in members:
        stack.callback(member.kill)

    with check("a sole dedicated controller does not advise a replication factor of 1"):
        true("set it to 1" not in controller.output(), "it does")

    with check("the size of a move follows its partition"):
        milena(source.bootstrap, "topics", "--create", "--topic", "growing", "--replica-assignment", 2)
        write = ["perf", "produce", "--topic", "growing", "--record-size", 1024, "--throughput", -1, "--num-records"]
        milena(source.bootstrap, *write, 3 * 1024)
        milena(source.bootstrap, "replicate", "--replication-factor", 2, "--topic", "growing", "--throttle", 10_000, "--execute", "--no-wait")
        milena(source.bootstrap, *write, 23 * 1024)
        wait_until("the size has grown", lambda: re.search(r"of 2[4-7]\S* MiB", milena(source.bootstrap, "balance", "status").stdout), seconds=60)

finish()
