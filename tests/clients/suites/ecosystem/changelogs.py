"""Quix Streams and Faust subscribe to their changelogs without committing to them. A healthy application must have no lag."""
import importlib.metadata
import json
import pathlib
import re
import sys

from confluent_kafka import Producer

from checks import check, equal, finish
from harness import MONITORING, http
from programs import BROKERS
from support import Cluster, announce, eventually, started

RECORDS = 200
APPLICATIONS = pathlib.Path(__file__).with_name("changelog_applications.py")


def series(name: str, group: str) -> dict[str, float]:
    """Return a group's values by their labels."""
    text = "".join(http(broker, MONITORING, "/metrics")[1] for broker in BROKERS.split(","))
    return {labels: float(value) for labels, value in re.findall(rf'^{name}{{(.*group="{group}".*)}} (\S+)$', text, re.MULTILINE)}


def verify(group: str) -> None:
    server.create(group, 2)
    producer = Producer(server.settings)
    for number in range(RECORDS):
        producer.produce(group, b"{}", f"key-{number}")
    equal(producer.flush(60), 0, "the unsent records")
    program = started(group, [sys.executable, str(APPLICATIONS), group, BROKERS])

    def changelog_records() -> int:
        topics = server.admin.list_topics(timeout=30).topics
        return sum(sum(server.ends(name)) for name in topics if group in name and "changelog" in name)
    eventually("the records of the changelog", changelog_records, RECORDS, program)
    eventually("the committed offsets", lambda: sum(series("kafka_consumergroup_current_offset", group).values()), RECORDS, program)
    for name in ("kafka_consumergroup_lag", "kafka_consumergroup_lag_sum", "burrow_kafka_consumer_lag_total", "milena_group_lag_seconds"):
        equal(set(series(name, group).values()), {0}, name)
    equal({re.sub(".*,", "", labels) for labels in series("milena_group_partitions", group)}, {'verdict="ok"'}, "the verdicts")
    status = json.loads(http(BROKERS.split(",")[0], MONITORING, f"/v3/kafka/local/consumer/{group}/status")[1])["status"]
    equal((status["status"], status["totallag"]), ("OK", 0), "Burrow's status")
    equal(set(series("kafka_consumergroup_members", group).values()), {1}, "the members")
    program.kill()


announce("Quix Streams and Faust", " and ".join(map(importlib.metadata.version, ("quixstreams", "faust-streaming"))))
server = Cluster()
for name, group in (("Quix Streams", "quix"), ("Faust", "faust")):
    with check(f"a {name} application with a changelog has no lag in the metrics and in Burrow's route"):
        verify(group)
finish()
