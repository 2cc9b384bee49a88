"""Compares the lag in the metrics, Burrow's routes, the console and the commands with what librdkafka's consumers have not read.
It runs against one broker and against three."""
import functools
import html
import json
import os
import re
import time
from typing import Any

from confluent_kafka import Consumer, Message, Producer, ShareConsumer, TopicPartition

import harness
from checks import Skip, check, control, equal, finish, has, wait_for_metadata
from harness import CONSOLE, MONITORING, http
from operator_tools import milena, milena_json

ALL = os.environ["BROKERS"]
BROKERS = ALL.split(",")
PARTITIONS = 6
HOUR = 3600
SECONDS = int(os.environ.get("LAG_DEADLINE_SECONDS", 60))
producer = Producer({"bootstrap.servers": ALL, "log_level": 0})


wait_for_value = functools.partial(harness.wait_for_value, seconds=SECONDS)


def create(topic: str, partitions: int, *options: object) -> None:
    milena(ALL, "topics", "--create", "--topic", topic, "--partitions", partitions, *options)
    wait_for_metadata()


def write(topic: str, partitions: range, count: int, age: int = 0, writer: Producer = producer) -> None:
    """Write `count` records that are `age` seconds old to each partition."""
    errors = []
    for partition in partitions:
        for _ in range(count):
            writer.produce(topic, b"x" * 100, partition=partition, timestamp=int((time.time() - age) * 1000),
                           on_delivery=lambda error, _: errors.append(error))
    equal((writer.flush(SECONDS), set(errors)), (0, {None}), "the unsent records and the errors")


def consumer(group: str, protocol: str = "classic") -> Consumer:
    return Consumer({"bootstrap.servers": ALL, "group.id": group, "group.protocol": protocol, "enable.auto.commit": False,
                     "auto.offset.reset": "earliest", "isolation.level": "read_committed", "log_level": 0})


def read(member: Consumer, count: int) -> list[Message]:
    messages = member.consume(count, SECONDS)
    equal([message.error() for message in messages], [None] * count, "the errors of the records")
    return messages


def commit(group: str, topic: str, offsets: list[int]) -> None:
    member = consumer(group)
    member.commit(offsets=[TopicPartition(topic, index, offset) for index, offset in enumerate(offsets)], asynchronous=False)
    member.close()


def series(name: str, group: str) -> list[float]:
    lines = (line for broker in BROKERS for line in http(broker, MONITORING, "/metrics")[1].splitlines())
    return [float(line.split()[-1]) for line in lines if line.startswith(f"{name}{{") and f'group="{group}"' in line]


def burrow(group: str) -> tuple[Any, Any, Any]:
    """Return the status, the verdict and the total lag."""
    status = json.loads(http(BROKERS[0], MONITORING, f"/v3/kafka/local/consumer/{group}/status")[1]).get("status", {})
    return status.get("status"), status.get("verdict"), status.get("totallag")


def page(path: str) -> str:
    return " ".join(html.unescape(re.sub(r"<[^>]*>", " ", http(BROKERS[0], CONSOLE, path)[1])).split())


def shows(path: str, *parts: str) -> None:
    wait_for_value(f"the text that {path} lacks", lambda: [part for part in parts if part not in page(path)], [])


