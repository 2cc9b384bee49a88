"""The librdkafka side of a steady load. traffic.py starts it and describes its output.

    rdkafka_client.py produce|consume|drain|fill key=value…

Keys that contain a dot are client properties. A value starts with the monotonic time at which its record was due.
"""
import collections
import gc
import random
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaError, Message, Producer

BUCKET_NS = 50_000
REPORT_NS = 100_000_000
TICK_SECONDS = 0.001
TIMEOUT_SECONDS = 120

Options = dict[str, str]


def properties(options: Options) -> dict[str, object]:
    return {key: value for key, value in options.items() if "." in key}


def payloads(options: Options) -> list[bytes]:
    """Return 1,024 values without their timestamps: random bytes, or text that compresses to about a third."""
    generator = random.Random(1)
    length = int(options["bytes"]) - 8
    if options["text"] == "no":
        # Large values repeat, so that they fit into memory.
        distinct = [generator.randbytes(length) for _ in range(1024 if length < 1 << 16 else 16)]
        return distinct * (1024 // len(distinct))
    words = [f'"field{number}":"{generator.getrandbits(32):x}",'.encode() for number in range(500)]
    return [b"".join(generator.choices(words, k=length // 10))[:length] for _ in range(1024)]


def new_producer(options: Options) -> Producer:
    def fail(error: KafkaError, _: Message) -> None:
        raise RuntimeError(f"a record was not delivered: {error}")

    return Producer({**properties(options), "acks": "all", "delivery.report.only.error": True, "on_delivery": fail})


def send(producer: Producer, topic: str, value: bytes, key: bytes | None = None) -> None:
    while True:
        try:
            return producer.produce(topic, value, key)
        except BufferError:
            producer.poll(TICK_SECONDS)


def flush(producer: Producer) -> None:
    if producer.flush(TIMEOUT_SECONDS):
        raise RuntimeError("records were not acknowledged")


def produce(options: Options) -> None:
    """Send records on a fixed schedule until the standard input ends."""
    producer = new_producer(options)
    values = payloads(options)
    topic = options["topics"]
    keys = int(options["keys"])
    transaction_records = int(options["transaction_records"])
    interval_ns = 1e9 / int(options["rate"])
    stop = threading.Thread(target=sys.stdin.read, daemon=True)
    stop.start()
    producer.list_topics(topic, TIMEOUT_SECONDS)
    if transaction_records:
        producer.init_transactions(TIMEOUT_SECONDS)
        producer.begin_transaction()
    start = time.monotonic_ns()
    sent = 0
    while stop.is_alive():
        now = time.monotonic_ns()
        while (due := start + int(sent * interval_ns)) <= now:
            send(producer, topic, due.to_bytes(8, "big") + values[sent & 1023], b"%d" % (sent % keys) if keys else None)
            sent += 1
            if transaction_records and sent % transaction_records == 0:
                producer.commit_transaction(TIMEOUT_SECONDS)
                producer.begin_transaction()
        producer.poll(0)
        time.sleep(TICK_SECONDS)
    if transaction_records:
        producer.commit_transaction(TIMEOUT_SECONDS)
    flush(producer)
    print("sent", sent, flush=True)


def fill(options: Options) -> None:
    """Write a backlog at full speed."""
    producer = new_producer(options)
    values = [bytes(8) + value for value in payloads(options)]
    for number in range(int(options["records"])):
        send(producer, options["topics"], values[number & 1023])
    flush(producer)


def subscribe(options: Options) -> Consumer:
    consumer = Consumer(properties(options))
    consumer.subscribe([options["topics"]], on_assign=lambda *_: print("assigned", flush=True))
    return consumer


def consume(options: Options) -> None:
    """Report the latency of every record."""
    consumer = subscribe(options)
    buckets: dict[int, int] = collections.defaultdict(int)
    report_at = time.monotonic_ns()
    while True:
        message = consumer.poll(0.1)
        now = time.monotonic_ns()
        if message is not None:
            if message.error():
                raise RuntimeError(f"a fetch failed: {message.error()}")
            buckets[(now - int.from_bytes(message.value()[:8], "big")) // BUCKET_NS] += 1
        if now >= report_at:
            print("received", *(f"{bucket}:{count}" for bucket, count in buckets.items()), flush=True)
            buckets.clear()
            report_at = now + REPORT_NS


def drain(options: Options) -> None:
    """Read from the start of the topic, at no more than `rate` records per second."""
    consumer = subscribe(options)
    read = 0
    while True:
        if read == 0:
            start = time.monotonic()
        count = sum(not message.error() for message in consumer.consume(500, 0.1))
        read += count
        print("drained", count, flush=True)
        time.sleep(max(0, start + read / int(options["rate"]) - time.monotonic()))


if __name__ == "__main__":
    # A collection would pause the client for milliseconds, and the loops above create no cycles.
    gc.disable()
    commands = {"produce": produce, "consume": consume, "drain": drain, "fill": fill}
    commands[sys.argv[1]](dict(word.split("=", 1) for word in sys.argv[2:]))
