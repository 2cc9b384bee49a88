"""The steady workloads. Every producer uses acks=all and linger.ms=5, and otherwise its client's defaults."""
import dataclasses


@dataclasses.dataclass(frozen=True)
class Workload:
    name: str
    title: str
    client: str = "librdkafka"
    nodes: int = 1
    # Records per second, over all producers.
    rate: int = 30_000
    record_bytes: int = 1024
    # Only the Java client supports several topics or producers.
    topics: int = 1
    producers: int = 1
    # Partitions and consumer groups of each topic.
    partitions: int = 3
    groups: int = 1
    # The number of distinct keys, or 0 for records without keys.
    keys: int = 0
    # The producer's batch.size, or 0 for its default.
    batch_bytes: int = 0
    # The remaining client options need librdkafka.
    codec: str = ""
    tls: bool = False
    transaction_records: int = 0
    # The rate at which one more consumer reads older records from disk.
    drain_rate: int = 0
    topic_settings: tuple[str, ...] = ()
    # A workload with such settings runs only on Milena, on new brokers.
    milena_settings: tuple[str, ...] = ()
    # Whether floor.rs can imitate the workload.
    has_floor: bool = False


MANY = Workload("many", "100 Java producers, 1,000 partitions, 10 groups, 1,000 records/s of 100 B", client="java", rate=1000,
                record_bytes=100, topics=10, producers=100, partitions=100, keys=1_000_000)

# The Java client goes first: it sends ten times as many requests, which warms Kafka's JVM sooner.
COMPARED = [
    Workload("one-java", "One node, Java client", client="java"),
    Workload("one", "One node, librdkafka", has_floor=True),
    Workload("fan-out", "Four consumer groups, 10,000 records/s", rate=10_000, groups=4),
    Workload("compressed", "Text in lz4 batches", codec="lz4"),
    Workload("tls", "TLS, librdkafka", tls=True),
    Workload("backlog", "A backlog is read from disk at 50,000 records/s", drain_rate=50_000),
    MANY,
    Workload("three-java", "Three nodes, Java client", client="java", nodes=3),
    Workload("three", "Three nodes, librdkafka", nodes=3, has_floor=True),
    Workload("three-64k", "Three nodes, librdkafka with batch.size=65536", nodes=3, batch_bytes=65_536, has_floor=True),
    Workload("three-trimmed", "Three nodes, librdkafka, 32 MiB of each log cached", nodes=3,
             milena_settings=(f"milena.log.cache.bytes={32 << 20}",)),
]

SCALE = [
    dataclasses.replace(MANY, name="scale-1", milena_settings=("milena.data.threads=1",)),
    dataclasses.replace(MANY, name="scale-10", title="1,000 Java producers, 10,000 partitions, 100 groups, the same rate",
                        topics=100, producers=1000, milena_settings=("milena.data.threads=1",)),
    dataclasses.replace(MANY, name="scale-threads", title="As scale-1, with two data threads",
                        milena_settings=("milena.data.threads=2",)),
]

IDLE = Workload("idle", "200 records/s over 1,000 partitions", rate=200, record_bytes=100, partitions=1000, keys=1_000_000)

# The loads of `counts`. Their rates are so low that each record is a batch of its own.
COUNTED = [
    IDLE,
    dataclasses.replace(IDLE, name="idle-java", client="java"),
    Workload("replicated", "Three nodes, 100 records/s", nodes=3, rate=100, partitions=24, keys=1_000_000),
    Workload("large", "Three nodes, 10 records/s of 900 KB", nodes=3, rate=10, record_bytes=900_000),
]

SEGMENTS = f"segment.bytes={16 << 20}"
RETENTION = f"retention.bytes={64 << 20}"

# These run together.
SOAK = [
    Workload("retained", "Retention by size", rate=10_000, topic_settings=(SEGMENTS, RETENTION)),
    Workload("compacted", "Compaction", rate=4000, keys=20_000, topic_settings=(SEGMENTS, "cleanup.policy=compact")),
    Workload("transactional", "Twenty transactions per second", rate=2000, transaction_records=100,
             topic_settings=(SEGMENTS, f"retention.bytes={16 << 20}")),
    Workload("tiered", "Tiered storage", rate=4000, topic_settings=(
        SEGMENTS, "remote.storage.enable=true", f"local.retention.bytes={32 << 20}", f"retention.bytes={256 << 20}")),
]
