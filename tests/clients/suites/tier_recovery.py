"""Clusters with tiered topics recover from a disk backup, from a lost quorum, and from their object store alone."""
import collections
import contextlib
import os
import pathlib
import re
import shutil
from collections.abc import Iterator

from confluent_kafka import Consumer, Producer, TopicPartition

from checks import check, equal, finish, has
from harness import start, wait_until
from programs import JAVA, Program
from runbook import PARTITIONS, Site, lose_power, start_with_hold

COMBINED = ["broker,controller"] * 3
DEDICATED = ["broker"] * 3 + ["controller"] * 3
MAJORITY = "A majority of the voters have lost their disks"
TIERED = "--config remote.storage.enable=true --config segment.ms=1000 --config local.retention.ms=1000"
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"
WITH_SCRAM = {"sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256", "listener.name.controller.sasl.enabled.mechanisms": "PLAIN",
              "listener.name.plaintext.scram-sha-256.sasl.jaas.config": f'{SCRAM} username="root" password="secret";'}
SCRAM_ONLY = {"sasl.enabled.mechanisms": "SCRAM-SHA-256", "sasl.mechanism.inter.broker.protocol": "SCRAM-SHA-256"}
WORDS = [f"word{number}" for number in range(10)]


def tier_settings(name: str) -> dict[str, str]:
    return {"remote.log.storage.system.enable": "true", "milena.tier.directory": str(pathlib.Path(f"{name}-tier").absolute()),
            "remote.log.manager.task.interval.ms": "500", "log.retention.check.interval.ms": "500", "log.initial.task.delay.ms": "0",
            "milena.tier.backup.interval.ms": "1000", "milena.tier.snapshot.interval.ms": "1000", "milena.tier.delete.delay.ms": "0",
            "group.initial.rebalance.delay.ms": "0"}


@contextlib.contextmanager
def cluster(name: str, roles: list[str], settings: dict[str, str] | None = None) -> Iterator[Site]:
    site = Site(name, roles, {**tier_settings(name), **(settings or {})}, logins=True)
    try:
        site.create_orders(f"--partitions {PARTITIONS} {TIERED}")
        yield site
    finally:
        site.end()


def wait_until_tiered(site: Site, topic: str) -> None:
    offsets = f"milena offsets --topic {topic} --time"
    wait_until(f"{topic} is only in the store", lambda: site.shell(f"{offsets} earliest-local") == site.shell(f"{offsets} latest"))


def upload(site: Site) -> None:
    for partition in range(PARTITIONS):
        site.produce(20, partition)
    wait_until_tiered(site, "orders")


def continue_after_recovery(site: Site) -> None:
    site.wait_until_healthy()
    site.verify()
    has_compacted_topic = "table" in site.shell("milena topics --list").split()
    accepted = {"--lift": "--lift --accept-retention"} if has_compacted_topic else None
    has(site.type("Deletion is on hold", "--lift", values=accepted), "The hold is lifted")
    upload(site)
    site.verify()
    has(site.shell("milena storage verify --bucket server.properties"), "problems: 0")


with check("a restored backup of stopped nodes serves what was uploaded after it"), cluster("backup", COMBINED) as site:
    upload(site)
    for node in site.nodes:
        node.stop()
    for node in site.nodes:
        site.type("Backup", ".", node, values={"/var/lib/milena": node.data_dir})
    start(*site.nodes)
    site.wait_until_healthy()
    upload(site)
    lose_power(*site.nodes)
    for node in site.nodes:
        shutil.rmtree(node.data_dir)
        node.data_dir.mkdir()
        site.type("Restore", "node-1.tar", node, values={"/var/lib/milena": node.data_dir})
    start_with_hold(*site.nodes)
    continue_after_recovery(site)

