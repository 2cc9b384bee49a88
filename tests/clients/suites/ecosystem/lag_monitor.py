"""A stand-in for Burrow reads `__consumer_offsets` and computes lag.

Its figures are also compared with the broker's own Burrow routes.
"""
import json
import os
import re
import threading
import urllib.request
from typing import Any

from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import ConfigResource, ResourceType

from checks import BOOTSTRAP, SERVER, Skip, check, equal, finish
from harness import MONITORING
from support import Cluster, announce, eventually, lines_of, output_of, started

MONITOR = os.environ["LAG_MONITOR"]
# The default port of the HTTP endpoint.
HTTP_PORT = int(BOOTSTRAP.split(":")[1]) + MONITORING
leaving = threading.Event()


def report() -> dict[str, list[Any]] | None:
    """Return the monitor's latest report: offset, lag and owner by group and partition."""
    reports = [line for line in lines_of("monitor.log") if line.startswith("{")]
    return json.loads(reports[-1]) if reports else None


def report_or_restart() -> dict[str, list[Any]] | None:
    """Restart the monitor as a supervisor would. It exits while the offsets topic is being created, also with Kafka."""
    if monitor.process.poll() is not None:
        monitor.start()
    return report()


def member(group: str, protocol: str, offset: int) -> None:
    """Join a group, commit an offset, and remain a member until the suite ends."""
    consumer = Consumer({**server.settings, "group.id": group, "group.protocol": protocol, "client.id": f"{group}-client",
                         "enable.auto.commit": False})
    consumer.subscribe(["orders"])
    while not consumer.assignment():
        consumer.poll(0.2)
    consumer.commit(offsets=[TopicPartition("orders", 0, offset)], asynchronous=False)
    while not leaving.is_set():
        consumer.poll(0.5)
    consumer.close()


def write(count: int) -> None:
    server.write("orders", [{"value": b"order"}] * count)


def broker_status(group: str) -> tuple[str, list[int], int] | None:
    """Return the status, offsets and total lag from the broker's Burrow route, or None if they are not available yet."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{HTTP_PORT}/v3/kafka/local/consumer/{group}/lag", timeout=30) as response:
            status = json.load(response)["status"]
    except OSError:
        return None
    return status["status"], [partition["end"]["offset"] for partition in status["partitions"]], status["totallag"]


announce("Lag monitor (stand-in)", "sarama " + re.findall(r"IBM/sarama\tv(\S+)", output_of("go", "version", "-m", MONITOR))[0])
server = Cluster()
monitor = started("monitor", [MONITOR])
members = [threading.Thread(target=member, args=arguments, daemon=True)
           for arguments in (("billing", "classic", 30), ("shipping", "consumer", 70))]

with check("starts before the first group exists, because its Metadata request creates `__consumer_offsets`"):
    eventually("the report", report_or_restart, {})
    topic = ConfigResource(ResourceType.TOPIC, "__consumer_offsets")
    equal(server.admin.describe_configs([topic])[topic].result(60)["cleanup.policy"].value, "compact", "the cleanup policy")
    equal(len(server.partitions("__consumer_offsets")), 50, "the number of partitions")

with check("decodes the offsets of both group protocols, the owners in classic groups, and a group's deletion"):
    server.create("orders", 1)
    write(100)
    for thread in members:
        thread.start()
    server.commit("audit", "orders", [100])
    expected = {"billing orders-0": [30, 70, "billing-client"], "shipping orders-0": [70, 30, ""]}
    eventually("the report", report, {**expected, "audit orders-0": [100, 0, ""]}, monitor)
    server.admin.delete_consumer_groups(["audit"])["audit"].result(60)
    eventually("the report", report, expected, monitor)

with check("the broker's own Burrow routes report the same lag, and OK for a group that follows growing traffic"):
    if SERVER != "milena":
        raise Skip("Kafka has no such routes")
    eventually("the status of billing", lambda: broker_status("billing"), ("OK", [30], 70))
    # The group is always one batch behind, and each batch is larger. It has consumed all that the previous sample saw.
    for batch in (10, 20, 30, 40, 50, 60):
        (end,) = server.ends("orders")
        write(batch)
        server.commit("audit", "orders", [end])
        eventually("the offsets and lag of audit", lambda: (broker_status("audit") or ())[1:], ([end], batch))
    equal(broker_status("audit"), ("OK", [end], batch), "the status of audit")
    eventually("the report for audit", lambda: (report() or {}).get("audit orders-0"), [end, batch, ""], monitor)

leaving.set()
for thread in members:
    if thread.is_alive():
        thread.join(60)
finish()
