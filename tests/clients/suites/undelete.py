"""Deleted topics return with their records and offsets, while Java, librdkafka and franz-go clients keep running."""
import contextlib
import itertools
import json
import os
import pathlib
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition

import harness
from checks import check, equal, finish, has, true
from harness import DIRECT, free_port, list_files, start, wait_until
from programs import JAVA
from runbook import Site

SINGLE = ["broker,controller"]
ALONE = {"default.replication.factor": "1", "min.insync.replicas": "1"}
QUICK = {"log.retention.check.interval.ms": "200", "log.initial.task.delay.ms": "0", "log.cleaner.backoff.ms": "200",
         "group.initial.rebalance.delay.ms": "0", "group.min.session.timeout.ms": "1000", "num.partitions": "2"}
PARTITIONS = 2
POLL_RECORDS_MAX = 100
CLIENTS = {
    "java": [*JAVA, "-cp", os.environ["SUITE_CLASSES"], "Copier"],
    "librdkafka": [sys.executable, str(pathlib.Path(__file__).with_name("copier.py"))],
    "franz-go": [os.environ["GO_SUITE"], "copy"],
}
# Each client writes one of these topics in transactions, and reads it in the group `copy-CLIENT`.
TOPICS = [f"orders-{client}" for client in CLIENTS]
RECREATING = ["java", "librdkafka"]
ISOLATIONS = ["read_committed", "read_uncommitted"]

# Partition, offset, timestamp, key and value.
Record = tuple[int, int, int, bytes, bytes]


@contextlib.contextmanager
def cluster(name: str, roles: list[str], settings: dict[str, str], logins: bool = False) -> Iterator[Site]:
    store = {"remote.log.storage.system.enable": "true", "milena.tier.directory": str(pathlib.Path(f"{name}-store").absolute()),
             "remote.log.manager.task.interval.ms": "500", "milena.tier.delete.delay.ms": "0"}
    site = Site(name, roles, {**QUICK, **store, **settings}, logins)
    try:
        yield site
    finally:
        site.end()


def brokers(site: Site) -> str:
    return ",".join(node.bootstrap for node in site.brokers)


def read(site: Site, topic: str, isolation: str = "read_committed") -> list[Record]:
    consumer = Consumer({"bootstrap.servers": brokers(site), "group.id": "unused", "enable.auto.commit": False, "log_level": 0,
                         "isolation.level": isolation, "enable.partition.eof": True})
    consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
    records: list[Record] = []
    # A partition that keeps growing reports no end.
    unfinished = {partition: consumer.get_watermark_offsets(TopicPartition(topic, partition), 60)[1] for partition in range(PARTITIONS)}

    def has_read_all() -> bool:
        for message in consumer.consume(1000, 0.1):
            partition, error = message.partition(), message.error()
            if not error:
                records.append((partition, message.offset(), message.timestamp()[1], message.key(), message.value()))
            if error.code() == KafkaError._PARTITION_EOF if error else message.offset() >= unfinished.get(partition, 0):
                unfinished.pop(partition, None)
        return not unfinished
    wait_until(f"{topic} is read", has_read_all, every=0)
    consumer.close()
    return sorted(records)


def offsets(site: Site, topic: str, position: str) -> list[int]:
    return [int(line.split(":")[2]) for line in site.shell(f"milena offsets --topic {topic} --time {position}").splitlines()]


def committed(site: Site, group: str, topic: str) -> list[int]:
    consumer = Consumer({"bootstrap.servers": brokers(site), "group.id": group, "log_level": 0})
    found = consumer.committed([TopicPartition(topic, partition) for partition in range(PARTITIONS)], 60)
    consumer.close()
    return [partition.offset for partition in found]


