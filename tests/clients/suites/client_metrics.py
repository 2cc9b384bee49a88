"""Java and librdkafka clients push their metrics (KIP-714), and the brokers show them in /metrics."""
import atexit
import os
import re
import subprocess
import sys
from collections.abc import Callable

from confluent_kafka import Consumer, Producer

import harness
from checks import SERVER, check, control, equal, finish, has, true
from harness import MONITORING, read_url
from kafka_tools import TOOLS, tool
from programs import BROKERS, IS_CLUSTER, JAVA, SOON_BACK, create, wait_until

if SERVER == "kafka":
    print("skip (whole suite): Kafka accepts client metrics only with a plug-in")
    finish()
    sys.exit()

TOPIC = "observed"
RECORDS = 50
PORTS = [int(broker.split(":")[1]) + MONITORING for broker in BROKERS.split(",")]
SAMPLE = re.compile(r'[a-zA-Z_]\w*(\{([a-zA-Z_]\w*="([^"\\]|\\["\\n])*",?)*\})? \S+')


def scrape(port: int) -> list[str]:
    return read_url(f"http://127.0.0.1:{port}/metrics").splitlines()


def series(prefix: str, client: str, ports: list[int] = PORTS) -> list[str]:
    """Return the samples of one client whose names start with `prefix`."""
    return [line for port in ports for line in scrape(port) if line.startswith(prefix) and f'{{client_id="{client}",' in line]


def values(name: str, client: str) -> list[float]:
    return [float(line.rpartition(" ")[2]) for line in series(name + "{", client)]


def wait_for(what: str, condition: Callable[[], object]) -> None:
    """Wait for a condition, and serve the librdkafka clients meanwhile."""
    def poll() -> bool:
        consumer.poll(0.2)
        return bool(condition())
    wait_until(what, poll)


def milena(*arguments: str) -> harness.Result:
    return harness.milena("client-metrics", "--bootstrap-server", BROKERS, *arguments, status=None, seconds=90)


def java(name: str, main: str, *arguments: str) -> subprocess.Popen[bytes]:
    """Start one of Kafka's console clients with `name` as its client id."""
    with open(f"{name}.properties", "w") as config:
        config.write(f"client.id={name}\n")
    command = [*JAVA, "-cp", os.environ["KAFKA_JARS"], TOOLS + main, "--bootstrap-server", BROKERS, "--topic", TOPIC,
               "--command-config", f"{name}.properties", *arguments]
    with open(f"{name}.log", "wb") as log:
        process = subprocess.Popen(command, bufsize=0, stdin=subprocess.PIPE, stdout=log, stderr=log)
    atexit.register(process.kill)
    return process


create(TOPIC, 3)

with check("Kafka's tool and milena create, list and describe subscriptions alike"):
    has(tool(TOOLS + "ClientMetricsCommand", "--alter", "--name", "java", "--metrics", "*", "--interval", "500",
             "--match", "client_software_name=apache-kafka-java,client_id=java-.*"), "Altered client metrics config for java.")
    altered = milena("--alter", "--name", "rd", "--metrics", "org.apache.kafka.producer.,org.apache.kafka.consumer.",
                     "--interval", "500", "--match", "client_id=rd-.*")
    equal(altered.stdout, "Altered client metrics config for rd.\n")
    wait_until("both are listed", lambda: milena("--list").stdout == "java\nrd\n")
    equal(sorted(milena("--describe").stdout.splitlines()), sorted(tool(TOOLS + "ClientMetricsCommand", "--describe").splitlines()))

with check("an invalid selector is rejected"):
    rejected = milena("--alter", "--name", "bad", "--metrics", "*", "--match", "user=alice")
    equal(rejected.returncode, 1)
    has(rejected.stderr, "Illegal client matching pattern: user=alice")
    equal(milena("--list").stdout, "java\nrd\n")

producer = Producer({"bootstrap.servers": BROKERS, "client.id": "rd-producer", **SOON_BACK})
unmatched = Producer({"bootstrap.servers": BROKERS, "client.id": "unmatched"})
consumer = Consumer({"bootstrap.servers": BROKERS, "client.id": "rd-consumer", "group.id": "rd-readers", **SOON_BACK})
consumer.subscribe([TOPIC])
for each in (producer, unmatched):
    each.produce(TOPIC, b"x")
    each.flush(60)

with check("librdkafka: the metrics of a producer and a consumer appear"):
    wait_for("the producer's connections", lambda: sum(values("kafka_client_producer_connection_creation_total", "rd-producer")) >= 1)
    wait_for("the consumer's three partitions", lambda: 3 in values("kafka_client_consumer_coordinator_assigned_partitions", "rd-consumer"))
    has(series("milena_client_info", "rd-consumer")[0], 'client_software_name="confluent-kafka-python"', 'client_source_address="127.0.0.1"')

with check("Java: a producer's counter has the exact total"):
    writer = java("java-producer", "ConsoleProducer")
    assert writer.stdin
    writer.stdin.write(b"x\n" * RECORDS)
    wait_for("the count of sent records", lambda: values("kafka_client_producer_record_send_total", "java-producer") == [RECORDS])
    has(series("kafka_client_producer_topic_record_send_total", "java-producer")[0], f'topic="{TOPIC}"')
    writer.kill()

with check("Java: a consumer's metrics appear, with its group"):
    reader = java("java-consumer", "consumer.ConsoleConsumer", "--group", "java-readers", "--from-beginning")
    consumed = "kafka_client_consumer_fetch_manager_records_consumed_total"
    wait_for("the count of consumed records", lambda: RECORDS + 2 in values(consumed, "java-consumer"))
    has(series("milena_client_info", "java-consumer")[0], 'client_software_name="apache-kafka-java"', 'group_id="java-readers"')

with check("every scrape is well-formed, and has nothing of a client without a subscription"):
    for port in PORTS:
        lines = scrape(port)
        families = [line.split()[2] for line in lines if line.startswith("# TYPE")]
        samples = [line for line in lines if not line.startswith("#")]
        equal(len(set(families)), len(families), "distinct families")
        equal(len({line.rpartition(" ")[0] for line in samples}), len(samples), "distinct series")
        equal([line for line in samples if not SAMPLE.fullmatch(line)], [], "malformed samples")
        true("milena_client_series_dropped_total 0" in samples, "data points were dropped")
    equal(series("", "unmatched"), [])

with check("running clients follow a change and a deletion of their subscriptions"):
    equal(milena("--alter", "--name", "java", "--metrics", consumed.replace("kafka_client_", "org.apache.kafka.").replace("_", ".")).returncode, 0)
    wait_for("only the requested metric", lambda: {line.partition("{")[0] for line in series("kafka_client_", "java-consumer")} == {consumed})
    equal(milena("--delete", "--name", "java").stdout, "Deleted client metrics config for java.\n")
    wait_for("no series", lambda: not series("", "java-consumer"))
    reader.kill()

with check("a client resumes its pushes after its broker is killed"):
    victim = next(port for port in PORTS if series("kafka_client_", "rd-producer", [port]))
    number = f" {PORTS.index(victim) + 1}" if IS_CLUSTER else ""
    control(f"kill{number}")
    if not IS_CLUSTER:
        control("start")
    survivors = [port for port in PORTS if port != victim] or PORTS

    def has_resumed() -> bool:
        producer.produce(TOPIC, b"x")
        return bool(series("kafka_client_", "rd-producer", survivors))
    wait_for("its series", has_resumed)

consumer.close()
finish()
