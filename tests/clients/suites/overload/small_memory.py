"""Scenarios in which features that need memory of their own run in little of it."""
import json
import time

import wire
import zstandard
from checks import equal, true
from confluent_kafka import Producer
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from harness import CONSOLE, DIRECT, http
from .deployment import BOUNDED, Deployment
from .flood import Flood
from .large_requests import join_small_streams_group
from .load import Load
from .memory import MIB
from .producers import LARGE_BYTES, SMALL_BYTES
from .workers import CompactedTable, ConsoleUser, GroupConsumer, ShareGroupConsumer, Transactions, read_to_end

SMALL_MIB = 128
ZSTD = 4
PACKED_PARTITIONS = 12
PACKED_RECORDS = 200
PACKED_VALUE_BYTES = 1_000_000


def check_pools(cluster: Deployment) -> None:
    """Check that each broker has derived the limits of its pools from the memory that it was given."""
    for node in cluster.nodes:
        limits = cluster.series(node, "milena_memory_pool_limit_bytes")
        true(limits, "milena_memory_pool_limit_bytes is not exported")
        equal(set(cluster.series(node, "milena_memory_pool_used_bytes")), set(limits), "the pools whose use is exported")
        equal({pool: limit for pool, limit in limits.items() if limit > cluster.memory_mib_max * MIB}, {}, "the pools above the budget")


def all_features(cluster: Deployment) -> None:
    """Producers, all kinds of groups, transactions, compaction, retention, tiering and the console run together in 128 MiB."""
    tier = cluster.directory / "tier"
    tier.mkdir()
    cluster.limit_memory(SMALL_MIB)
    cluster.start("remote.log.storage.system.enable=true", f"milena.tier.directory={tier}", "remote.log.manager.task.interval.ms=500")
    tiered = {"remote.storage.enable": "true", "segment.bytes": MIB, "local.retention.bytes": 4 * MIB}
    floods = [Flood(cluster.create("small", 6, BOUNDED), cluster.size(300, 1000), SMALL_BYTES),
              Flood(cluster.create("large", 3, BOUNDED), cluster.size(30, 150), LARGE_BYTES),
              Flood(cluster.create("tiered", 1, tiered), 2, SMALL_BYTES, rate=200)]
    table = CompactedTable(cluster)
    pages = ["/", "/topics", "/groups", "/topic/records?topic=table"]
    load = Load(cluster, floods, [Transactions(cluster), GroupConsumer(cluster), GroupConsumer(cluster, "consumer"),
                                  ShareGroupConsumer(cluster), table, ConsoleUser(cluster, pages)])
    join_small_streams_group(cluster, "streams-group", "small")
    load.advance(cluster.size(5_000, 200_000), cluster.size(500, 10_000), 100, rounds=cluster.size(2, 10))
    load.wait("every node has compacted the table", table.is_compacted)
    load.wait("a segment is in the tier", lambda: any(
        any(cluster.series(node, "kafka_server_brokertopicmetrics_remotecopybytes_total").values()) for node in cluster.nodes))
    load.sustain()
    load.finish()
    check_pools(cluster)


def compaction(cluster: Deployment) -> None:
    """A topic with ten keys is compacted in 128 MiB."""
    cluster.limit_memory(SMALL_MIB)
    cluster.start()
    table = CompactedTable(cluster)
    load = Load(cluster, [], [table])
    load.advance(rounds=cluster.size(10, 300))
    load.wait("every node has compacted the table", table.is_compacted)
    load.finish()


def write_packed_topic(cluster: Deployment, partitions: int) -> None:
    """Write one zstd batch of 200 records of 1 MB to each partition. The key of each batch's last record is `needle`."""
    compressor = zstandard.ZstdCompressor().compressobj()
    value = b"v" * PACKED_VALUE_BYTES
    parts = []
    for index in range(PACKED_RECORDS):
        key = b"needle" if index == PACKED_RECORDS - 1 else b"other"
        body = b"\0\0" + wire.varint(index) + wire.varint(len(key)) + key + wire.varint(len(value)) + value + b"\0"
        parts.append(compressor.compress(wire.varint(len(body)) + body))
    batch = wire.batch_of(b"".join(parts) + compressor.flush(), PACKED_RECORDS, int(time.time() * 1000), ZSTD)
    for target in cluster.create("packed", partitions):
        connection = wire.Connection(target.address)
        connection.produce(target.topic, target.partition, batch, acks=-1)
        equal(connection.produced()[0], 0, "the error code")


