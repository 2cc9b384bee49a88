"""`milena storage import` imports an Apache Kafka data directory, and clients resume where they left off."""
import hashlib
import json
import os
import pathlib
import re
import sys
import time

from confluent_kafka import AcknowledgeType, Consumer, KafkaError, Producer, ShareConsumer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic

import harness
from checks import SERVER, Skip, check, equal, finish, true
from installs import OPEN_AUTHORIZER

HERE = pathlib.Path(os.environ["DATA_DIR"]).parent
GROUP = {"group.id": "readers", "enable.auto.commit": False, "auto.offset.reset": "earliest", "session.timeout.ms": 6000}
# Share groups are generally available from Kafka 4.2 on.
HAS_SHARE_GROUPS = tuple(map(int, os.environ.get("KAFKA_VERSION", "4.4").split(".")[:2])) >= (4, 2)


def fill(bootstrap):
    """Create topics, plain and transactional records, a group with committed offsets, configs and a deleted topic."""
    admin = AdminClient({"bootstrap.servers": bootstrap})
    topics = [NewTopic("letters", 3, config={"retention.ms": "-1", "segment.bytes": "1048576"}),
              NewTopic("table", 1, config={"cleanup.policy": "compact"}), NewTopic("gone", 2)]
    for made in admin.create_topics(topics).values():
        made.result(30)
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": "writer", "compression.type": "zstd"})
    producer.init_transactions(30)
    for number in range(40):
        producer.begin_transaction()
        for partition in range(3):
            for record in range(20):
                producer.produce("letters", f"{number} {record} ".encode() + b"x" * 2000, partition=partition)
        producer.produce("table", f"{number}", key=f"{number % 7}")
        # An abort drops unsent records, and Kafka rejects EndTxn for a transaction that has not started on the broker.
        producer.flush(30)
        producer.commit_transaction() if number % 4 else producer.abort_transaction()
    consumer = Consumer({**GROUP, "bootstrap.servers": bootstrap})
    consumer.subscribe(["letters"])
    for _ in range(100):
        true(consumer.poll(30), "a record for the group")
    consumer.commit(asynchronous=False)
    consumer.close()
    admin.delete_records([TopicPartition("letters", 0, 100)])[TopicPartition("letters", 0)].result(30)
    admin.delete_topics(["gone"])["gone"].result(30)


def seen(bootstrap):
    """Return the state that clients can observe."""
    admin = AdminClient({"bootstrap.servers": bootstrap})
    config = admin.describe_configs([ConfigResource("topic", "letters")])
    config = next(iter(config.values())).result(30)
    reader = Consumer({**GROUP, "bootstrap.servers": bootstrap, "isolation.level": "read_committed",
                       "enable.partition.eof": True})
    topics = {name: len(topic.partitions) for name, topic in reader.list_topics(timeout=30).topics.items()}
    places = [TopicPartition("letters", partition) for partition in range(3)] + [TopicPartition("table", 0)]
    records, watermarks = [], {}
    for place in places:
        low, high = watermarks[str(place)] = reader.get_watermark_offsets(place, timeout=30)
        reader.assign([TopicPartition(place.topic, place.partition, low)])
        while low < high:
            message = reader.poll(30)
            true(message, f"a record or the end of {place}")
            if message.error():
                equal(message.error().code(), KafkaError._PARTITION_EOF)
                break
            records.append((place.topic, place.partition, message.offset(), message.timestamp(), message.key(),
                            hashlib.md5(message.value()).digest()))
    committed = [(place.partition, place.offset) for place in reader.committed(places[:3], timeout=30)]
    reader.close()
    return {"topics": topics, "records": records, "watermarks": watermarks, "committed": committed,
            "retention.ms": config["retention.ms"].value, "segment.bytes": config["segment.bytes"].value}


def digest(directory):
    """Hash the content of every file except the lock file."""
    files = sorted(path for path in pathlib.Path(directory).rglob("*") if path.is_file() and path.name != ".lock")
    return {str(path.relative_to(directory)): hashlib.md5(path.read_bytes()).hexdigest() for path in files}


def administer(server, line):
    return harness.milena(*line.split(), "--bootstrap-server", server.bootstrap).stdout


def make_users(server):
    """Give Alice a password, quotas and an ACL. Create the same for Bob and delete them again."""
    for user in ("alice", "bob"):
        administer(server, f"configs --user {user} --add-config SCRAM-SHA-256=[password=secret]")
        administer(server, f"configs --user {user} --client-defaults --add-config producer_byte_rate=1234567")
        administer(server, f"acls --add --deny-principal User:{user} --operation Read --topic private --resource-pattern-type prefixed")
    administer(server, "configs --user bob --delete-config SCRAM-SHA-256")
    administer(server, "configs --user bob --client-defaults --delete-config producer_byte_rate")
    administer(server, "acls --remove --force --deny-principal User:bob --operation Read --topic private --resource-pattern-type prefixed")


def work(bootstrap: str, count: int, released: set[int]) -> dict[int, int]:
    """Receive `count` records of `jobs` in a share group and accept those that are not `released`. Return their delivery counts."""
    worker = ShareConsumer({"bootstrap.servers": bootstrap, "group.id": "workers", "share.acknowledgement.mode": "explicit"})
    worker.subscribe(["jobs"])
    deliveries: dict[int, int] = {}
    deadline = time.monotonic() + 120
    while len(deliveries) < count:
        true(time.monotonic() < deadline, f"only {deliveries} arrived")
        for message in worker.poll(1):
            deliveries[message.offset()] = message.delivery_count()
            worker.acknowledge(message, AcknowledgeType.RELEASE if message.offset() in released else AcknowledgeType.ACCEPT)
    worker.commit_sync(30.0)
    worker.close()
    return deliveries