def hours(command: str, group: str) -> list[float]:
    """Return the age of the oldest unread record in whole hours, according to the metrics, the command and `why`."""
    rows = milena_json(ALL, command, "--describe", "--group", group, "--lag-seconds")[0]["offsets"]
    ages = [series("milena_group_lag_seconds", group), [row["lagSeconds"] for row in rows],
            [milena_json(ALL, "why", "group", group)["lag"]["seconds"]]]
    return [max((age for age in each if age is not None), default=-HOUR) // HOUR for each in ages]


for protocol in ("classic", "consumer"):
    with check(f"the lag of a {protocol} group includes partitions without a commit, and equals the unread records"):
        create(protocol, PARTITIONS)
        write(protocol, range(PARTITIONS), 40, age=5 * HOUR)
        write(protocol, range(PARTITIONS), 60, age=2 * HOUR)
        member = consumer(protocol, protocol)
        member.subscribe([protocol])
        unread = {(message.partition(), message.offset()) for message in read(member, 100 * PARTITIONS)}
        wait_for_value("the status without commits", lambda: burrow(protocol), ("WARN", "uncommitted", len(unread)))
        shows(f"/group?group={protocol}", "Lag at most 600", "No offset")
        has(milena(ALL, "groups", "--group", protocol).stderr, "up to 600 records may be unread")
        for partitions, offset, age in [(range(2), 100, 5), (range(2, PARTITIONS), 45, 2)]:
            member.commit(offsets=[TopicPartition(protocol, index, offset) for index in partitions], asynchronous=False)
            unread = {record for record in unread if record[0] not in partitions or record[1] >= offset}
            # Burrow and kafka_exporter see only the partitions with a commit.
            exported = sum(partition in partitions for partition, _ in unread)
            wait_for_value("the lag in the metrics", lambda: series("kafka_consumergroup_lag_sum", protocol), [exported])
            equal(sum(series("kafka_consumergroup_lag", protocol)), exported, "the sum of the partitions' lag")
            equal(burrow(protocol)[2], exported, "the lag in Burrow's route")
            equal(milena_json(ALL, "why", "group", protocol)["lag"]["records"], len(unread), "the lag in milena why")
            wait_for_value("the age of the oldest unread record", lambda: hours("groups", protocol), [age] * 3)
        equal(series("kafka_consumergroup_current_offset_sum", protocol), [380], "the sum of the offsets")
        equal(series("kafka_consumergroup_members", protocol), [1], "the members")
        shows(f"/group?group={protocol}", "Lag 220 records, the oldest 2 h")
        member.close()

with check("a group that assigns itself one partition has the others as an upper bound, except under the names of other tools"):
    create("manual", 3)
    write("manual", range(1), 10)
    write("manual", range(1, 3), 2500)
    member = consumer("picky")
    member.assign([TopicPartition("manual", 0, 0)])
    member.commit(read(member, 10)[-1], asynchronous=False)
    wait_for_value("the status", lambda: burrow("picky"), ("OK", "ok", 0))
    equal(series("kafka_consumergroup_lag", "picky"), [0], "the lag in the metrics")
    equal(series("milena_group_partitions", "picky"), [1, 2], "the partitions that are ok, and uncommitted")
    shows("/group?group=picky", "Lag at most 5,000", "No offset")
    has(milena(ALL, "why", "group", "picky").stdout, "lag: at most 5000 records", "no offset for manual-1, manual-2")
    member.close()

with check("a compacted topic that a group never commits to counts, unless it is a changelog"):
    topics = ["orders", "customers", "shop-totals-changelog"]
    for topic in topics:
        create(topic, 1, "--config", "cleanup.policy=compact")
        harness.milena("produce", topic, "--key", "k", "-b", ALL, stdin="v\n")
    member = consumer("shop")
    member.subscribe(topics)
    read(member, 3)
    member.commit(offsets=[TopicPartition("orders", 0, 1)], asynchronous=False)
    wait_for_value("the partitions that are ok, and uncommitted", lambda: series("milena_group_partitions", "shop"), [1, 1])
    member.close()

with check("one node counts the brokers"):
    equal(re.findall(r"^kafka_brokers (.*)", "".join(http(broker, MONITORING, "/metrics")[1] for broker in BROKERS), re.M), [str(len(BROKERS))])

with check("a record with a timestamp in the future has no age"):
    create("early", 1)
    write("early", range(1), 5, age=-HOUR // 2)
    commit("patient", "early", [1])
    wait_for_value("the lag", lambda: series("kafka_consumergroup_lag", "patient"), [4])
    equal(hours("groups", "patient"), [-1] * 3, "the ages, which are -1 if unknown")

with check("the lag of a share group equals its unfinished records"):
    create("jobs", 1)
    write("jobs", range(1), 30, age=5 * HOUR)
    milena(ALL, "share-groups", "--reset-offsets", "--group", "workers", "--topic", "jobs", "--to-earliest", "--execute")
    wait_for_value("the age of the oldest unfinished record", lambda: hours("share-groups", "workers"), [5] * 3)
    worker = ShareConsumer({"bootstrap.servers": ALL, "group.id": "workers", "log_level": 0})
    worker.subscribe(["jobs"])
    received: list[Message] = []
    wait_for_value("the number of delivered records", lambda: received.extend(worker.poll(0.5)) or len(received), 30)
    worker.commit_sync(SECONDS)
    worker.close()
    write("jobs", range(1), 7, age=2 * HOUR)
    wait_for_value("the lag", lambda: (series("kafka_consumergroup_lag", "workers"), hours("share-groups", "workers")), ([7], [2] * 3))
    shows("/group?group=workers", "Lag 7 unfinished records, the oldest 2 h")

with check("the lag of an idle share group includes added partitions"):
    milena(ALL, "topics", "--alter", "--topic", "jobs", "--partitions", 2)
    wait_for_metadata()
    # A new producer knows the added partition.
    write("jobs", range(1, 2), 20, writer=Producer({"bootstrap.servers": ALL, "log_level": 0}))
    wait_for_value("the lag", lambda: burrow("workers")[2], 27)
    shows("/group?group=workers", "Lag at most 27")
    has(milena(ALL, "why", "group", "workers").stdout, "lag: at most 27 records")

with check("an offset beyond the end of the log is neither lag 0 nor OK"):
    create("short", 1)
    write("short", range(1), 5)
    commit("ahead", "short", [99])
    wait_for_value("the status", lambda: burrow("ahead"), ("ERR", "beyond-end", None))
    equal(series("kafka_consumergroup_lag", "ahead") + series("burrow_kafka_consumer_lag_total", "ahead"), [], "the lag in the metrics")
    shows("/group?group=ahead", "Lag unknown", "Beyond the end")
    has(milena(ALL, "why", "group", "ahead").stdout, "lag: unknown", "beyond the end of short-0")

with check("a group that waits for an open transaction is blocked, and the transaction is named"):
    create("payments", 1)
    writer = Producer({"bootstrap.servers": ALL, "transactional.id": "checkout-7", "transaction.timeout.ms": 600_000, "log_level": 0})
    writer.init_transactions(SECONDS)
    for count, end in [(3, writer.commit_transaction), (2, writer.abort_transaction), (4, lambda _: None)]:
        writer.begin_transaction()
        write("payments", range(1), count, age=2 * HOUR, writer=writer)
        end(SECONDS)
    member = consumer("ledger")
    member.subscribe(["payments"])
    # This offset precedes two markers and an aborted transaction.
    member.commit(read(member, 3)[-1], asynchronous=False)
    wait_for_value("the status", lambda: burrow("ledger")[:2], ("WARN", "blocked"))
    named = "blocked by open transaction checkout-7 at offset 7 of payments-0"
    has(milena(ALL, "why", "group", "ledger").stdout, named, "milena why transaction checkout-7")
    shows("/group?group=ledger", named, "Verdict Blocked")
    shows("/", f"Consumers are {named}", "1 group waiting for it to end. ledger")
    writer.commit_transaction(SECONDS)
    member.commit(read(member, 4)[-1], asynchronous=False)
    wait_for_value("the status before the last marker", lambda: (burrow("ledger")[:2], hours("groups", "ledger")), (("OK", "ok"), [0] * 3))
    member.close()

with check("unread records that retention is about to delete, and then has deleted, are reported"):
    create("expiring", 1, "--config", f"retention.ms={10 * HOUR * 1000}")
    write("expiring", range(1), 50, age=9 * HOUR)
    commit("late", "expiring", [20])
    wait_for_value("the used share of the retention", lambda: series("milena_group_retention_used_ratio", "late"), [0.9])
    equal(series("milena_group_deleted_unread_records_total", "late"), [0], "the deleted records")
    shows("/", "Group late has unread records that retention is about to delete")
    milena(ALL, "configs", "--alter", "--topic", "expiring", "--add-config", f"retention.ms={HOUR * 1000}")
    wait_for_value("the deleted records", lambda: series("milena_group_deleted_unread_records_total", "late"), [30])
    equal(burrow("late")[:2], ("ERR", "deleted"), "the status")
    shows("/group?group=late", "lost 30 records", "Records lost")
    has(milena(ALL, "why", "group", "late").stdout, "30 unread records deleted from expiring-0")

with check("the age of an unread record is found in tiered storage"):
    if len(BROKERS) > 1:
        raise Skip("only the single broker has a tier")
    create("archive", 1, "--config", "remote.storage.enable=true", "--config", "local.retention.ms=1000")
    write("archive", range(1), 10, age=5 * HOUR)
    write("archive", range(1), 10, age=2 * HOUR)
    wait_for_value("the local start", lambda: milena(ALL, "offsets", "--topic", "archive", "--time", "earliest-local").stdout.strip(), "archive:0:20")
    commit("historian", "archive", [12])
    wait_for_value("the age of the oldest unread record", lambda: hours("groups", "historian"), [2] * 3)

with check("a partition without a leader makes the lag unknown"):
    if len(BROKERS) == 1:
        raise Skip("it needs a cluster")
    milena(ALL, "topics", "--create", "--topic", "fragile", "--replica-assignment", "1,3")
    write("fragile", range(2), 5)
    commit("partial", "fragile", [5, 1])
    wait_for_value("the lag", lambda: burrow("partial")[2], 4)
    control("stop 3")
    wait_for_value("the status", lambda: burrow("partial"), ("WARN", "unknown", None))
    shows("/group?group=partial", "Lag unknown", "Verdict Unknown")

finish()
