"""Real power losses lose nothing that a broker with log.flush.interval.messages=1 has acknowledged."""
import contextlib
import itertools
import random
import re
import threading
import time
from collections.abc import Iterator

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

from checks import check, equal, finish, has, true
from harness import Node, start, wait_until
from retriable import retried
from runbook import Site
from volumes import SIZES, bootstrap, cut_power, small_cluster, take_bytes

PARTITIONS = 80
ROUNDS = 4
SETTINGS = {"log.flush.interval.messages": "1", "offsets.topic.num.partitions": "3", "group.initial.rebalance.delay.ms": "0"}
# When all brokers are down, the default recovery strategy can stall librdkafka; see docs/reference/compatibility.md.
CLIENT = {"metadata.recovery.strategy": "none", "reconnect.backoff.max.ms": 200, "retry.backoff.max.ms": 200, "log_level": 0}


class Load:
    """An idempotent producer of `orders`, and one whose transactions write to `ledger` and commit their number as an offset."""

    def __init__(self, site: Site) -> None:
        self.client = {"bootstrap.servers": bootstrap(site), **CLIENT}
        self.group = Consumer({**self.client, "group.id": "billing"})
        self.acknowledged: dict[tuple[int, int], bytes] = {}
        self.errors: list[str] = []
        self.committed: list[int] = []
        self.ending = threading.Event()
        self.threads = [threading.Thread(target=it, daemon=True) for it in (self.produce, self.transact)]
        for thread in self.threads:
            thread.start()

    def delivered(self, error: KafkaError | None, message: Message) -> None:
        if error:
            self.errors.append(str(error))
        else:
            self.acknowledged[message.partition(), message.offset()] = message.value()

    def produce(self) -> None:
        producer = Producer({**self.client, "enable.idempotence": True, "linger.ms": 0, "queue.buffering.max.messages": 500})
        for number in itertools.takewhile(lambda _: not self.ending.is_set(), itertools.count()):
            with contextlib.suppress(BufferError):
                producer.produce("orders", b"%d " % number + b"x" * (number % 900), partition=number % PARTITIONS,
                                 on_delivery=self.delivered)
            if number % 10 == 0:
                producer.poll(0)
                time.sleep(0.005)
        producer.flush(120)

    def transact(self) -> None:
        producer = Producer({**self.client, "transactional.id": "ledger"})
        retried(producer.init_transactions)
        for number in itertools.takewhile(lambda _: not self.ending.wait(0.005), itertools.count(1)):
            producer.begin_transaction()
            try:
                for partition in range(3):
                    producer.produce("ledger", b"%d" % number, partition=partition)
                offsets = [TopicPartition("ledger", 0, number)]
                retried(lambda it=offsets: producer.send_offsets_to_transaction(it, self.group.consumer_group_metadata()))
                # An abort would wait for the timeout of a request that is in flight during the power loss.
                producer.flush()
                if number % 5:
                    retried(producer.commit_transaction)
                    self.committed.append(number)
                    continue
            except KafkaException as error:
                if not error.args[0].txn_requires_abort():
                    raise
            retried(producer.abort_transaction)

    def await_progress(self) -> None:
        records, transactions = len(self.acknowledged), len(self.committed)
        wait_until(lambda: f"progress; {len(self.acknowledged)} records, {len(self.committed)} transactions",
                   lambda: len(self.acknowledged) > records + 2500 and len(self.committed) > transactions + 10, seconds=30)

    def read(self, topic: str, partitions: int) -> dict[tuple[int, int], bytes]:
        consumer = Consumer({**self.client, "group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True,
                             "check.crcs": True})
        found, unfinished = {}, set(range(partitions))
        with contextlib.closing(consumer):
            consumer.assign([TopicPartition(topic, it, 0) for it in unfinished])
            while unfinished:
                message = consumer.poll(60)
                true(message is not None, f"partitions {unfinished} of {topic} did not end")
                if not message.error():
                    found[message.partition(), message.offset()] = message.value()
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    unfinished.discard(message.partition())
        return found

    def finish_and_verify(self) -> None:
        self.await_progress()
        self.ending.set()
        for thread in self.threads:
            thread.join(150)
        equal(self.errors, [], "the errors of the producer")
        found = self.read("orders", PARTITIONS)
        equal(sorted(set(found.items()) ^ set(self.acknowledged.items()))[:3], [], "records that are lost, changed or repeated")
        ledger = self.read("ledger", 3)
        for partition in range(3):
            equal([int(ledger[it]) for it in sorted(ledger) if it[0] == partition], self.committed, f"the transactions in {partition}")
        equal(self.group.committed([TopicPartition("ledger", 0)], 60)[0].offset, self.committed[-1], "the offset of the group")
        self.group.close()