def make_share_group(server: harness.Kafka) -> None:
    """Create a share group that has finished ten records, except those at offsets 3 and 7."""
    administer(server, "topics --create --topic jobs --partitions 1")
    administer(server, "configs --group workers --add-config share.auto.offset.reset=earliest")
    producer = Producer({"bootstrap.servers": server.bootstrap, "linger.ms": 1000})
    producer.list_topics("jobs", timeout=30)
    for number in range(10):
        producer.produce("jobs", f"{number}", partition=0)
    producer.flush(30)
    work(server.bootstrap, 10, released={3, 7})


def share_offsets(server: harness.Kafka | harness.Milena) -> list[dict[str, object]]:
    return list(json.loads(administer(server, "share-groups --describe --group workers --output json"))[0]["offsets"])


def users(server):
    lines = ["acls --list", "configs --describe --entity-type users", "configs --describe --entity-type users --entity-type clients"]
    return [administer(server, line) for line in lines]


def milena(*arguments, status=0):
    return harness.run(harness.milena_binary(), "storage", "import", *arguments, status=status, seconds=240, cwd=HERE).text


if SERVER != "milena":
    with check("a Kafka node is imported"):
        raise Skip("it applies to Milena only")
    finish()
    sys.exit()

kafka = harness.Kafka(HERE / "old-kafka", OPEN_AUTHORIZER)
kafka.start()
try:
    make_users(kafka)
    fill(kafka.bootstrap)
    if HAS_SHARE_GROUPS:
        make_share_group(kafka)
        share_offsets_before = share_offsets(kafka)
    before, users_before = seen(kafka.bootstrap), users(kafka)
    with check("importing a running Kafka node is rejected"):
        true("stop it first" in milena(kafka.data_dir, status=1), "the error does not give the reason")
finally:
    kafka.stop()
files = digest(kafka.data_dir)
moved_in = HERE / "moved-in"

with check("without --execute the import is a dry run"):
    told = milena(kafka.data_dir, "--to", moved_in)
    true("add --execute" in told and not moved_in.exists(), told)

with check("with --execute clients see the same data as before, and the group resumes"):
    true("--override log.dirs=" in milena(kafka.data_dir, "--to", moved_in, "--execute"), "the output does not show how to start the broker")
    new = harness.Milena(HERE / "new", ["node.id=1", *OPEN_AUTHORIZER])
    new.data_dir = moved_in
    new.start()
    try:
        after = seen(new.bootstrap)
        for what, value in before.items():
            equal(after[what], value, what)
        fill_again = Producer({"bootstrap.servers": new.bootstrap, "transactional.id": "writer"})
        fill_again.init_transactions(30)
        fill_again.begin_transaction()
        fill_again.produce("letters", b"new", partition=1)
        fill_again.commit_transaction()
        group = Consumer({**GROUP, "bootstrap.servers": new.bootstrap})
        group.subscribe(["letters"])
        true(group.poll(30), "the group did not resume")
        group.close()
    finally:
        new.stop()

with check("a share group receives only the records that it had not finished, and the features are enabled"):
    if not HAS_SHARE_GROUPS:
        raise Skip("this Kafka has no share groups")
    new.start()
    try:
        equal([partition["lag"] for partition in share_offsets_before], [2], "the lag in Kafka")
        equal(share_offsets(new), share_offsets_before)
        deliveries = work(new.bootstrap, 2, released=set())
        equal(sorted(deliveries), [3, 7])
        true(min(deliveries.values()) >= 2, f"the delivery counts were not kept: {deliveries}")
        # The leader has the imported state cached, and a reset must replace it.
        administer(new, "share-groups --reset-offsets --group workers --topic jobs --to-offset 6 --execute")
        equal(work(new.bootstrap, 4, released=set()), dict.fromkeys(range(6, 10), 1), "the deliveries after a reset")
        features = administer(new, "features describe")
        for feature, level in [("share.version", 2), ("streams.version", 1)]:
            true(re.search(f"{feature}.*FinalizedVersionLevel: {level}", features), features)
    finally:
        new.stop()

with check("users log in with their passwords, and have their ACLs and quotas"):
    with_login = f"127.0.0.1:{new.port + 1}"
    new.overrides += [f"listeners=PLAINTEXT://{new.bootstrap},SASL_PLAINTEXT://{with_login}", "sasl.enabled.mechanisms=SCRAM-SHA-256"]
    new.start()
    try:
        true(all("alice" in told and "bob" not in told for told in users_before), users_before)
        equal(users(new), users_before)
        alice = AdminClient({"bootstrap.servers": with_login, "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256",
                             "sasl.username": "alice", "sasl.password": "secret"})
        true("letters" in alice.list_topics(timeout=30).topics, "alice cannot see the topic")
        equal((moved_in / "quorum").stat().st_mode & 0o007, 0, "the permissions of other users on the credentials directory")
    finally:
        new.stop()

with check("Kafka's files are unchanged"):
    equal(digest(kafka.data_dir), files)

with check("a non-empty target directory is not overwritten"):
    true("is not empty" in milena(kafka.data_dir, "--to", moved_in, "--execute", status=1), "the error does not give the reason")

finish()
