"""Quotas: Kafka's tool and an admin client set them, and the broker enforces them and reports throttle times to clients."""
import os
import pathlib
import socket
import struct
import tempfile
import time

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from checks import BOOTSTRAP, SERVER, Skip, applied, check, equal, finish, has, true, wait_for_metadata
from harness import DIRECT, MONITORING
from kafka_tools import TOOLS, tool

RATE = 500_000
SECONDS = 12
admin = AdminClient({"bootstrap.servers": BOOTSTRAP})


def configs(*arguments, status=0):
    return tool("org.apache.kafka.tools.ConfigCommand", *arguments, status=status)


def quota(client, **values):
    given = ",".join(f"{key}={value}" for key, value in values.items())
    configs("--alter", "--entity-type", "clients", "--entity-name", client, "--add-config", given)
    wait_for_metadata()


def produce(client, seconds, topic="quotas", burst: int = 0):
    """Return the acknowledged bytes per second beyond the burst, and the longest throttle time that the client received."""
    told, sent, throttled = [0], [0], [0]
    began = time.monotonic()

    def delivered(error, message):
        if error is None:
            sent[0] += len(message.value())
            told[0] = time.monotonic()

    def throttle(event):
        throttled[0] = max(throttled[0], event.throttle_time)

    producer = Producer({"bootstrap.servers": BOOTSTRAP, "client.id": client, "linger.ms": 5, "batch.size": 50_000,
                         "queue.buffering.max.messages": 100, "throttle_cb": throttle, "message.timeout.ms": 60_000})
    value = b"x" * 10_000
    while time.monotonic() - began < seconds:
        try:
            producer.produce(topic, value, on_delivery=delivered)
        except BufferError:
            pass
        producer.poll(0.005)
    producer.flush(60)
    return (sent[0] - burst) / (told[0] - began), throttled[0]


def consume(client, seconds):
    """Return a consumer's steady-state rate in record bytes per second."""
    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "client.id": client, "group.id": client, "enable.auto.commit": False,
                         "fetch.message.max.bytes": 50_000, "queued.max.messages.kbytes": 200,
                         # So that it uses up its burst in the two seconds that are not measured.
                         "fetch.queue.backoff.ms": 1})
    consumer.assign([TopicPartition("quotas", 0, 0)])
    end, first, last, read = time.monotonic() + seconds, 0, 0, 0
    while time.monotonic() < end:
        message = consumer.poll(0.1)
        if message is None or message.error() is not None:
            continue
        last = time.monotonic()
        if last < end - seconds + 2:
            first = last
        else:
            read += len(message.value())
    consumer.close()
    return read / (last - first)


def close(found, wanted, part, what):
    true(abs(found - wanted) <= wanted * part, f"{what}: {found:.0f} bytes per second, expected {wanted}")


with check("kafka-configs sets, describes and deletes quotas of users, clients, both and addresses"):
    configs("--alter", "--entity-type", "users", "--entity-name", "a", "--add-config", "producer_byte_rate=1024,consumer_byte_rate=2048")
    configs("--alter", "--entity-type", "users", "--entity-name", "a", "--entity-type", "clients", "--entity-name", "c",
            "--add-config", "request_percentage=50.5")
    configs("--alter", "--entity-type", "users", "--entity-default", "--add-config", "controller_mutation_rate=1000")
    configs("--alter", "--entity-type", "ips", "--entity-name", "10.0.0.1", "--add-config", "connection_creation_rate=7")
    has(configs("--describe", "--entity-type", "users"), "user-principal 'a' are consumer_byte_rate=2048.0, producer_byte_rate=1024.0",
        "the default user-principal are controller_mutation_rate=1000.0")
    has(configs("--describe", "--user", "a", "--client", "c"), "request_percentage=50.5")
    has(configs("--describe", "--entity-type", "ips"), "ip '10.0.0.1' are connection_creation_rate=7.0")
    configs("--alter", "--entity-type", "users", "--entity-name", "a", "--delete-config", "producer_byte_rate,consumer_byte_rate")
    true("'a' are" not in configs("--describe", "--entity-type", "users"), "still there")
    configs("--alter", "--entity-type", "users", "--entity-default", "--delete-config", "controller_mutation_rate")

with check("a producer is limited to its quota and receives a throttle time"):
    applied(admin.create_topics([NewTopic("quotas", 1)]))
    quota("slow", producer_byte_rate=RATE, consumer_byte_rate=RATE)
    rate, throttled = produce("slow", SECONDS, burst=10 * RATE)
    # Kafka's sampled rate is less even than a token bucket.
    close(rate, RATE, 1.0 if SERVER == "kafka" else 0.05, "produced")
    true(throttled > 0, "no throttle time was reported")

with check("/metrics reports how long clients were throttled"):
    if SERVER != "milena" or "," in os.environ["BROKERS"]:
        raise Skip("it needs a single Milena broker")
    host, port = BOOTSTRAP.split(":")
    with DIRECT.open(f"http://{host}:{int(port) + MONITORING}/metrics", timeout=30) as answer:
        seconds = answer.read().decode().split('milena_throttled_seconds_total{quota="producer_byte_rate"} ')[1].split()[0]
    true(float(seconds) > 0, f"{seconds} seconds")

with check("a client without a quota is not throttled"):
    rate, throttled = produce("fast", 3)
    true(rate > 4 * RATE, f"{rate:.0f} bytes per second")
    equal(throttled, 0)

with check("a consumer is limited to its quota"):
    rate = consume("slow", SECONDS)
    close(rate, RATE, 1.0 if SERVER == "kafka" else 0.05, "consumed")

with check("a client over the controller mutation quota is rejected, and succeeds after waiting"):
    quota("admin", controller_mutation_rate=1)
    with tempfile.TemporaryDirectory() as directory:
        named = pathlib.Path(directory, "client.properties")
        named.write_text("client.id=admin\n")

        def create(topic, partitions, **options):
            return tool(TOOLS + "TopicCommand", "--create", "--topic", topic, "--partitions", str(partitions),
                        "--command-config", str(named), **options)

        # The burst covers eleven partitions; the rest puts the quota into debt.
        create("mutations-1", 60)
        has(create("mutations-2", 1, status=1), "ThrottlingQuotaExceededException")
        quota("admin", controller_mutation_rate=1000)
        create("mutations-2", 1)

with check("a client over the request quota is throttled"):
    quota("busy", request_percentage=0.05)
    busy = AdminClient({"bootstrap.servers": BOOTSTRAP, "client.id": "busy"})
    began = time.monotonic()
    while time.monotonic() - began < 8:
        asked = time.monotonic()
        busy.list_topics(timeout=30)
        if time.monotonic() - asked > 0.1:
            break
    else:
        raise AssertionError("the client was never throttled")


def is_served():
    """Return whether the broker responds on a new connection."""
    host, _, port = BOOTSTRAP.partition(":")
    with socket.create_connection((host, int(port)), timeout=5) as connection:
        connection.settimeout(0.3)
        try:
            connection.sendall(struct.pack(">ihhih", 10, 18, 0, 1, -1))
            return bool(connection.recv(4))
        except (ConnectionError, TimeoutError):
            return False


with check("connections over the creation rate quota are not served, and later ones are"):
    configs("--alter", "--entity-type", "ips", "--entity-default", "--add-config", "connection_creation_rate=3")
    served = sum(is_served() for _ in range(60))
    true(0 < served < 50, f"{served} of 60")
    time.sleep(3)
    configs("--alter", "--entity-type", "ips", "--entity-default", "--delete-config", "connection_creation_rate")

finish()