class Pipeline:
    """Numbers flow from `input` through each client's `orders-CLIENT` to its `copy-CLIENT`."""

    def __init__(self, site: Site) -> None:
        self.site = site
        self.count = 0
        self.producer = Producer({"bootstrap.servers": brokers(site), "enable.idempotence": True, "log_level": 0})
        site.shell(f"milena topics create input {' '.join(f'copy-{client}' for client in CLIENTS)}")
        site.shell(f"milena topics create {' '.join(TOPICS)} -c cleanup.policy=compact -c segment.ms=300 -c min.cleanable.dirty.ratio=0.01")
        self.programs: list[harness.Process] = []

    def run(self, source: str, target: str) -> None:
        for client, command in CLIENTS.items():
            name = f"{self.site.nodes[0].data_dir.name}-{target}-{client}"
            program = harness.Process(name, pathlib.Path(f"{name}.log"))
            program.launch([*command, source.format(client), f"{target}-{client}"], env={**os.environ, "BROKERS": brokers(self.site)})
            self.programs.append(program)

    def write(self, count: int) -> None:
        for _ in range(count):
            self.producer.produce("input", b"%d" % self.count, b"key %d" % (self.count % 6), self.count % PARTITIONS)
            self.count += 1
        equal(self.producer.flush(60), 0, "the number of unwritten records")

    def copied(self, topic: str) -> list[int]:
        return [int(value) for *_, value in read(self.site, topic)]

    def drain(self, prefix: str, clients: Iterable[str] = CLIENTS) -> None:
        newest = set(range(self.count - PARTITIONS, self.count))
        for client in clients:
            wait_until(f"{prefix}-{client} has the newest records", lambda topic=f"{prefix}-{client}": newest <= set(self.copied(topic)))

    def write_until(self, what: str, is_reached: Callable[[str], bool]) -> None:
        def step() -> bool:
            self.write(12)
            return all(is_reached(topic) for topic in TOPICS)
        wait_until(what, step)

    def make_history(self) -> None:
        """Leave each topic with gaps from compaction, segments that only the store has, and a start inside a segment."""
        site = self.site
        self.run("input", "orders")
        self.write_until("the topics are compacted", lambda topic: 0 < len(values := self.copied(topic)) <= max(values))
        tiering = "-c cleanup.policy=delete -c remote.storage.enable=true -c local.retention.ms=500"
        site.shell(f"milena topics alter {' '.join(TOPICS)} {tiering}")
        self.run("orders-{}", "copy")
        self.write_until("the oldest records are only in the store",
                         lambda topic: offsets(site, topic, "earliest-local")[0] > read(site, topic)[3][1])
        self.drain("copy")
        for topic in TOPICS:
            site.shell(f"milena delete-records --topic {topic} --partition 0 --offset {read(site, topic)[1][1]}")

    @contextlib.contextmanager
    def flowing(self) -> Iterator[None]:
        ending = threading.Event()

        def flow() -> None:
            while not ending.wait(0.01):
                self.write(PARTITIONS)
        thread = threading.Thread(target=flow)
        thread.start()
        try:
            yield
        finally:
            ending.set()
            thread.join()

    def end(self) -> None:
        for program in self.programs:
            program.kill()


@contextlib.contextmanager
def pipeline(name: str, settings: dict[str, str]) -> Iterator[Pipeline]:
    with cluster(name, SINGLE * 3, settings) as site:
        clients = Pipeline(site)
        try:
            clients.make_history()
            yield clients
        finally:
            clients.end()


def state(site: Site, topic: str, group: str) -> dict[str, object]:
    settings = site.shell(f"milena configs --describe --topic {topic}").splitlines()[1:]
    return {"settings": settings, "starts": offsets(site, topic, "earliest"), "ends": offsets(site, topic, "latest"),
            "committed": committed(site, group, topic), **{isolation: read(site, topic, isolation) for isolation in ISOLATIONS}}


def assert_one_repeated_poll(client: str, copied: list[int], newest: int) -> None:
    """The transaction that is open at the deletion loses its offsets, so only its records may be copied twice."""
    for partition in range(PARTITIONS):
        values = [value for value in copied if value % PARTITIONS == partition]
        steps = [(before, after) for before, after in itertools.pairwise(values) if after <= before]
        true(len(steps) <= 1 and all(before < newest and before - after < PARTITIONS * POLL_RECORDS_MAX for before, after in steps),
             f"{client} has gone back in partition {partition}: {steps}")


def deleted(site: Site) -> list[dict[str, object]]:
    return json.loads(site.shell("milena topics list --deleted --output json"))


with check("topics that producers have recreated return under other names"), pipeline("renamed", {}) as clients:
    site = clients.site
    before = {client: state(site, f"orders-{client}", f"copy-{client}") for client in CLIENTS}
    has(site.shell("milena topics delete 'orders-.*'"), *(f"milena topics undelete {topic}" for topic in TOPICS))
    # franz-go creates no topics, and refuses to use a recreated one.
    site.shell("echo -1 | milena produce orders-franz-go")
    clients.write(PARTITIONS)
    for client in RECREATING:
        site.wait_for("milena topics list", f"orders-{client}")
    with clients.flowing():
        for client in CLIENTS:
            has(site.shell(f"milena topics undelete orders-{client}", status=1), "never merged", "--as")
            has(site.shell(f"milena topics undelete orders-{client} --as old-{client}"), f"Restored topic orders-{client} as old-{client}.")
    clients.drain("orders", RECREATING)
    for client in CLIENTS:
        for part, found in state(site, f"old-{client}", f"copy-{client}").items():
            equal(found, before[client][part], f"{part} of old-{client}")
    equal(deleted(site), [], "the list of deleted topics")
    site.wait_until_healthy()
    clients.end()
    # New clients can write to the restored topics.
    clients.write(PARTITIONS)
    clients.run("input", "old")
    clients.drain("old")

