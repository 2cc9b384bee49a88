"""A full disk only rejects writes, damage is repaired while one replica is intact, and a wrong clock deletes nothing."""
import contextlib
import pathlib
import re
import time
from collections.abc import Iterator

from confluent_kafka import Consumer, Producer, TopicPartition

from checks import check, equal, finish, has, true
from clocks import control_clock, set_clock
from harness import Node, start, wait_until
from runbook import Site, restart
from volumes import SIZES, bootstrap, flip, flood, small_cluster, take_bytes, take_inodes

FIRST_SEGMENT = "00000000000000000000"
HEALTH = "milena cluster health"
SCRUB = "milena log-dirs --scrub"
ELECT = "milena elect-leaders --election-type preferred --all-topic-partitions"
COMMIT = "milena groups --reset-offsets --group billing --topic orders --execute --to-offset"
EXPIRE = "milena configs --alter --topic flood --add-config retention.ms=1000"
DELETE = "milena topics --delete --topic flood"


@contextlib.contextmanager
def cluster(name: str, settings: dict[str, str] | None = None) -> Iterator[Site]:
    """Node 1 leads `orders`, which has five batches."""
    site = Site(name, ["broker,controller"] * 3, settings)
    try:
        site.create_orders("--replica-assignment 1:2:3")
        for _ in range(5):
            site.produce(4)
        yield site
    finally:
        site.end()


def segment(node: Node, suffix: str = "log") -> pathlib.Path:
    return node.data_dir / f"orders-0/{FIRST_SEGMENT}.{suffix}"


def lead_again(site: Site) -> None:
    """Restart node 1, so that it reads from its disk, and return its leaderships."""
    restart(site.nodes[0])
    site.wait_until_healthy()
    site.shell(ELECT)
    site.wait_for("milena why partition orders-0", "now: leader 1")


def verify_with_librdkafka(site: Site) -> None:
    """It checks no CRC, and reads only committed records."""
    consumer = Consumer({"bootstrap.servers": bootstrap(site), "group.id": "reader", "enable.auto.commit": False, "log_level": 0})
    with contextlib.closing(consumer):
        consumer.assign([TopicPartition("orders", 0, 0)])
        equal([it.error() or it.value().decode() for it in consumer.consume(len(site.values), 60)], site.values, "the records")


def begin_transaction(site: Site, timeout_ms: int = 60_000) -> Producer:
    producer = Producer({"bootstrap.servers": bootstrap(site), "transactional.id": "writer", "transaction.timeout.ms": timeout_ms,
                         "log_level": 0})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("orders", b"in a transaction", partition=0)
    equal(producer.flush(60), 0, "unsent records")
    return producer


def write_batch(site: Site, topic: str, **records: str) -> bool:
    producer = Producer({"bootstrap.servers": bootstrap(site), "linger.ms": 1000, "log_level": 0})
    producer.list_topics(topic, 30)
    for key, value in records.items():
        producer.produce(topic, value, key, partition=0)
    return producer.flush(60) == 0


def wait_for_empty(site: Site, pattern: str) -> None:
    find = f"find {' '.join(str(node.data_dir) for node in site.nodes)} -path '*/{pattern}' -size +0 2>/dev/null"
    wait_until(f"no node has {pattern}", lambda: not site.shell(find, status=None).strip(), seconds=30)


def control_clocks(site: Site) -> None:
    for node in site.nodes:
        control_clock(node)
    restart(*site.nodes)
    site.wait_until_healthy()
    site.shell(ELECT)


for kind in SIZES:
    with check(f"{kind}: full nodes restart under load, commit offsets and end transactions"), small_cluster("load", kind) as site:
        site.shell("milena topics --create --topic flood --partitions 100")
        site.create_orders()
        site.produce(10)
        site.shell(f"{COMMIT} 1")
        writer = begin_transaction(site)
        site.values.append("in a transaction")
        with flood(site, "flood", 100):
            writer.commit_transaction(30)
            health = site.shell(HEALTH, status=1)
            for node in site.nodes:
                restart(node)
                site.shell(f"{COMMIT} {node.number}")
        del writer
        has(health, "growing fastest: flood")
        site.shell(EXPIRE)
        # A former leader keeps its uncommitted records in `truncated`.
        wait_for_empty(site, "data/flood-*/*.log")
        site.produce(10)
        site.wait_until_healthy()
        site.verify()

    for take, resource in ((take_bytes, "byte"), (take_inodes, "inode")):
        for remedy, command, pattern in (("a lower retention", EXPIRE, "flood-*/*.log*"), ("deleting the topic", DELETE, "flood-*")):
            with check(f"{kind}: {remedy} frees space when another program has taken every {resource}"), \
                    small_cluster(f"{resource}-{len(remedy)}", kind, 1) as site:
                site.shell("milena topics --create --topic flood --partitions 100")
                site.shell("seq 20000 | sed 's/.*/&:&/' | milena produce --topic flood --property parse.key=true --property key.separator=:")
                take(site.nodes[0].data_dir)
                site.shell(command)
                wait_for_empty(site, pattern)
                site.nodes[0].kill()
                start(*site.nodes)