with check("a quorum that is recovered from a node that missed uploads serves them"), cluster("majority", COMBINED) as site:
    one, two, three = site.nodes
    upload(site)
    three.stop()
    upload(site)
    lose_power(one, two)
    one.lose_disk()
    two.lose_disk()
    site.type(MAJORITY, "server.properties --execute", three, stdin="yes\n")
    start(three)
    start(one, two)
    site.type(MAJORITY, "--all-topic-partitions")
    continue_after_recovery(site)


class Application:
    """Kafka Streams counts words exactly once, as the SCRAM user `app`."""

    def __init__(self, site: Site) -> None:
        self.site, self.rounds, self.starts = site, 0, 0
        self.settings = {"bootstrap.servers": ",".join(node.bootstrap for node in site.brokers), "security.protocol": "SASL_PLAINTEXT",
                         "sasl.mechanism": "SCRAM-SHA-256"}
        self.login = {**self.settings, "sasl.username": "app", "sasl.password": "secret", "log_level": 0}
        site.shell("milena configs --alter --entity-type users --entity-name app --add-config 'SCRAM-SHA-256=[password=secret]'")
        site.shell("milena acls --add --allow-principal User:app --operation All --topic '*' --group '*' --transactional-id '*'")
        for topic in ("lines", "word-counts"):
            site.shell(f"milena topics --create --topic {topic} --partitions 2 {TIERED}")

    def count(self, rounds: int) -> None:
        """Run an instance without local state, until it has counted each word this many times more."""
        self.starts += 1
        name = f"{self.site.nodes[0].data_dir.name}-app-{self.starts}"
        settings = {**self.settings, "sasl.jaas.config": f'{SCRAM} username="app" password="secret";'}
        command = [*JAVA, "-cp", os.environ["STREAMS_CLASSES"], "WordCount", "lines", "word-counts", name]
        instance = Program(name, command + [f"{key}={value}" for key, value in settings.items()])
        instance.start()
        self.write("lines", " ".join(WORDS), rounds).commit_transaction(60)
        self.rounds += rounds
        try:
            equal(self.counts(), {word: list(range(1, self.rounds + 1)) for word in WORDS}, "the counts")
        finally:
            instance.kill()

    def write(self, topic: str, value: str, count: int) -> Producer:
        """Return a producer whose open transaction has these records."""
        producer = Producer({**self.login, "transactional.id": topic, "transaction.timeout.ms": 600_000})
        producer.init_transactions(60)
        producer.begin_transaction()
        for number in range(count):
            producer.produce(topic, value, key=str(number))
        equal(producer.flush(60), 0, "unsent records")
        return producer

    def counts(self) -> dict[str, list[int]]:
        consumer = Consumer({**self.login, "group.id": "reader", "isolation.level": "read_committed"})
        consumer.assign([TopicPartition("word-counts", partition, 0) for partition in range(2)])
        found = collections.defaultdict(list)

        def is_complete() -> bool:
            for message in consumer.consume(1000, 0.5):
                if message.error() is None:
                    found[message.key().decode()].append(int.from_bytes(message.value(), "big"))
            return sum(map(len, found.values())) >= self.rounds * len(WORDS)

        wait_until("all words are counted", is_complete, seconds=180)
        consumer.close()
        return found


def store(site: Site) -> pathlib.Path:
    return pathlib.Path(re.findall(r"milena.tier.directory=(.*)", site.nodes[0].config.read_text())[0])


def check_lost_snapshots(site: Site) -> None:
    """Hide the snapshots of a stopped cluster, and expect both commands to name what is missing."""
    verify = "milena storage verify --bucket server.properties"
    site.shell(verify)
    hidden = (store(site) / "snapshots").rename(store(site).parent / "hidden-snapshots")
    has(site.shell(verify, status=1), "the snapshot of table-0: it does not exist")
    has(site.shell("milena storage restore server.properties"), "restored without records: table (compacted, without a snapshot)")
    hidden.rename(store(site) / "snapshots")


