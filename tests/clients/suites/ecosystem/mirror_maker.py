"""MirrorMaker 2 replicates in both directions between Apache Kafka and the server under test, with exactly-once delivery.

The first records of each source topic are deleted, so that a record has different offsets in the two clusters.
"""
import time
from typing import Any

from confluent_kafka import TopicPartition
from confluent_kafka.admin import (AclBinding, AclBindingFilter, AclOperation, AclPermissionType, AlterConfigOpType, ConfigEntry,
                                   ConfigResource, NewPartitions, ResourcePatternType, ResourceType)

import ecosystem
from checks import check, equal, finish, true
from harness import kafka
from support import Cluster, announce, apache_kafka, configure, eventually, jar_version, java, same_sequence, started

DELETED = 50
NOW_MS = int(time.time() * 1000)


class Flow:
    """One direction of the replication: the topic `orders` of the source and its copy."""

    def __init__(self, alias: str, source: Cluster, target: Cluster) -> None:
        self.source, self.target = source, target
        self.copy, self.group, self.user = f"{alias}.orders", f"billing-{alias}", f"User:reader-{alias}"
        self.written: list[list[dict[str, Any]]] = [[], []]
        source.create("orders", 2, {"retention.ms": "86400000"})
        source.write("orders", [{"value": b"deleted", "partition": number % 2} for number in range(2 * DELETED)])
        for deletion in source.admin.delete_records([TopicPartition("orders", number, DELETED) for number in (0, 1)]).values():
            deletion.result(60)
        acl = AclBinding(ResourceType.TOPIC, "orders", ResourcePatternType.LITERAL, self.user, "*", AclOperation.READ,
                         AclPermissionType.ALLOW)
        source.admin.create_acls([acl])[acl].result(60)
        self.write(200)
        source.commit(self.group, "orders", source.ends("orders"))

    def write(self, count: int) -> None:
        first = sum(map(len, self.written))
        records = [{"partition": number % len(self.written), "key": f"key {number}".encode(), "timestamp": NOW_MS + number,
                    "value": f"order {number}".encode() if number % 10 else None, "headers": [("number", str(number).encode())]}
                   for number in range(first, first + count)]
        self.source.write("orders", records)
        for record in records:
            self.written[record["partition"]].append(record)

    def wait_for_copy(self) -> None:
        eventually(f"{self.copy} is complete", lambda: sum(map(len, self.target.read(self.copy))) >= sum(map(len, self.written)),
                   program=mirror_maker)

    def verify_copy(self) -> None:
        self.wait_for_copy()
        for partition, written in zip(self.target.read(self.copy), self.written, strict=True):
            copied = [{"partition": it.partition(), "key": it.key(), "timestamp": it.timestamp()[1], "value": it.value(),
                       "headers": it.headers()} for it in partition]
            same_sequence(copied, written, self.copy)

    def retention_of_copy(self) -> str:
        resource = ConfigResource(ResourceType.TOPIC, self.copy)
        return self.target.admin.describe_configs([resource])[resource].result(60)["retention.ms"].value

    def acls_of_copy(self) -> list[tuple[str, AclOperation]]:
        wanted = AclBindingFilter(ResourceType.TOPIC, None, ResourcePatternType.ANY, self.user, None, AclOperation.ANY,
                                  AclPermissionType.ANY)
        return [(acl.name, acl.operation) for acl in self.target.admin.describe_acls(wanted).result(60)]


def more_records() -> None:
    for flow in flows:
        flow.write(100)
    for flow in flows:
        flow.wait_for_copy()


announce("MirrorMaker 2", f"{jar_version('connect-mirror')}, beside Kafka {kafka.VERSION}")
server, peer = Cluster(), apache_kafka(*ecosystem.OVERRIDES["mirror-maker"])
flows = [Flow("kafka", peer, server), Flow("milena", server, peer)]
mirror_maker = started("mirror-maker", java("org.apache.kafka.connect.mirror.MirrorMaker",
                                            configure("mm2.properties", {"kafka-1:9092": peer.brokers})))

with check("copies keys, values, tombstones, headers and timestamps in both directions"):
    for flow in flows:
        flow.verify_copy()

with check("copies topic configuration, ACLs, added partitions and heartbeats"):
    for flow in flows:
        equal(flow.retention_of_copy(), "86400000", f"the retention of {flow.copy}")
        change = ConfigEntry("retention.ms", "172800000", incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource(ResourceType.TOPIC, "orders", incremental_configs=[change])
        flow.source.admin.incremental_alter_configs([resource])[resource].result(60)
        flow.source.admin.create_partitions([NewPartitions("orders", 3)])["orders"].result(60)
        flow.written.append([])
    for flow in flows:
        eventually(f"the retention of {flow.copy}", flow.retention_of_copy, "172800000", mirror_maker)
        eventually(f"the ACLs of {flow.copy}", flow.acls_of_copy, [(flow.copy, AclOperation.READ)], mirror_maker)
        eventually(f"the partitions of {flow.copy}", lambda: flow.target.partitions(flow.copy), [0, 1, 2], mirror_maker)
        heartbeats = flow.copy.replace("orders", "heartbeats")
        eventually(f"{heartbeats} has records", lambda: any(flow.target.values(heartbeats)), program=mirror_maker)

with check("translates group offsets, so that a consumer that changes clusters skips no record"):
    more_records()
    for flow in flows:
        eventually(f"the number of offsets of {flow.group}", lambda: len(flow.target.committed(flow.group, flow.copy)), 2,
                   mirror_maker)
        # The group has consumed 100 records of each original partition. MirrorMaker may translate an offset too low.
        for resumed, written in zip(flow.target.read(flow.copy, flow.group), flow.written[:2]):
            skipped = len(written) - len(resumed)
            true(0 < skipped <= 100, f"{flow.group} resumes after {skipped} records of {flow.copy}, and had consumed 100")

with check("copies every record exactly once while a broker is killed"):
    for flow in flows:
        flow.write(1000)
    server.kill_leader("kafka.orders", more_records)
    for flow in flows:
        flow.verify_copy()

finish()