with check("topics in use return under their own names, with one broker down throughout"), \
        pipeline("same", {"auto.create.topics.enable": "false"}) as clients:
    site = clients.site
    site.nodes[2].kill()
    with clients.flowing():
        site.wait_for("milena topics describe --under-replicated-partitions", TOPICS[-1])
        before = {topic: read(site, topic) for topic in TOPICS}
        starts = {topic: offsets(site, topic, "earliest") for topic in TOPICS}
        site.shell("milena topics delete 'orders-.*'")
        newest = clients.count
        equal([topic["intactCopies"] for topic in deleted(site)], [2] * 3, "the number of intact copies")
        # The clients notice the deletion meanwhile.
        time.sleep(5)
        site.shell("milena topics undelete 'orders-.*'")
    clients.write(PARTITIONS)
    clients.drain("copy")
    start(site.nodes[2])
    site.wait_until_healthy()
    site.nodes[0].kill()
    site.wait_for("milena topics describe --under-replicated-partitions", TOPICS[-1])
    for client, topic in zip(CLIENTS, TOPICS, strict=True):
        after = read(site, topic)
        equal(set(before[topic]) - set(after), set(), f"the missing records of {topic}")
        equal(offsets(site, topic, "earliest"), starts[topic], f"the start of {topic}")
        copied = clients.copied(f"copy-{client}")
        assert_one_repeated_poll(client, copied, newest)
        equal({int(value) for *_, value in after} - set(copied), set(), f"the records that {client} has skipped")

with cluster("single", SINGLE, ALONE) as site:
    node = site.nodes[0]

    with check("an open transaction is reported and aborted, and a share group continues"):
        site.create_orders("--partitions 2")
        site.produce(5)
        site.shell("milena configs --alter --group workers --add-config share.auto.offset.reset=earliest")
        site.shell("milena share-consume --topic orders --group workers --max-messages 3")
        producer = Producer({"bootstrap.servers": node.bootstrap, "transactional.id": "open", "log_level": 0})
        producer.init_transactions(60)
        producer.begin_transaction()
        producer.produce("orders", b"open", partition=0)
        producer.flush(60)
        site.shell("milena topics delete orders")
        has(site.shell("milena topics undelete orders"), "are aborted", "from offset 5 of partition 0")
        site.produce(1)
        equal([value.decode() for *_, value in read(site, "orders")], site.values, "the committed records")
        equal(site.shell("milena share-consume --topic orders --group workers --max-messages 2").split()[:2], site.values[3:5])

    with check("records that retention would delete need a new setting"):
        site.shell("milena topics create brief -c retention.ms=3000 && echo old | milena produce brief && milena topics delete brief")
        site.wait_for("milena topics undelete brief --dry-run", "all records are older than retention.ms=3000")
        has(site.shell("milena topics undelete brief", status=1), "--force")
        site.shell("milena topics undelete brief -c retention.ms=1d")
        equal(len(read(site, "brief")), 1, "the number of records")

    with check("the manual's steps return the old name to the old topic"):
        site.shell("milena topics delete orders && echo interim | milena produce orders && milena topics delete orders")
        has(site.shell("milena topics undelete orders", status=1), "--topic-id")
        new, old = (topic["topicId"] for topic in deleted(site))
        site.shell(f"milena topics undelete --topic-id {old} && milena topics undelete --topic-id {new} --as orders-interim")
        equal([[value.decode() for *_, value in read(site, topic)] for topic in ("orders", "orders-interim")], [site.values, ["interim"]])

    with check("a purge erases the records on the disk and in the store"):
        def places() -> set[str]:
            files = [*list_files(node.data_dir, "*/*.log"), *list_files("single-store", "**/*")]
            return {"store" if "single-store" in path.parts else "disk" for path in files
                    if path.is_file() and b"personal data" in path.read_bytes()}
        site.shell("milena topics create people -p 1 -c remote.storage.enable=true -c segment.ms=1")
        site.shell("for _ in 1 2; do echo personal data | milena produce people; done")
        harness.wait_for_value("the places with the records", places, {"disk", "store"})
        site.shell("milena topics delete people")
        equal(places(), {"disk", "store"})
        has(site.shell("milena topics purge people"), "Purged topic people")
        wait_until("the records are erased", lambda: not places())
        has(site.shell("milena topics undelete people", status=1), "no deleted topic matches")

    with check("a retention of 0 makes a deletion final, and the limit purges the oldest topics"):
        site.shell("milena topics create final -c milena.deleted.retention.ms=0 && milena topics create a b c")
        site.shell("milena configs --alter --broker-defaults --add-config milena.deleted.partitions.max=5")
        site.shell("for topic in final a b c; do milena topics delete $topic; done")
        equal([topic["topic"] for topic in deleted(site)], ["c", "b"], "the list of deleted topics")

