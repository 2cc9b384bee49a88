#!/usr/bin/env python3
"""Measures how fast consumers read stored records with different values of `fetch.min.bytes`.

    benches/versus/minimum.py [--seconds 5] [--mib 256] [--segment-mib 1024] [--port P] [BINARY...]

Runs Apache Kafka, target/dist/milena and every given binary in turn. librdkafka's consumer reads for a few
seconds or to the end, and Kafka's ConsumerPerformance reads a tenth of the data. Both use the default
`max.partition.fetch.bytes` of 1 MiB. Figures are MB/s.
"""
import argparse
import os
import pathlib
import subprocess
import sys
import tempfile

sys.dont_write_bytecode = True
import brokers  # noqa: E402
import harness  # noqa: E402
import installs  # noqa: E402
from harness import kafka  # noqa: E402

MINIMA = [1, 65_536, 524_288, 1_000_000, 1_048_576, 4_194_304]
TOPIC, RECORD_BYTES = "old", 1024

FILL = """
import os, sys
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
address, topic, records, record_bytes, segment_bytes = sys.argv[1], sys.argv[2], *map(int, sys.argv[3:])
new = NewTopic(topic, 1, 1, config={"segment.bytes": str(segment_bytes), "retention.ms": "-1"})
admin = AdminClient({"bootstrap.servers": address})
admin.create_topics([new])[topic].result()
producer = Producer({"bootstrap.servers": address, "linger.ms": 20, "queue.buffering.max.messages": 10000})
value = os.urandom(record_bytes)
for _ in range(records):
    while True:
        try:
            producer.produce(topic, value, partition=0)
            break
        except BufferError:
            producer.poll(0.1)
assert producer.flush(60) == 0
"""
CONSUME = """
import sys, time
from confluent_kafka import Consumer, TopicPartition
address, topic, records, minimum, seconds = sys.argv[1], sys.argv[2], *map(int, sys.argv[3:])
consumer = Consumer({"bootstrap.servers": address, "group.id": "none", "fetch.min.bytes": minimum,
                     "enable.auto.commit": False})
consumer.assign([TopicPartition(topic, 0, 0)])
size = count = 0
begun = None
while count < records and (begun is None or time.monotonic() - begun < seconds):
    for message in consumer.consume(10000, 1):
        if begun is None:
            begun = time.monotonic()
        assert not message.error(), message.error()
        count, size = count + 1, size + len(message.value())
print(size / (time.monotonic() - begun) / 1e6)
"""


def python(program, *arguments):
    done = subprocess.run([installs.python(), "-c", program, *map(str, arguments)], check=True, stdout=subprocess.PIPE, text=True)
    return done.stdout.strip()


def java_consumer(server, minimum, records):
    command = kafka.java("org.apache.kafka.tools.ConsumerPerformance", "--bootstrap-server", server.bootstrap,
                         "--topic", TOPIC, "--num-records", str(records), "--timeout", "60000", "--hide-header",
                         "--command-property", f"fetch.min.bytes={minimum}")
    done = subprocess.run(command, check=True, capture_output=True, text=True)
    # ..., fetch.time.ms, fetch.MB.sec, fetch.nMsg.sec
    return float(done.stdout.strip().splitlines()[-1].split(",")[-2])


def measure(name, server, asked):
    records = asked.mib * 1024 * 1024 // RECORD_BYTES
    with brokers.running(server):
        python(FILL, server.bootstrap, TOPIC, records, RECORD_BYTES, asked.segment_mib << 20)
        for client, read in (
                ("librdkafka", lambda least: float(python(CONSUME, server.bootstrap, TOPIC, records, least, asked.seconds))),
                ("Java", lambda least: java_consumer(server, least, records // 10))):
            cells = "".join(f"{read(least):12.1f}" for least in MINIMA)
            print(f"{name[-22:]:22} {client:12}{cells}", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="*")
    parser.add_argument("--seconds", type=int, default=5)
    parser.add_argument("--mib", type=int, default=256)
    parser.add_argument("--segment-mib", type=int, default=1024)
    parser.add_argument("--port", type=int, help="the port of each server; Kafka's controller uses the next (default: any free port)")
    asked = parser.parse_args()
    print(f"{'':22} {'':12}" + "".join(f"{least:12}" for least in MINIMA))
    with tempfile.TemporaryDirectory(prefix="milena-minimum-") as directory:
        directory = pathlib.Path(directory)
        measure(f"Kafka {kafka.VERSION}", brokers.broker("kafka", directory / "kafka", port=asked.port), asked)
        for number, binary in enumerate([str(harness.milena_binary()), *asked.binaries]):
            os.environ["MILENA_BIN"] = binary
            measure(binary, brokers.broker("milena", directory / str(number), port=asked.port), asked)


if __name__ == "__main__":
    main()