with check("a flipped bit in an active segment is never served, and is repaired"), cluster("served") as site:
    path = segment(site.nodes[0])
    lead_again(site)
    intact = path.read_bytes()
    flip(path, intact.index(b"order-9") + 6)
    verify_with_librdkafka(site)
    equal(path.read_bytes(), intact, "the segment")

with check("a scrub finds damage on a follower, and passes after the repair"), cluster("scrub") as site:
    has(site.shell(SCRUB), "Broker 3 verified", "no damage")
    flip(segment(site.nodes[2]), 70)
    site.shell(f"{SCRUB} --broker-list 1,2")
    has(site.shell(f"{SCRUB} --topic-list orders", status=1), "orders-0: ")
    site.wait_for(f"{SCRUB} --broker-list 3", "no damage")
    has(site.shell(f"{SCRUB} --topic-list order", status=1), "does not exist")

with check("a new replica joins although the leader has a flipped base offset"), cluster("offset") as site:
    one, _, three = site.nodes
    lead_again(site)
    intact = segment(one).read_bytes()
    three.lose_disk()
    flip(segment(one), 12 + int.from_bytes(intact[8:12]) + 7)
    start(three)
    site.shell(f"{HEALTH} --wait 45")
    equal([segment(node).read_bytes() for node in site.nodes], [intact] * 3, "the segments")

with check("a flipped bit in a transaction index exposes no aborted record"), cluster("aborted") as site:
    begin_transaction(site).abort_transaction(60)
    site.wait_for("milena transactions list", "CompleteAbort")
    site.produce(2)
    lead_again(site)
    flip(segment(site.nodes[0], "txnindex"), 9)
    verify_with_librdkafka(site)
    segment(site.nodes[2], "txnindex").unlink()
    has(site.shell(SCRUB, status=1), "an index of segment 0 is damaged")
    site.wait_for(f"{SCRUB} --broker-list 3", "no damage")
    site.nodes[0].stop()
    segment(site.nodes[0], "txnindex").unlink()
    start(site.nodes[0])
    lead_again(site)
    verify_with_librdkafka(site)

with check("a node starts with a zeroed checkpoint, and deleted records stay deleted"), cluster("checkpoint") as site:
    site.shell("milena delete-records --topic orders --partition 0 --offset 6")
    del site.values[:6]
    for node in site.nodes:
        node.stop()
        path = node.data_dir / "log-start-offset-checkpoint"
        path.write_bytes(bytes(path.stat().st_size))
    start(*site.nodes)
    site.wait_until_healthy()
    site.verify()

with check("after a crash, a flipped log start offset deletes nothing, even without extended attributes"), cluster("start") as site:
    site.shell("milena delete-records --topic orders --partition 0 --offset 2")
    del site.values[:2]
    restart(*site.nodes)
    site.wait_until_healthy()
    for node in site.nodes:
        node.kill()
        path = node.data_dir / "log-start-offset-checkpoint"
        flipped = path.read_text().replace("orders 0 2", "orders 0 6")
        path.unlink()
        path.write_text(flipped)
    start(*site.nodes)
    site.wait_until_healthy()
    site.verify()

with check("a voter with a damaged metadata log copies it from the others"), cluster("voter") as site:
    one, two, _ = site.nodes
    one.stop()
    flip(min(one.data_dir.glob("quorum/*.log")), 200)
    start(one)
    site.wait_until_healthy()
    two.stop()
    site.shell("milena topics --create --topic later --replication-factor 2")
    site.verify()

