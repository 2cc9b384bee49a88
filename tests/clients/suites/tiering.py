"""Tiered storage against MinIO, on one node and on three, with librdkafka and Kafka's Java client.

The suite starts its own servers. Every read is compared with the offsets, timestamps and checksums of the acknowledged writes.
"""
import concurrent.futures
import contextlib
import functools
import pathlib
import re
import shutil
import time
from collections.abc import Callable

from confluent_kafka import ElectionType, ShareConsumer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic, PartitionMetadata

import harness
from checks import SERVER, applied, check, equal, finish, true
from harness import read_url, stores
from tiering_clients import QUIET, Java, Librdkafka, Partition, Record, record_of

LATEST, EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD = -1, -2, -4, -5, -6
BROKER_SETTINGS = [
    "remote.log.manager.task.interval.ms=100", "log.retention.check.interval.ms=100", "log.initial.task.delay.ms=0",
    "milena.tier.backup.interval.ms=1000", "milena.tier.request.timeout.ms=3000", "broker.session.timeout.ms=3000",
    "broker.heartbeat.interval.ms=500", "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1",
    "share.coordinator.state.topic.num.partitions=1", "milena.console=off", "milena.tier.delete.delay.ms=0",
]
TOPIC_SETTINGS = {"remote.storage.enable": "true", "segment.bytes": "1048576", "local.retention.bytes": "1",
                  "file.delete.delay.ms": "200"}
# More than a segment holds, so every transaction ends in a later segment than it begins.
RECORDS = 150
GROUP_OFFSET = 123
BEGAN = int(time.time())


wait_until = functools.partial(harness.wait_until, seconds=60, every=0.02)