@contextlib.contextmanager
def loaded(name: str, kind: str, count: int) -> Iterator[tuple[Site, Load]]:
    single = {"offsets.topic.replication.factor": "1", "transaction.state.log.replication.factor": "1",
              "transaction.state.log.min.isr": "1"} if count == 1 else {}
    with small_cluster(name, kind, count, {**SETTINGS, **single}) as site:
        site.shell("milena topics --create --topic ledger --partitions 3")
        site.create_orders(f"--partitions {PARTITIONS}")
        load = Load(site)
        try:
            yield site, load
        finally:
            load.ending.set()


def verify(site: Site, node: Node, status: int | None) -> str:
    return site.shell(f"milena storage verify {node.data_dir / 'data'}", status=status)


def bytes_only_in_journal(site: Site, node: Node) -> int:
    """Unacknowledged batches may be torn, which also counts as damage."""
    return sum(map(int, re.findall(r"the only copy of (\d+) bytes", verify(site, node, None))))


def interrupt_replay(node: Node, seconds: float) -> None:
    node.spawn()
    time.sleep(seconds)
    cut_power(node)


timing = random.Random(1)
for kind, count in itertools.product(SIZES, (1, 3)):
    with check(f"{count} nodes on {kind} lose power under load, and again while they start"), loaded(f"power{count}", kind, count) as (
            site, load):
        restored = 0
        for _ in range(ROUNDS):
            load.await_progress()
            cut_power(*site.nodes)
            restored += sum(bytes_only_in_journal(site, node) for node in site.nodes)
            for node in site.nodes:
                interrupt_replay(node, timing.uniform(0.005, 0.05))
            start(*site.nodes)
        load.finish_and_verify()
        true(restored > 0, "no power loss has dropped a record from a segment")
        site.wait_until_healthy()
        for node in site.nodes:
            node.stop()
            equal(list(node.data_dir.glob("data/milena-journal")), [], "the journal after a clean shutdown")
            true("journal" not in (node.data_dir / "data/meta.properties").read_text(), "the directory is still marked")
            has(verify(site, node, 0), "0 damaged places, 0 notes")

for kind in SIZES:
    with check(f"{kind}: the journal is replayed although another program has taken every byte"), loaded("full", kind, 1) as (site, load):
        node, = site.nodes
        load.await_progress()
        cut_power(node)
        take_bytes(node.data_dir)
        node.start()
        has(node.output(), "replayed the journal")
        (node.data_dir / "ballast").unlink()
        load.finish_and_verify()

with check("a deleted journal is reported"), loaded("deleted", "ext4", 1) as (site, load):
    node, = site.nodes
    load.await_progress()
    cut_power(node)
    load.ending.set()
    (node.data_dir / "data/milena-journal").unlink()
    has(verify(site, node, 1), "milena-journal: the file is missing")
    node.start()
    has(node.output(), "recent records may be missing")

with check("a broker that flushes no topic has no journal"), small_cluster("default", "ext4", 1) as site:
    site.create_orders(f"--partitions {PARTITIONS}")
    site.shell("milena perf produce --topic orders --num-records 20000 --record-size 100 --key-distribution range "
               "--record-key-range 1000")
    equal(list(site.nodes[0].data_dir.glob("**/milena-journal*")), [], "the files of a journal")
finish()