API = f"127.0.0.1:{free_port()}"
with cluster("neighbours", SINGLE, {**ALONE, "num.partitions": "1", "milena.http.api.enable": "true",
                                    "milena.http.api.listener": API}) as site:
    def post(value: str) -> None:
        DIRECT.open(f"http://{API}/topics/hooks/raw", value.encode(), timeout=60).close()

    site.wait_for("milena cluster health", "healthy")
    post("old")
    site.shell("milena topics create other")
    worker = harness.Process("the tables", pathlib.Path("tables.log"))
    worker.launch([harness.milena_binary(), "tables", "sync", "hooks", "other", "--warehouse", "lake", "--commit-interval", "100ms",
                   "--bootstrap-server", brokers(site)])
    wait_until("the table has the record", lambda: "hooks: committed 1 row" in worker.output())

    with check("the first HTTP write after the manual's steps succeeds"):
        site.shell("milena topics delete hooks")
        for value in ("first interim", "second interim"):
            post(value)
        wait_until("the table stops", lambda: "add --skip-gaps" in worker.output())
        site.shell("milena topics delete hooks")
        new, old = (topic["topicId"] for topic in deleted(site))
        site.shell(f"milena topics undelete --topic-id {old} && milena topics undelete --topic-id {new} --as interim")
        post("new")
        equal(site.shell("milena consume hooks --until-end").split()[:2], ["old", "new"])

    with check("a table that the interim topic has stopped continues with the original"):
        wait_until("the table has the next record", lambda: worker.output().count("hooks: committed 1 row") == 2)
        worker.kill()

with check("a decommission warns of the last copy of a deleted topic"), cluster("leaving", SINGLE + ["broker"], ALONE) as site:
    staying, leaving = (node.number for node in site.nodes)
    site.shell(f"milena topics create lone --replica-assignment {leaving}")
    site.shell(f"milena topics create shared --replica-assignment {staying}:{leaving}")
    site.shell("for topic in lone shared; do echo record | milena produce $topic && milena topics delete $topic; done")
    plan = site.shell(f"milena brokers decommission --id {leaving}")
    has(plan, "intact copy of the deleted topic lone")
    true("shared" not in plan, f"the plan names a topic that has another copy: {plan}")

with check("a restoration exposes no records, and each step is audited"), \
        cluster("logins", SINGLE, {**ALONE, "milena.audit.file": str(pathlib.Path("audit.log").absolute())}, logins=True) as site:
    site.shell("milena topics create salaries")
    site.shell("milena acls --add --allow-principal User:eve --operation Read --topic public- --resource-pattern-type prefixed")
    site.shell("milena topics delete salaries")
    has(site.shell("milena topics undelete salaries --as public-salaries", status=1), "would expose its records", "User:eve")
    has(site.shell("milena topics undelete salaries --as public-salaries --dry-run", status=1), "would expose its records")
    has(site.shell("milena topics undelete salaries --dry-run"), "Would restore")
    site.shell("milena topics undelete salaries -c password=hunter2", status=1)
    site.shell("milena topics undelete salaries && milena topics delete salaries && milena topics purge salaries")

    def audited() -> list[tuple[str, str]]:
        events = [json.loads(line) for line in pathlib.Path("audit.log").read_text().splitlines()]
        return [(next(iter(event.get("details") or [event["request"]])), event["outcome"]) for event in events
                if event.get("resource") == "Topic:salaries" and not event.get("validateOnly") and event["request"] != "CreateTopics"]
    steps = [("DeleteTopics", "success"), ("UndeleteTopic", "failure"), ("UndeleteTopic", "failure"), ("UndeleteTopic", "success"),
             ("DeleteTopics", "success"), ("PurgeTopic", "success")]
    harness.wait_for_value("the audited steps", audited, steps, seconds=20)
    true("hunter2" not in pathlib.Path("audit.log").read_text(), "the audit log has a secret")

finish()
