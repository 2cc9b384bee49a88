"""Clusters that have lost their quorum are recovered as docs/operations/quorum-recovery.md describes, and keep every acknowledged record."""
import json
import re
import shutil
from collections.abc import Callable

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition

from checks import check, equal, finish, has, true
from harness import Node, form, start, wait_until
from operator_tools import milena_text

TOPIC = "orders"
PARTITIONS = 3
SETTINGS = {"offsets.topic.num.partitions": "1", "offsets.topic.replication.factor": "2", "default.replication.factor": "2"}


def admin(node: Node, line: str, status: int | None = 0) -> str:
    return milena_text(*line.split(), "--bootstrap-server", node.bootstrap, status=status)


def recover(node: Node, *options: object, status: int = 0, stdin: str = "") -> str:
    return milena_text("storage", "recover-quorum", node.config, *options, status=status, stdin=stdin)


def position(text: str) -> str:
    return str(re.findall(r"Position: +(\S+)", text)[0])


def quorum_files(node: Node, name: str = "quorum") -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in (node.data_dir / name).iterdir()}


def wait_for_health(node: Node, voters: int) -> None:
    def is_healthy() -> bool:
        statuses = admin(node, "quorum describe --replication", status=None)
        lagging = admin(node, "topics --describe --under-replicated-partitions", status=None)
        return statuses.count("Follower") + statuses.count("Leader") == voters and not lagging.strip()
    wait_until(f"{voters} voters and full ISRs", is_healthy)


class Ledger:
    """Produces with acks=all, and remembers the value at each acknowledged offset."""

    def __init__(self, nodes: list[Node]) -> None:
        self.brokers = ",".join(node.bootstrap for node in nodes)
        self.acknowledged: dict[tuple[int | None, int | None], object] = {}
        self.sent = 0

    def write(self, count: int, then: Callable[[], None] | None = None) -> None:
        """Wait for `count` acknowledgements. With `then`, call it while further records are in flight."""
        def note(error: KafkaError | None, message: Message) -> None:
            if error is None:
                place = message.partition(), message.offset()
                equal(self.acknowledged.setdefault(place, message.value()), message.value(), f"the record at {place}")

        producer = Producer({"bootstrap.servers": self.brokers, "enable.idempotence": True, "linger.ms": 1, "log_level": 0})
        goal = len(self.acknowledged) + count

        def send() -> bool:
            for _ in range(200):
                producer.produce(TOPIC, b"%d" % self.sent, partition=self.sent % PARTITIONS, on_delivery=note)
                self.sent += 1
            producer.poll(0)
            return len(self.acknowledged) >= goal
        wait_until("the records are acknowledged", send)
        if then:
            then()
            producer.purge()
        equal(producer.flush(60), 0, "unsent records")

    def verify(self) -> None:
        consumer = Consumer({"bootstrap.servers": self.brokers, "group.id": "verifier", "enable.auto.commit": False, "log_level": 0})
        consumer.assign([TopicPartition(TOPIC, partition, 0) for partition in range(PARTITIONS)])
        found: dict[tuple[int | None, int | None], object] = {}

        def read() -> bool:
            found.update({(it.partition(), it.offset()): it.value() for it in consumer.consume(10_000, 0.2) if not it.error()})
            return self.acknowledged.keys() <= found.keys()
        wait_until(f"all {len(self.acknowledged)} acknowledged records are read", read)
        consumer.close()
        equal({place: found[place] for place in self.acknowledged}, self.acknowledged, "the records")


def identity(node: Node) -> tuple[str, str]:
    """Return what a recovery must preserve besides the records."""
    offsets = json.loads(admin(node, "groups --describe --group billing --output json"))
    return admin(node, "brokers cluster-id") + admin(node, f"configs --describe --topic {TOPIC}"), str(re.findall(r"(?i)current.?offset\W+(\d+)", str(offsets)))


def producer_id(node: Node, topic: str) -> int:
    rows = admin(node, f"transactions describe-producers --topic {topic} --partition 0").splitlines()
    return int(rows[1].split()[0])


def prepare(brokers: list[Node]) -> Ledger:
    admin(brokers[0], f"topics --create --topic {TOPIC} --partitions {PARTITIONS} --replication-factor {len(brokers)} --config min.insync.replicas=2")
    ledger = Ledger(brokers)
    ledger.write(600)
    admin(brokers[0], f"groups --reset-offsets --group billing --topic {TOPIC} --to-offset 7 --execute")
    return ledger


one, two, three = nodes = form("combined", ["broker,controller"] * 3, {**SETTINGS, "offsets.topic.replication.factor": "3"})
ledger = prepare(nodes)
wait_for_health(three, 3)
before = identity(three)
true("7" in before[1], f"no committed offset in {before}")

with check("the command refuses while this node or another one runs"):
    has(recover(three, "--execute", "--force", status=1), "stop the node first")
    three.stop()
    has(recover(three, "--execute", "--force", status=1), "accepts connections", "nothing was changed")
    start(three)
    wait_for_health(three, 3)


def disaster() -> None:
    for node in nodes:
        node.kill()
    # A copy for the check of a returning voter.
    shutil.copytree(one.data_dir, "old-disk")
    one.lose_disk()
    two.lose_disk()


ledger.write(600, then=disaster)