COMPACTING = {"log.roll.ms": "500", "log.cleaner.backoff.ms": "200", "log.cleaner.min.cleanable.ratio": "0.001"}
with check("a damaged batch of __consumer_offsets that the others have compacted away stops no group"), cluster("offsets", COMPACTING) as site:
    site.shell(f"{COMMIT} 1")
    leader = site.nodes[int(re.findall(r"now: leader (\d)", site.shell("milena why partition __consumer_offsets-0"))[0]) - 1]
    leader.stop()
    path = leader.data_dir / f"__consumer_offsets-0/{FIRST_SEGMENT}.log"
    batch = path.read_bytes()
    others = [node.data_dir / path.relative_to(leader.data_dir) for node in site.nodes if node is not leader]
    wait_until("the others have compacted", lambda: site.shell(f"{COMMIT} 7") and all(batch not in it.read_bytes() for it in others))
    leader.config.write_text(leader.config.read_text() + "log.cleaner.backoff.ms=3600000\n")
    start(leader)
    site.wait_until_healthy()
    flip(path, 70)
    site.shell(ELECT)
    wait_until("the replica is copied again", lambda: "deleted its damaged copy" in leader.output(), seconds=60)
    site.wait_until_healthy()
    site.shell(ELECT)
    true(bool(re.search(r"orders +0 +7 ", site.shell("milena groups --describe --group billing"))), "the offset is lost")

with check("a damaged replica is kept while the only other one is damaged elsewhere"), \
        cluster("pair", {**COMPACTING, "log.cleaner.backoff.ms": "3600000"}) as site:
    one, two, _ = site.nodes
    site.shell("milena topics --create --topic pair --replica-assignment 1:2 --config cleanup.policy=compact")
    first, second = (node.data_dir / f"pair-0/{FIRST_SEGMENT}.log" for node in (one, two))
    original = two.config.read_text()
    two.config.write_text(original + "log.cleaner.backoff.ms=200\n")
    restart(two)
    write_batch(site, "pair", a="oldest")
    write_batch(site, "pair", c="intact on both nodes " * 10)
    write_batch(site, "pair", a="outdated", b="current")
    wait_until("node 2 has compacted", lambda: write_batch(site, "pair", a="new") and re.findall(b"outdated|current", second.read_bytes()) == [b"current"])
    two.config.write_text(original)
    restart(two)
    site.wait_until_healthy()
    lead_again(site)
    flip(first, first.read_bytes().index(b"oldest"))
    flip(second, second.read_bytes().index(b"current"))
    site.shell(f"{SCRUB} --broker-list 1", status=1)
    site.wait_for(HEALTH, "node 1: a damaged replica is kept")
    true(any(b"current" in it.read_bytes() for it in first.parent.glob("*.log")), "node 1 has given up the only intact copy of a record")

with check("a follower or leader that is a month ahead deletes nothing"), cluster("clock", {"log.retention.check.interval.ms": "200"}) as site:
    control_clocks(site)
    for node in (site.nodes[1], site.nodes[0]):
        set_clock(node, "+30d")
        # Retention runs ten times.
        time.sleep(2)
        true(segment(node).exists(), f"{node.name} has deleted its records")
        site.wait_for(HEALTH, f"[wrong-clock]: {node.name}")
        set_clock(node, "+0")
        site.wait_until_healthy()
    site.verify()

with check("a coordinator that is a month behind commits offsets with the majority's time"), cluster("behind") as site:
    control_clocks(site)
    site.shell(f"{COMMIT} 1")
    for node in site.nodes:
        set_clock(node, "-30d")
        site.shell(f"{COMMIT} 2")
        site.wait_for(HEALTH, f"[wrong-clock]: {node.name}")
        site.shell(f"{COMMIT} 3")
        set_clock(node, "+0")
        site.wait_until_healthy()
    files = site.nodes[0].data_dir.glob("__consumer_offsets-*/*.log")
    # In the value of a commit, the time follows the offset, the leader epoch and empty metadata.
    commits = [it for file in files for it in re.findall(rb"(?s)\0{7}[\2\3]\xff{4}(?:\0\0|\x01)(.{8})", file.read_bytes())]
    equal([abs(int.from_bytes(it) / 1000 - time.time()) < 3600 for it in commits], [True] * 6, "which commit times are current")

SWEEPING = {"transaction.abort.timed.out.transaction.cleanup.interval.ms": "200"}
with check("a transaction times out although the clock steps back"), cluster("timeout", SWEEPING) as site:
    control_clocks(site)
    writer = begin_transaction(site, 8000)
    for node in site.nodes:
        set_clock(node, "-1d")
    wait_until("it is aborted", lambda: "CompleteAbort" in site.shell("milena transactions list"), seconds=30)

finish()
