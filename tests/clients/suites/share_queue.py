"""A work queue on three nodes, with the share consumers of Java, librdkafka and franz-go, while leaders are killed: backoff, scheduled
records, and dead letters that return."""
import collections
import pathlib
import random
import re
import time

import harness
from checks import applied, check, control, equal, finish, has, true
from confluent_kafka import AcknowledgeType, Producer
from confluent_kafka.admin import NewTopic
from operator_tools import milena, milena_json, milena_text
from programs import BROKERS, Program, create, read_all, wait_until
from share_support import CLIENT, CLIENTS, Worker, admin, configure, dead_letters, join, leader, poll

OUTAGE_SECONDS = 60
TAKES_LETTERS = {"errors.deadletterqueue.group.enable": "true"}
producer = Producer({**CLIENT, "enable.idempotence": True, "compression.type": "lz4", "linger.ms": 200})


def create_with(topic: str, config: dict[str, str]) -> None:
    applied(admin.create_topics([NewTopic(topic, 1, config=config)]))


def restart_leader(topic: str) -> None:
    node = leader(topic)
    control(f"kill {node}")
    time.sleep(6)
    control(f"start {node}")


def check_delays() -> None:
    create_with("tasks", {"milena.share.scheduled": "true"})
    create_with("dlq.tasks", TAKES_LETTERS)
    for client in CLIENTS:
        configure(client, {"milena.share.retry.backoff.ms": 5000, "errors.deadletterqueue.topic.name": "dlq.tasks"})
    outage = pathlib.Path("outage")
    outage.touch()
    workers = [Worker(client, client, "tasks") for client in CLIENTS]
    begun, chance = time.time(), random.Random(1)
    for _ in range(100):
        producer.produce("tasks", "timed", timestamp=int((begun + chance.uniform(0, 80)) * 1000))
        producer.produce("tasks", "query")
    equal(producer.flush(30), 0, "the number of unsent records")
    milena_text("produce", "tasks", "--delay", "70s", "--bootstrap-server", BROKERS, stdin="timed\n")
    with check("the commands show the waiting records, and do not count them as lag"):
        def lag() -> dict:
            return milena_json(BROKERS, "share-groups", "describe", "java")[0]["lag"] or {}
        workers[0].wait_for("a delivery", workers[0].events)
        wait_until(lambda: f"all queries are in backoff: {lag()}", lambda: lag().get("waiting", {}).get("inBackoff") == 100 and lag()["records"] == 0)
        true(lag()["waiting"]["scheduled"] > 0 and lag()["waiting"]["nextDue"] > begun * 1000, lag())
        has(milena(BROKERS, "why", "group", "java").text, "in backoff and", "the next is due at")
    restart_leader("tasks")
    restart_leader("__share_group_state")
    restart_leader("tasks")
    time.sleep(max(0, begun + OUTAGE_SECONDS - time.time()))
    outage.unlink()
    for worker in workers:
        with check(f"{worker.client}: after an outage of a minute, every record is accepted, and none was early"):
            wait_until(lambda: f"{worker.name} accepts all records", lambda: len({event.offset for event in worker.events() if event.kind == "accept"}) == 201,
                       seconds=150)
            true(max(event.count for event in worker.events()) > 2, "no record was retried twice")
            lateness = [int(milliseconds) for milliseconds in re.findall(r"^late (-?\d+)$", worker.output(), re.MULTILINE)]
            true(len(lateness) > 100 and min(lateness) >= 0, f"the records came after {sorted(lateness)[:5]} ms")
        worker.kill()
    with check("the outage has left no dead letter"):
        equal(milena(BROKERS, "consume", "dlq.tasks", "--count").stdout, "0\n")


def check_refusals() -> None:
    def refusal(*arguments: str) -> str:
        return milena_text(*arguments, "--bootstrap-server", BROKERS, status=1, stdin="x\n")

    has(refusal("produce", "tasks", "--delay", "2h"), "up to 1 h", "message.timestamp.after.max.ms")
    has(refusal("produce", "dlq.tasks", "--delay", "1s"), "milena.share.scheduled=true")
    has(refusal("configs", "--topic", "tasks", "--add-config", "cleanup.policy=compact"), "compaction would remove")
    has(refusal("topics", "create", "stamped", "--config", "milena.share.scheduled=true", "--config", "message.timestamp.type=LogAppendTime"), "CreateTime")
    has(refusal("features", "downgrade", "--feature", "milena.metadata.version=6"), "backoff")


def check_unusable_topic() -> None:
    def problems() -> list[dict]:
        return [problem for problem in milena_json(BROKERS, "cluster", "health", status=None)["problems"] if problem["kind"] == "dead-letters"]

    has(milena(BROKERS, "configs", "--group", "typo", "--add-config", "errors.deadletterqueue.topic.name=dlq.tsaks").stderr, "will be dropped")
    wait_until("the health check reports the topic", problems)
    [problem] = problems()
    milena(BROKERS, *re.search(r"`milena (.*?)`", problem["advice"])[1].split())
    wait_until("the advice has resolved the problem", lambda: not problems())


def check_redrive() -> None:
    count = 600
    create("parcels", 3)
    create_with("dlq.parcels", TAKES_LETTERS)
    configure("parcels", {"errors.deadletterqueue.topic.name": "dlq.parcels", "errors.deadletterqueue.copy.record.enable": "true"})
    for number in range(count):
        producer.produce("parcels", str(number), key="k", partition=number % 3, headers=[("trace", b"t"), ("__dlq.errors.topic", b"other")])
    equal(producer.flush(30), 0, "the number of unsent records")
    with join("parcels", "parcels") as consumer:
        rejected = 0
        while rejected < count:
            for message in poll(consumer):
                consumer.acknowledge(message, AcknowledgeType.REJECT)
                rejected += 1
    with check("a dead letter has the original headers, and then its own"):
        headers = dead_letters("dlq.parcels", count)[0].headers()
        equal((headers[:2], len(headers)), ([("trace", b"t"), ("__dlq.errors.topic", b"parcels")], 7), "the headers")
    with check("each letter returns to its partition once, although the command and a leader are killed"):
        command = [str(harness.milena_binary()), "redrive", "dlq.parcels", "--execute", "--rate", "50", "--bootstrap-server", BROKERS]
        chance = random.Random(2)
        for turn in range(8):
            program = Program("redrive", command)
            program.start()
            time.sleep(chance.uniform(0.2, 1))
            if turn == 4:
                restart_leader("parcels")
            program.kill()
        true(milena_json(BROKERS, "redrive", "dlq.parcels", "--execute")["sentBefore"] > 0, "the killed commands have sent nothing")
        equal(milena_json(BROKERS, "redrive", "dlq.parcels", "--execute")["letters"], {}, "the letters of another run")
        for (_, partition), records in read_all(["parcels"], 3, 2 * count).items():
            equal(collections.Counter(int(value) for _, value in records), dict.fromkeys(range(partition, count, 3), 2), f"partition {partition}")


check_delays()
with check("a delay that the topic would not keep is refused with the reason"):
    check_refusals()
with check("a misspelt dead-letter topic causes a warning and a problem, whose advice resolves it"):
    check_unusable_topic()
check_redrive()
finish()