class Deployment:
    """A broker or a cluster with its bucket. The topic `events` lasts through all checks; `kills` is deleted."""

    def __init__(self, kind: type[harness.Milena | harness.Cluster], bucket: str, store: stores.Minio, java: Java) -> None:
        self.bucket = bucket
        self.store = store
        self.java = java
        self.librdkafka = Librdkafka()
        self.clients = [self.librdkafka, java]
        self.server = kind(pathlib.Path.cwd() / bucket, [*BROKER_SETTINGS, *store.create_bucket(bucket)])
        self.nodes = self.server.nodes
        self.http = {node: f"127.0.0.1:{harness.free_port()}" for node in self.nodes}
        for node, address in self.http.items():
            node.overrides.append(f"milena.http.listener={address}")
        self.brokers = ",".join(node.bootstrap for node in self.nodes)
        self.events = [Partition(self.brokers, "events", index) for index in range(2)]
        self.kills = Partition(self.brokers, "kills", 0)

    def start(self) -> None:
        self.server.start()
        self.admin = AdminClient({"bootstrap.servers": self.brokers, **QUIET})
        wait_until("all brokers are registered", lambda: len(self.admin.list_topics(timeout=30).brokers) == len(self.nodes))

    def create(self, topic: str, partitions: int) -> None:
        applied(self.admin.create_topics([NewTopic(topic, partitions, config=TOPIC_SETTINGS)]), server=self.server)

    def milena(self, *arguments: str) -> str:
        return harness.milena(*arguments).stdout

    def metadata(self, partition: Partition) -> PartitionMetadata | None:
        """Return the state of a partition, or None unless all its replicas are in sync."""
        topic = harness.retry_read(lambda: self.admin.list_topics(timeout=30)).topics.get(partition.topic)
        state = topic and topic.partitions.get(partition.index)
        return state if state and state.leader > 0 and len(state.isrs) == len(state.replicas) else None

    def in_sync(self, partition: Partition) -> PartitionMetadata:
        return wait_until("all replicas are in sync", lambda: self.metadata(partition))

    def leader(self, partition: Partition) -> harness.Broker:
        return self.nodes[self.in_sync(partition).leader - 1]

    def metric(self, node: harness.Broker, name: str) -> float:
        """Return a broker's total of one of Kafka's tier metrics, or the value of one of Milena's."""
        page = read_url(f"http://{self.http[node]}/metrics")
        found = re.search(rf"^(?:kafka_server_brokertopicmetrics|milena_tier)_{name}(?:_total)? (\S+)", page, re.MULTILINE)
        true(found, f"no metric {name}")
        return float(found[1])

    def segments(self, node: harness.Broker, partition: Partition) -> list[int]:
        """Return the base offsets of the segments on a broker's disk."""
        return sorted(int(path.stem) for path in harness.list_files(node.data_dir, f"{partition.topic}-{partition.index}/*.log"))

    def objects(self) -> set[str]:
        return {key for key in self.store.keys(self.bucket) if key.startswith("topics/")}

    def wait_for_tiering(self, partition: Partition) -> int:
        """Wait until the leader has only its active segment, and return the base offset of that segment."""
        wait_until("closed segments are deleted locally", lambda: len(self.segments(self.leader(partition), partition)) == 1)
        (border,) = self.segments(self.leader(partition), partition)
        true(border > 0, "no segment was closed")
        return border

    def verify_reads(self, partition: Partition, start: int = 0, isolation: str = "read_committed") -> None:
        end = max(partition.records).offset + 1
        expected = partition.expected(start, isolation)
        for client in self.clients:
            found = client.read(partition, start, end, isolation)
            difference = next((pair for pair in zip(found, expected, strict=False) if pair[0] != pair[1]), None)
            equal((len(found), difference), (len(expected), None),
                  f"{client.name}, {isolation} from offset {start}: the count and first difference")

    def transactions(self) -> None:
        """transactions of both clients are uploaded, and their segments are deleted locally"""
        self.create("events", 2)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            outcomes = ["commit", "abort", "commit", "abort", "commit"]
            list(pool.map(lambda client, partition: client.write(partition, RECORDS, outcomes), self.clients, self.events))
        consumer = self.librdkafka.consumer(self.events[0])
        consumer.commit(offsets=[TopicPartition("events", 0, GROUP_OFFSET)], asynchronous=False)
        consumer.close()
        for partition in self.events:
            self.wait_for_tiering(partition)
            wait_until("followers delete uploaded segments", lambda: all(self.segments(node, partition)[0] > 0 for node in self.nodes))

    def list_offsets(self) -> None:
        """ListOffsets returns the log start, the local start, the last tiered and the first pending offset"""
        for partition in self.events:
            border = self.wait_for_tiering(partition)
            found = self.java.offsets(partition, EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD)
            equal(found, [0, border, border - 1, border], "the list of offsets")

    def reads(self) -> None:
        """both clients read across the border, with and without aborted records"""
        for partition in self.events:
            self.verify_reads(partition, 0, "read_uncommitted")
            self.verify_reads(partition)
            # The transaction began in an earlier segment.
            self.verify_reads(partition, sorted(partition.aborted)[RECORDS - 5].offset)
        self.verify_reads(self.events[0], self.wait_for_tiering(self.events[0]) - 1)

    def timestamps(self) -> None:
        """both clients find offsets by time on both sides of the border"""
        for partition in self.events:
            border = self.wait_for_tiering(partition)
            records = sorted(partition.records)
            samples = [*records[::97], *(record for record in records if abs(record.offset - border) <= 1), records[-1]]
            times = [1, *(record.timestamp for record in samples)]
            expected = [next(record.offset for record in records if record.timestamp >= time) for time in times]
            for client in self.clients:
                equal(client.offsets(partition, *times), expected, f"{client.name}: the list of offsets")

    def share_reads(self) -> None:
        """share groups start in the tier, by offset and by time, with and without aborted records"""
        for isolation, reset in [("read_committed", "earliest"), ("read_uncommitted", "by_duration:P1D")]:
            self.milena("configs", "--bootstrap-server", self.nodes[0].bootstrap, "--group", isolation,
                        "--add-config", f"share.isolation.level={isolation},share.auto.offset.reset={reset}")
            expected = {(it.index, record) for it in self.events for record in it.expected(0, isolation)}
            found: set[tuple[int, Record]] = set()
            with ShareConsumer({"bootstrap.servers": self.brokers, "group.id": isolation, **QUIET}) as consumer:
                consumer.subscribe(["events"])
                wait_until("all records are delivered",
                      lambda: found.update((it.partition(), record_of(it)) for it in consumer.poll(0.2)) or found >= expected)
            equal(found - expected, set(), "the set of unexpected records")

    def kill_leader_while_writing(self, is_due: Callable[[harness.Broker], bool]) -> None:
        leader = self.leader(self.kills)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            writes = [pool.submit(client.write, self.kills, 3 * RECORDS, ["plain"]) for client in self.clients]
            try:
                wait_until("the leader uploads", lambda: is_due(leader))
                leader.kill()
            finally:
                self.store.resume()
            leader.start()
            for write in writes:
                write.result()

    def leader_kills(self) -> None:
        """kill -9 of the leader during uploads loses and repeats no record"""
        self.objects_of_events = self.objects()
        self.create("kills", 1)
        # The first kill follows a segment's first object. At the second, the store holds a request that it has not read yet.
        self.kill_leader_while_writing(lambda _: self.objects_of_kills())
        self.wait_for_tiering(self.kills)
        started = self.metric(self.leader(self.kills), "remotecopyrequests")
        failed = self.metric(self.leader(self.kills), "remotecopyerrors")

        def is_uploading(leader: harness.Broker) -> bool:
            # If the leader notices the paused store before a segment is full, its uploads fail without a request.
            is_retrying = self.metric(leader, "remotecopyerrors") > failed and len(self.segments(leader, self.kills)) > 1
            return is_retrying or self.metric(leader, "remotecopyrequests") > started

        self.store.pause()
        self.kill_leader_while_writing(is_uploading)
        self.wait_for_tiering(self.kills)
        self.verify_reads(self.kills)

    def objects_of_kills(self) -> set[str]:
        other_topics = {key.split("/")[1] for key in self.objects_of_events}
        return {key for key in self.objects() if key.split("/")[1] not in other_topics}

    def emptied_replica(self) -> None:
        """an emptied replica copies only the local tail, and then serves the whole log as leader"""
        partition = self.events[0]
        border = self.wait_for_tiering(partition)
        preferred = self.in_sync(partition).replicas[0]
        node = self.nodes[preferred - 1]
        node.stop()
        shutil.rmtree(node.data_dir)
        node.start()
        wait_until("the replica has a log", lambda: any(self.segments(node, partition)))
        self.in_sync(partition)
        equal(self.segments(node, partition)[0], border, "the first offset on the new disk")
        equal(self.metric(node, "remotefetchbytes"), 0, "the size of the records that the replica downloaded")
        self.admin.elect_leaders(ElectionType.PREFERRED, [TopicPartition("events", 0)]).result(30)
        wait_until("the replica leads", lambda: self.leader(partition) is node)
        self.verify_reads(partition)
        true(self.metric(node, "remotefetchbytes") > 0, "the new leader did not read from the store")

    def outage(self) -> None:
        """without the store, produce and hot reads continue, the failure is reported, and uploads resume later"""
        border = self.wait_for_tiering(self.kills)
        leader = self.leader(self.kills)
        errors = self.metric(leader, "remotecopyerrors")

        def why() -> str:
            return self.milena("why", "--bootstrap-server", leader.bootstrap, "partition", "kills-0")

        # A broker that has just started knows of no backup until it has read the store.
        wait_until("all brokers report a backup", lambda: all(self.metric(node, "backup_timestamp_seconds") for node in self.nodes))
        self.store.kill()
        try:
            for client in self.clients:
                client.write(self.kills, RECORDS, ["plain"])
            wait_until("the metrics count a failed upload", lambda: self.metric(leader, "remotecopyerrors") > errors)
            true(self.metric(leader, "remotecopylagbytes") > 0, "the metrics show no upload lag")
            for node, name in [(leader, "oldest_pending"), *((node, "backup") for node in self.nodes)]:
                true(BEGAN <= self.metric(node, f"{name}_timestamp_seconds") <= time.time(), f"the metric of the {name} time is wrong")
            text = why()
            true("cannot upload" in text and "is unavailable" in text, f"milena why does not name the failure: {text}")
            true("is unavailable" in leader.log.read_text(), "the log does not name the failure")
            equal(self.segments(leader, self.kills)[0], border, "the first local offset")
            self.verify_reads(self.kills, border)
        finally:
            self.store.start()
        true(self.wait_for_tiering(self.kills) > border, "the tier did not grow")
        wait_until("milena why reports no failure", lambda: "cannot upload" not in why())
        self.verify_reads(self.kills)

    def deletion(self) -> None:
        """DeleteRecords and the purge of a topic remove the topic's objects, and no others"""
        def delete_before(offset: int) -> None:
            (future,) = self.admin.delete_records([TopicPartition("kills", 0, offset)]).values()
            equal(future.result(30).low_watermark, offset, "the low watermark")

        def remote_segments() -> list[int]:
            return sorted({int(key.split("/")[4].split("-")[0]) for key in self.objects_of_kills() if "/segments/" in key})

        middle = self.wait_for_tiering(self.kills) // 2
        first_kept = max(base for base in remote_segments() if base <= middle)
        delete_before(middle)
        wait_until("segments below the log start are deleted", lambda: remote_segments()[0] >= first_kept)
        equal(self.java.offsets(self.kills, EARLIEST, 1), [middle, middle], "the log start and the first offset by time")
        self.verify_reads(self.kills, middle)
        delete_before(*self.java.offsets(self.kills, LATEST))
        wait_until("all remote segments are deleted", lambda: not remote_segments())
        self.librdkafka.write(self.kills, 2 * RECORDS, ["plain"])
        wait_until("uploads continue in the emptied tier", remote_segments)
        self.admin.delete_topics(["kills"])["kills"].result(30)
        self.milena("topics", "--bootstrap-server", self.nodes[0].bootstrap, "--purge", "--topic", "kills")
        wait_until("the topic's objects are deleted", lambda: not self.objects_of_kills())
        equal({key for key in self.objects_of_events if "/segments/" in key} - self.objects(), set(), "the set of lost objects")

    def restore(self) -> None:
        """after the loss of all disks, the bucket restores records, configuration and group offsets"""
        borders = [self.java.offsets(partition, EARLIEST_PENDING_UPLOAD)[0] for partition in self.events]
        subscription = ["configs", "--bootstrap-server", self.nodes[0].bootstrap, "--entity-type", "client-metrics", "--entity-name", "all"]
        self.milena(*subscription, "--alter", "--add-config", "interval.ms=4321")
        backups = {key for key in self.store.keys(self.bucket) if key.startswith("backups/cluster/")}
        wait_until("a later backup exists", lambda: sum(key > max(backups) for key in self.store.keys(self.bucket) if key.startswith("backups/cluster/")) > 1)
        self.server.kill()
        for node in self.nodes:
            shutil.rmtree(node.data_dir)
        first = self.nodes[0]
        properties = first.directory / "server.properties"
        properties.write_text("\n".join([f"listeners=PLAINTEXT://{first.bootstrap}", f"log.dirs={first.data_dir}", *first.overrides]))
        self.milena("storage", "verify", "--bucket", str(properties))
        true("events" in self.milena("storage", "restore", str(properties)), "the listing lacks the topic")
        true(not first.data_dir.exists(), "the listing created the log directory")
        self.milena("storage", "restore", str(properties), "--execute", "--add-scram", "SCRAM-SHA-256=[name=rescuer,password=secret]")
        self.start()
        true("interval.ms=4321" in self.milena(*subscription, "--describe"), "the subscription is lost")
        wait_until("the user exists", lambda: "rescuer" in self.admin.describe_user_scram_credentials().result(30))
        consumer = self.librdkafka.consumer(self.events[0])
        equal(harness.retry_read(lambda: consumer.committed([TopicPartition("events", 0)], 60))[0].offset, GROUP_OFFSET, "the group's offset")
        consumer.close()
        described = self.milena("topics", "--bootstrap-server", first.bootstrap, "--describe", "--topic", "events")
        true("local.retention.bytes=1" in described, f"the topic lost its configuration: {described}")
        for client, partition, border in zip(self.clients, self.events, borders, strict=True):
            partition.records = [record for record in partition.records if record.offset < border]
            client.write(partition, 1, ["plain"])
            equal(partition.records[-1].offset, border, "the offset of the first new record")
            self.verify_reads(partition)

    def run(self, label: str) -> None:
        replication = [self.emptied_replica] if len(self.nodes) > 1 else []
        try:
            self.start()
            for step in [self.transactions, self.list_offsets, self.reads, self.timestamps, self.share_reads, self.leader_kills,
                         *replication, self.outage, self.deletion, self.restore]:
                with check(f"{label}: {step.__doc__}"):
                    step()
            with check(f"{label}: the brokers stop cleanly, and their logs contain no panic and no secret"):
                self.server.stop()
                for node in self.nodes:
                    equal(node.process.returncode, 0, "the exit status")
                    equal(re.findall(f".*(?:panicked|{stores.SECRET_KEY}).*", node.log.read_text()), [], "the list of such lines")
        finally:
            self.server.kill()


def main() -> None:
    if SERVER == "kafka":
        print("skip (whole suite) Apache Kafka needs a plugin for object stores")
        return
    with contextlib.ExitStack() as cleanup:
        java = Java()
        cleanup.callback(java.process.kill)
        store = stores.Minio(pathlib.Path.cwd() / "minio")
        store.start()
        cleanup.callback(store.kill)
        Deployment(harness.Milena, "single", store, java).run("one node")
        Deployment(harness.Cluster, "cluster", store, java).run("three nodes")


main()
finish()
