"""Acknowledged records survive while the server is killed, stopped and restarted under load.

Every record is then read back once, in order and at its acknowledged offset. Kafka's DumpLogSegments checks every
segment, and segments are moved between Apache Kafka and the server under test in both directions.
"""
import collections
import os
import pathlib
import shutil
import struct
import subprocess
import threading
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

import harness
from checks import BOOTSTRAP, SERVER, Skip, applied, check, control, equal, finish, true

TOPIC = "durable"
PARTITIONS = 4
DATA_DIR = pathlib.Path(os.environ["DATA_DIR"])
SIGNALS = ["kill", "stop", "kill", "kill"]
ROUND_SECONDS = 2


class Writer(threading.Thread):
    """An idempotent producer that writes continuously. `acknowledged` holds (partition, offset, value) in delivery order."""

    def __init__(self, name, codec, bootstrap=BOOTSTRAP, pause=0.0005):
        super().__init__(daemon=True)
        self.name, self.pause = name, pause
        self.producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "acks": "all",
                                  "compression.type": codec, "linger.ms": 2, "message.timeout.ms": 120000,
                                  "reconnect.backoff.max.ms": 200, "retry.backoff.ms": 50})
        self.acknowledged, self.errors = [], []
        self.sent = collections.Counter()
        self.halted = threading.Event()
        self.left = None

    def told(self, error, message):
        if error:
            self.errors.append(str(error))
        else:
            self.acknowledged.append((message.partition(), message.offset(), message.value()))

    def run(self):
        number = 0
        while not self.halted.is_set():
            partition = number % PARTITIONS
            value = b"%s %d %d " % (self.name.encode(), partition, self.sent[partition])
            try:
                self.producer.produce(TOPIC, value + b"z" * (number % 1500), partition=partition, on_delivery=self.told)
                self.sent[partition] += 1
                number += 1
            except BufferError:
                pass
            except KafkaException as fatal:
                self.errors.append(str(fatal))
                break
            self.producer.poll(0)
            time.sleep(self.pause)
        self.left = self.producer.flush(90)


def read_all(topic, partition, bootstrap=BOOTSTRAP):
    """Return (offset, value) of every record in the partition."""
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "unused", "enable.auto.commit": False,
                         "enable.partition.eof": True, "auto.offset.reset": "error", "check.crcs": True, "fetch.wait.max.ms": 20})
    consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING)])
    records = []
    deadline = time.monotonic() + 60
    try:
        while True:
            true(time.monotonic() < deadline, f"partition {partition}: {len(records)} records after 60 s")
            for message in consumer.consume(1000, 0.5):
                if message.error():
                    if message.error().code() == KafkaError._PARTITION_EOF:
                        return records
                    # Without a coordinator, librdkafka reports this error once to a consumer with a group.id and keeps reading.
                    if SERVER == "milena" and "FindCoordinator" in message.error().str():
                        continue
                    raise KafkaException(message.error())
                records.append((message.offset(), message.value()))
    finally:
        consumer.close()


def create(topic, partitions, bootstrap=BOOTSTRAP, **config):
    admin = AdminClient({"bootstrap.servers": bootstrap})
    applied(admin.create_topics([NewTopic(topic, partitions, 1, config=config)]), server=None if bootstrap == BOOTSTRAP else other)


def everything_is_there(writers):
    """Check that every acknowledged record is at its offset, without duplicates or gaps, and in each writer's order."""
    count = 0
    for partition in range(PARTITIONS):
        records = read_all(TOPIC, partition)
        equal([offset for offset, _ in records], list(range(len(records))), f"offsets of partition {partition}")
        found = dict(records)
        for writer in writers:
            for where, offset, value in writer.acknowledged:
                if where == partition and found.get(offset) != value:
                    raise AssertionError(f"{partition}:{offset} is {found.get(offset)!r:.60}, acknowledged {value!r:.60}")
            numbers = [int(value.split()[2]) for _, value in records if value.split()[0] == writer.name.encode()]
            equal(numbers, list(range(len(numbers))), f"order of {writer.name} in partition {partition}")
            equal(len(numbers), writer.sent[partition], f"number of records of {writer.name}")
        count += len(records)
    return count


COMPLAINTS = ("mismatch", "corrupt", "exception", "isvalid: false", "invalid", "not valid", "error", "found timestamp",
              "did not pass")