def wait_for_backup(site: Site, topic: str) -> None:
    """Wait until the store has all of a compacted topic, and a backup of the group offsets that is newer."""
    def is_complete() -> bool:
        ends = site.shell(f"milena offsets --topic {topic} --time latest").split()
        rows = re.findall(rf"^({topic}) +(\d+) +\d+ +(\d+)", site.shell("milena storage restore server.properties"), re.MULTILINE)
        return [":".join(row) for row in rows] == ends

    wait_until(f"{topic} has a complete snapshot", is_complete)
    backups = store(site) / "backups/cluster"
    earlier = set(backups.iterdir())
    wait_until("three more backups are written", lambda: len(set(backups.iterdir()) - earlier) >= 3)


def restore(site: Site, is_dedicated: bool) -> None:
    """Follow the manual, with SCRAM as the only mechanism of clients and brokers."""
    first, controller = site.nodes[0], site.nodes[3 if is_dedicated else 0]
    for node in site.nodes:
        node.lose_disk()
        with open(node.config, "a") as config:
            config.writelines(f"{key}={value}\n" for key, value in SCRAM_ONLY.items())
    site.environment["MILENA_SASL_MECHANISM"] = "SCRAM-SHA-256"
    command = "milena storage restore server.properties --execute"
    command += "".join(f" --add-scram 'SCRAM-SHA-256=[name={name},password=secret]'" for name in ("root", "app"))
    if is_dedicated:
        has(site.shell(command, controller, status=1), "restore on a broker")
        has(site.shell(command, first, status=1), "add --controller-dir")
        command += " --controller-dir metadata"
    has(site.shell(command, first), "restored without records: words-by-word-repartition (not tiered)", "not restored: 1 SCRAM",
        "not restored: transactional ids", "not restored: the dynamic setting log.cleaner.threads of broker 2", "With 3 brokers running")
    if is_dedicated:
        shutil.copytree(site.home(first) / "metadata", controller.data_dir)
        start(controller)
    start(first)
    has(site.shell("milena cluster health", status=1), "restored topics have fewer replicas")
    start(*(node for node in site.nodes if node.has_exited()))


for name, roles in {"combined": COMBINED, "dedicated": DEDICATED}.items():
    with check(f"a cluster with {name} controllers, logins, transactions and Kafka Streams is restored from its store and continues"), \
            cluster(name, roles, WITH_SCRAM) as site:
        application = Application(site)
        site.shell("milena topics --create --topic table --replication-factor 2 --config cleanup.policy=compact")
        site.shell("milena configs --alter --broker 2 --add-config log.cleaner.threads=2")
        application.write("table", "committed", 5).commit_transaction(60)
        application.write("table", "aborted", 5).abort_transaction(60)
        application.write("lines", "aborted", 5).abort_transaction(60)
        application.count(20)
        upload(site)
        for topic in ("lines", "word-counts"):
            wait_until_tiered(site, topic)
        for topic in ("table", "words-counts-changelog"):
            wait_for_backup(site, topic)
        unfinished = application.write("table", "open", 5)
        lose_power(*site.nodes)
        check_lost_snapshots(site)
        restore(site, name == "dedicated")

        site.wait_until_healthy()
        factors = dict(re.findall(r"Topic: (\S+).*ReplicationFactor: (\d)", site.shell("milena topics --describe")))
        equal([factors[topic] for topic in ("orders", "table", "words-counts-changelog", "__consumer_offsets")], ["3", "2", "3", "3"])
        site.shell("milena balance --execute")
        wait_until("all controllers vote", lambda site=site: len(re.findall("Leader|Follower", site.type(MAJORITY, "--replication"))) == 3)
        # The node that was restored is no longer needed.
        site.nodes[0].stop()
        table = site.shell("milena consume --topic table --from-beginning --until-end --isolation-level read_committed")
        equal(re.findall("committed|aborted|open", table), ["committed"] * 5, "the compacted records")
        application.count(10)
        start(site.nodes[0])
        continue_after_recovery(site)

finish()