def compaction_of_packed_batches(cluster: Deployment) -> None:
    """A topic with a stored batch that unpacks to 200 MB becomes a compacted topic, in 128 MiB."""
    cluster.limit_memory(SMALL_MIB)
    cluster.start()
    write_packed_topic(cluster, 1)
    settings = {"cleanup.policy": "compact", "max.compaction.lag.ms": "1", "segment.ms": "1"}
    entries = [ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET) for key, value in settings.items()]
    topic = ConfigResource(ResourceType.TOPIC, "packed", incremental_configs=entries)
    cluster.admin.incremental_alter_configs([topic])[topic].result(30)
    producer = Producer(cluster.client_config())

    def is_compacted() -> bool:
        # A write rolls the segment.
        producer.produce("packed", key="roll", value="")
        producer.flush(30)
        return all(cluster.metric(node, "milena_cleanings_total") for node in cluster.nodes)
    cluster.wait("every node has compacted the topic", is_compacted)
    kept = [(it.offset(), it.key(), len(it)) for it in read_to_end(cluster, "packed", 1) if it.key() != b"roll"]
    equal(kept, [(PACKED_RECORDS - 2, b"other", PACKED_VALUE_BYTES), (PACKED_RECORDS - 1, b"needle", PACKED_VALUE_BYTES)], "the records")


def packed_record() -> bytes:
    """Return a tiny zstd batch with one record of 1 MB."""
    body = b"\0\0\0" + wire.varint(-1) + wire.varint(PACKED_VALUE_BYTES) + bytes(PACKED_VALUE_BYTES) + b"\0"
    return wire.batch_of(zstandard.compress(wire.varint(len(body)) + body), 1, int(time.time() * 1000), ZSTD)


def unpacking(cluster: Deployment) -> None:
    """One small request has 200 zstd batches that a topic without compression stores as 1 MB each, in 128 MiB."""
    cluster.limit_memory(SMALL_MIB)
    cluster.start()
    cluster.create("unpacked", PACKED_RECORDS, {"compression.type": "uncompressed"}, leader=cluster.controller)
    connection = wire.Connection(cluster.controller.bootstrap)
    connection.socket.settimeout(120)
    connection.socket.sendall(wire.produce_frame_to("unpacked", range(PACKED_RECORDS), packed_record(), -1, 120_000))
    equal(connection.produced()[0], 0, "the error code of the first partition")
    cluster.check_records("unpacked", PACKED_RECORDS)


def export(cluster: Deployment, search: str) -> tuple[int, str | None]:
    """Download an export of the packed topic. Return the number of its records, and the error with which it ended."""
    url = f"http://127.0.0.1:{cluster.controller.port + CONSOLE}/topic/export?topic=packed&q={search}"
    count = 0
    with DIRECT.open(url, timeout=120) as response:
        for line in response:
            if len(line) < PACKED_VALUE_BYTES:
                return count, json.loads(line)["error"]
            count += 1
    return count, None


def console(cluster: Deployment) -> None:
    """The console shows and exports 12 partitions that unpack to 200 MB each, in 512 MiB."""
    cluster.limit_memory(512)
    cluster.start()
    write_packed_topic(cluster, PACKED_PARTITIONS)
    status, page = http(cluster.controller.bootstrap, CONSOLE, "/topic/records?topic=packed")
    equal(status, 200, "the status of the records page")
    true("vvvvvvvv" in page, "the records page shows no record")
    equal(export(cluster, "needle"), (PACKED_PARTITIONS, None), "the record count and the error of the filtered export")
    if cluster.is_full_size:
        equal(export(cluster, ""), (PACKED_PARTITIONS * PACKED_RECORDS, None), "the record count and the error of the whole export")


def console_in_128_mib(cluster: Deployment) -> None:
    """The same page and export in 128 MiB, which is less than one batch. They may report an error, but not omit records silently."""
    cluster.limit_memory(SMALL_MIB)
    cluster.start()
    partitions = cluster.size(2, PACKED_PARTITIONS)
    write_packed_topic(cluster, partitions)
    status, page = http(cluster.controller.bootstrap, CONSOLE, "/topic/records?topic=packed")
    true(status, f"the records page has no response: {page[:100]}")
    count, error = export(cluster, "needle")
    cluster.note(f"page status {status}, {count} records exported, error: {error}")
    true(error or count == partitions, "the export is incomplete and reports no error")