with check("without a confirmation, the command only prints its plan"):
    plan = recover(three)
    has(plan, "Voters:       1, 2, 3", "Make node 3 the only voter", "What may be lost", "Dry run")
    true("without an in-sync replica" not in plan, f"the survivor is in every ISR: {plan}")
    files = quorum_files(three)
    has(recover(three, "--execute", status=1, stdin="no\n"), "not confirmed")
    true(quorum_files(three) == files, "the log has changed")
    has(recover(one, status=1), "has no metadata log")

with check("the survivor becomes the only voter, and its old log is kept"):
    has(recover(three, "--execute", stdin="yes\n"), "Node 3 is now the only voter", f"--rejoin={position(plan)}")
    true(quorum_files(three, "quorum.backup.1") == files, "the backup differs")
    has(recover(three, "--execute", "--force", status=1), "already the only voter")
    has(recover(three, "--rejoin", "--execute", "--force", status=1), "is the only voter")
    refusal = recover(three, f"--rejoin={position(plan)}", status=1)
    has(refusal, "recovered from another log", f"--rejoin={position(refusal)}")
    start(three)
    equal(admin(three, "topics --describe --unavailable-partitions").strip(), "", "offline partitions")

with check("a voter that returns with its old disk stops"):
    shutil.move("old-disk", one.data_dir)
    one.spawn()
    one.wait_for_exit()
    has(one.output(), "recover-quorum --rejoin")
    has(admin(three, "quorum describe --status"), "LeaderId:               3")
    one.lose_disk()

with check("two empty nodes join, and every acknowledged record is readable"):
    start(one, two)
    wait_for_health(three, 3)
    ledger.verify()
    equal(identity(three), before)

with check("the recovered cluster survives the loss of the survivor"):
    three.kill()
    ledger.write(600)
    ledger.verify()

for node in nodes:
    node.kill()

nodes = form("dedicated", ["controller"] * 3 + ["broker"] * 2, SETTINGS)
controllers, brokers = nodes[:3], nodes[3:]
ledger = prepare(brokers)
before = identity(brokers[0])

with check("after all controllers have lost their disks, the brokers are not told to discard their data"):
    for node in reversed(nodes):
        node.kill()
    for node in controllers:
        node.lose_disk()
    start(*controllers)
    brokers[0].spawn()
    wait_until("it is rejected", lambda: "refuses this node" in brokers[0].output())
    has(brokers[0].output(), "keep its data", "recover-quorum")
    for node in nodes:
        node.kill()

with check("the quorum is recovered from a broker's copy of the metadata"):
    positions = {node: position(recover(node)) for node in brokers}
    newest = max(brokers, key=lambda node: [int(part) for part in positions[node].split(":")])
    has(recover(newest, "--execute", "--force", status=1), "has no controller listener")
    shutil.copytree(newest.data_dir / "quorum", "copy/quorum")
    shutil.copy(newest.data_dir / "meta.properties", "copy")
    has(recover(controllers[0], "--from", "copy", "--execute", "--force", status=1), "belongs to cluster")
    for node in controllers:
        node.data_dir.rename(f"{node.data_dir}.new-cluster")
    has(recover(controllers[0], "--from", "copy"), "Dry run")
    equal(controllers[0].data_dir.exists(), False, "the existence of the directory after a dry run")
    has(recover(controllers[0], "--from", "copy", "--execute", "--force"), "without an in-sync replica on this node: 4", "orders-0 [")
    has(recover(newest, "--rejoin=0:1", "--execute", "--force", status=1), "this log is newer")
    for node in brokers:
        recover(node, f"--rejoin={positions[newest]}", "--execute", "--force")
    start(*nodes)
    wait_for_health(brokers[0], 3)
    ledger.write(600)
    ledger.verify()
    equal(identity(brokers[0]), before)

with check("an outdated copy reuses no producer id, and a topic that it lacks can be taken back"):
    holder = brokers[0]
    holder.stop()
    shutil.copytree(holder.data_dir / "quorum", "outdated/quorum")
    shutil.copy(holder.data_dir / "meta.properties", "outdated")
    start(holder)
    wait_for_health(holder, 3)
    admin(holder, f"topics --create --topic late --replica-assignment {holder.number}")
    milena_text("produce", "--topic", "late", "--bootstrap-server", holder.bootstrap, stdin="kept\n")
    lost_id = producer_id(holder, "late")
    for node in reversed(nodes):
        node.stop()
    for node in controllers:
        node.lose_disk()
    outdated = position(recover(controllers[1], "--from", "outdated", "--execute", "--force"))
    for node in brokers:
        has(recover(node, f"--rejoin={outdated}", "--execute", "--force", status=1), "this log is newer")
        recover(node, "--rejoin", "--execute", "--force")
    start(*nodes)
    wait_for_health(holder, 3)
    ledger.verify()
    admin(holder, f"topics --create --topic new --replica-assignment {holder.number}")
    milena_text("produce", "--topic", "new", "--bootstrap-server", holder.bootstrap, stdin="x\n")
    true(producer_id(holder, "new") > lost_id + 1_000_000, "the producer ids were not skipped")
    holder.stop()
    shutil.move(holder.data_dir / "late-0", "late-0")
    start(holder)
    admin(holder, f"topics --create --topic late --replica-assignment {holder.number}")
    holder.stop()
    shutil.move("late-0", holder.data_dir)
    (holder.data_dir / "late-0/partition.metadata").unlink()
    start(holder)
    has(admin(holder, "consume --topic late --partition 0 --offset 0 --max-messages 1"), "kept")

finish()