def dump(files):
    """Run DumpLogSegments on these files, and fail if it reports a problem."""
    command = ["java", f"-Dlog4j2.configurationFile={os.environ['LOG4J']}", "-cp", os.environ["KAFKA_JARS"],
               "org.apache.kafka.tools.DumpLogSegments", "--deep-iteration", "--print-data-log"]
    found = subprocess.run([*command, "--files", ",".join(map(str, files))], capture_output=True, text=True, timeout=120)
    complaints = []
    log = ""
    for line in (found.stdout + found.stderr).splitlines():
        text = line.lower()
        if line.startswith("Non-consecutive offsets in "):
            log = line.rsplit("/", 1)[1]
        elif " is followed by " in line:
            # Kafka 4.3's tool reports this for the first record of every segment whose base offset is not 0.
            if line.split() != ["-1", "is", "followed", "by", str(int(log.split(".")[0]))]:
                complaints.append(f"{log}: {line.strip()}")
        elif "payload:" not in line and any(word in text for word in COMPLAINTS):
            complaints.append(line)
    true(found.returncode == 0 and not complaints, f"status {found.returncode}: {' / '.join(complaints[:4])}"
         f"{found.stderr[-300:]}")
    return found.stdout


writers = [Writer("plain", "none"), Writer("packed", "lz4")]
total = 0

with check("producers survive " + ", ".join(SIGNALS) + " and have every record acknowledged"):
    create(TOPIC, PARTITIONS, **{"segment.bytes": str(1 << 20), "index.interval.bytes": "1024"})
    for writer in writers:
        writer.start()
    for signal in SIGNALS:
        time.sleep(ROUND_SECONDS)
        control(signal)
        control("start")
    time.sleep(ROUND_SECONDS)
    for writer in writers:
        writer.halted.set()
    for writer in writers:
        writer.join(120)
        equal(writer.errors, [], "errors")
        equal(writer.left, 0, "records never acknowledged")
        equal(len(writer.acknowledged), sum(writer.sent.values()), "acknowledged")

with check("every record is read back once, in order, at its acknowledged offset"):
    total = everything_is_there(writers)
    true(total > 1000, f"only {total} records")

with check("every record is read back after a clean restart"):
    control("stop")
    control("start")
    equal(everything_is_there(writers), total)

with check("every record is read back after kill -9 with indexes, snapshots and checkpoints deleted"):
    control("kill")
    for folder in DATA_DIR.glob(f"{TOPIC}-*"):
        for pattern in ("*.index", "*.timeindex", "*.snapshot"):
            for file in folder.glob(pattern):
                file.unlink()
    for name in ("recovery-point-offset-checkpoint", "log-start-offset-checkpoint", "replication-offset-checkpoint"):
        (DATA_DIR / name).unlink(missing_ok=True)
    control("start")
    equal(everything_is_there(writers), total)

control("stop")

with check("DumpLogSegments reads every segment, index and snapshot without errors"):
    printed = segments = 0
    for folder in sorted(DATA_DIR.glob(f"{TOPIC}-*")):
        logs = sorted(folder.glob("*.log"))
        segments += len(logs)
        files = [f for f in sorted(folder.iterdir()) if f.suffix in (".log", ".index", ".timeindex", ".snapshot")]
        said = dump(files)
        printed += sum(1 for line in said.splitlines() if line.startswith("| offset: "))
    equal(printed, total, "records printed")
    true(segments > PARTITIONS, f"{segments} segments: none was rolled")

with check("DumpLogSegments --index-sanity-check passes every index"):
    indexes = [f for folder in DATA_DIR.glob(f"{TOPIC}-*") for f in folder.iterdir()
               if f.suffix in (".index", ".timeindex")]
    command = ["java", f"-Dlog4j2.configurationFile={os.environ['LOG4J']}", "-cp", os.environ["KAFKA_JARS"],
               "org.apache.kafka.tools.DumpLogSegments", "--index-sanity-check", "--files", ",".join(map(str, indexes))]
    said = subprocess.run(command, capture_output=True, text=True, timeout=120)
    passed = said.stdout.count("passed sanity check") + said.stdout.count(" is empty.")
    equal(passed, len(indexes), f"passed: {said.stderr[-300:]}")


def move(source, target):
    """Replace the segments of one partition directory with those of another. The target keeps its topic id."""
    for file in target.iterdir():
        if file.name != "partition.metadata":
            file.unlink()
    for file in source.iterdir():
        if file.name != "partition.metadata":
            shutil.copy(file, target / file.name)


def produced_by(bootstrap, topic):
    """Create a topic, write records with each codec, and return them."""
    create(topic, 1, bootstrap, **{"segment.bytes": str(1 << 20)})
    values = []
    for codec in ("none", "gzip", "snappy", "lz4", "zstd"):
        producer = Producer({"bootstrap.servers": bootstrap, "compression.type": codec, "enable.idempotence": True})
        for number in range(1500):
            values.append(b"%s %d " % (codec.encode(), number) + os.urandom(300))
            producer.produce(topic, values[-1], partition=0)
            producer.poll(0)
            if number % 500 == 499:
                producer.flush(30)
        equal(producer.flush(30), 0, "records not delivered")
    return list(enumerate(values))


