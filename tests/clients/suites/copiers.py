"""Exactly-once copying with three clients (Java, librdkafka, franz-go), each committing a poll and its offsets in a
transaction.

The copiers and the server (in a cluster, the transaction coordinator) are killed meanwhile. Each copy must equal the
original record by record. `FAULTS` sets the number of kills and `SEED` their timing.
"""
import os
import pathlib
import random
import re
import sys
import time

import wire
from checks import check, equal, finish, true
from programs import BROKERS, IS_CLUSTER, JAVA, Program, Reader, Writer, create, read_all, restart, wait_until

FROM, PARTITIONS = "copied", 3
FIND_COORDINATOR, OF_TRANSACTIONS = 10, b"\1"
CLIENTS = {
    "java": [*JAVA, "-cp", os.environ["SUITE_CLASSES"], "Copier"],
    "librdkafka": [sys.executable, str(pathlib.Path(__file__).with_name("copier.py"))],
    "franz-go": [os.environ["GO_SUITE"], "copy"],
}
# The topic, the group and the transactional id share one name.
COPIES = {f"copy-{name}": Program(name, [*command, FROM, f"copy-{name}"]) for name, command in CLIENTS.items()}


def coordinator(transactional_id):
    """Return the id of the transaction coordinator, or None while there is none."""
    for broker in BROKERS.split(","):
        try:
            answer = wire.Connection(broker).ask(FIND_COORDINATOR, 1, wire.text(transactional_id) + OF_TRANSACTIONS)
        except OSError:
            continue
        answer.take("i")
        error = answer.take("h")
        answer.text()
        if error == 0:
            return answer.take("i")
    return None


def kill_copiers():
    for copier in COPIES.values():
        copier.kill()
    for copier in COPIES.values():
        copier.start()


def kill_server(turn):
    if not IS_CLUSTER:
        return restart()
    copy = list(COPIES)[turn % len(COPIES)]
    wait_until(lambda: f"{copy} has a coordinator", lambda: coordinator(copy))
    # The other brokers must make progress while it is down.
    return restart(coordinator(copy), caught_up)


def caught_up(more=100):
    """Wait until everything written so far, and `more` further records, have been copied."""
    count = writer.count + more
    wait_until(lambda: f"{count} records in each copy, {reader.counts}",
               lambda: all(reader.counts[copy] >= count for copy in COPIES))


for topic in (FROM, *COPIES):
    create(topic, PARTITIONS)
writer, reader = Writer(FROM, PARTITIONS, lambda number: b"%06d" % number), Reader(COPIES, PARTITIONS)
for one in (writer, reader, *COPIES.values()):
    one.start()

with check("copiers make progress after every kill"):
    drawn = random.Random(int(os.environ.get("SEED", "1")))
    caught_up()
    for turn in range(int(os.environ.get("FAULTS", "4"))):
        time.sleep(drawn.random())
        kill_server(turn // 2) if turn % 2 else kill_copiers()
        caught_up()
    writer.end()
    caught_up(more=0)

live, late = reader.end(), read_all(COPIES, PARTITIONS, writer.count)
for copy, copier in COPIES.items():
    copier.kill()
    for found, who in ((live, "a live consumer"), (late, "a late consumer")):
        with check(f"{copier.name}: the copy equals the original, without duplicates, for {who}"):
            for partition in range(PARTITIONS):
                copied, original = [value for _, value in found[copy, partition]], writer.written[partition]
                missing, doubled = set(original) - set(copied), len(copied) - len(set(copied))
                equal((len(missing), doubled), (0, 0), f"missing and duplicated in partition {partition}")
                true(copied == original, f"partition {partition} is out of order")

with check("librdkafka: the copier stalls only on known client bugs"):
    stalls = re.findall(r"^stalled in (\w+)$", pathlib.Path("librdkafka.log").read_text(errors="replace"), re.MULTILINE)
    print(f"librdkafka's copier was restarted {len(stalls)} times after a stall: {stalls}", flush=True)
    # librdkafka 2.16 keeps a cached group coordinator that has left the cluster, and waits for it without a timeout.
    known = {"send_offsets_to_transaction"} if IS_CLUSTER else set()
    equal([call for call in stalls if call not in known], [], "the list of unexplained stalls")

finish()