def batches_of(segment):
    """List the batches of a segment as (position, base offset, next offset)."""
    data, position = segment.read_bytes(), 0
    while position < len(data):
        first, length = struct.unpack_from(">qi", data, position)
        last_delta, = struct.unpack_from(">i", data, position + 23)
        yield position, first, first + last_delta + 1
        position += 12 + length


def turn_bit(file, position):
    with open(file, "r+b") as opened:
        opened.seek(position)
        byte = opened.read(1)[0]
        opened.seek(position)
        opened.write(bytes([byte ^ 4]))


with check("a corrupt batch is reported by storage verify, returns CORRUPT_MESSAGE, and can be skipped by seeking"):
    if SERVER != "milena":
        raise Skip("Apache Kafka serves corrupt bytes and leaves detection to its clients")
    control("start")
    create("rotten", 1, **{"segment.bytes": str(1 << 20)})
    producer = Producer({"bootstrap.servers": BOOTSTRAP, "linger.ms": 1000})
    for number in range(3000):
        producer.produce("rotten", b"%d " % number + b"r" * 600, partition=0)
        if number % 100 == 99:
            equal(producer.flush(30), 0)
    control("stop")
    segment = DATA_DIR / "rotten-0" / f"{0:020}.log"
    position, first, behind = list(batches_of(segment))[3]
    # Corrupt the magic byte, which is detected without verifying the checksum.
    turn_bit(segment, position + 16)
    verify = [str(harness.milena_binary()), "storage", "verify", str(DATA_DIR / "rotten-0")]
    said = subprocess.run(verify, capture_output=True, text=True, timeout=60)
    equal(said.returncode, 1, f"the status, with {said.stdout}")
    true(f"bytes {position} to " in said.stdout and f"offsets {first} to {behind}" in said.stdout, said.stdout)
    control("start")
    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": "rot", "enable.auto.commit": False})
    consumer.assign([TopicPartition("rotten", 0, 0)])
    read, deadline = [], time.monotonic() + 30
    while time.monotonic() < deadline:
        message = consumer.poll(1)
        # Negative codes are librdkafka's local errors, caused by the server restart.
        if message is not None and message.error() and message.error().code() > 0:
            equal(message.error().code(), KafkaError.INVALID_MSG)
            break
        read += [message.offset()] if message is not None and not message.error() else []
    else:
        true(False, f"no error after {len(read)} records")
    equal(read, list(range(first)), "the offsets before the corrupt batch")
    consumer.seek(TopicPartition("rotten", 0, behind))
    read, deadline = [], time.monotonic() + 30
    while (not read or read[-1] < 2999) and time.monotonic() < deadline:
        message = consumer.poll(1)
        # Errors for the position before the seek may still be queued.
        if message is not None and not message.error():
            read.append(message.offset())
    equal(read, list(range(behind, 3000)), "the offsets after the corrupt batch")
    consumer.close()
    control("stop")
    turn_bit(segment, position + 16)
    said = subprocess.run(verify, capture_output=True, text=True, timeout=60)
    equal(said.returncode, 0, f"the status after the repair, with {said.stdout}")
    control("start")
    equal([offset for offset, _ in read_all("rotten", 0)], list(range(3000)))
if SERVER == "milena":
    # Restore the server state that the previous checks left.
    control("stop")


other = harness.Kafka(DATA_DIR.parent / "other-kafka")

try:
    with check("segments written by Apache Kafka are read back here"):
        other.start()
        theirs = produced_by(other.bootstrap, "theirs")
        control("start")
        create("theirs", 1)
        producer = Producer({"bootstrap.servers": BOOTSTRAP})
        producer.produce("theirs", b"to have its directory", partition=0)
        equal(producer.flush(20), 0)
        del producer
        other.stop()
        control("stop")
        move(other.data_dir / "theirs-0", DATA_DIR / "theirs-0")
        control("start")
        equal(read_all("theirs", 0), theirs)
        producer = Producer({"bootstrap.servers": BOOTSTRAP})
        told = []
        producer.produce("theirs", b"next", partition=0, on_delivery=lambda error, message: told.append(message.offset()))
        producer.flush(20)
        equal(told, [len(theirs)], "the next offset")

    with check("segments written here are read back by Apache Kafka"):
        ours = produced_by(BOOTSTRAP, "ours")
        control("stop")
        other.start()
        create("ours", 1, other.bootstrap)
        other.stop()
        move(DATA_DIR / "ours-0", other.data_dir / "ours-0")
        other.start()
        equal(read_all("ours", 0, other.bootstrap), ours)
finally:
    other.stop()
finish()
