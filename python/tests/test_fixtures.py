"""Tests the fixtures and every fault with librdkafka."""

from __future__ import annotations

import json
import socket
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer

import milena

SECONDS_MAX = 60


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + SECONDS_MAX
    while not condition():
        assert time.monotonic() < deadline, "the condition never became true"
        time.sleep(0.02)


def producer_of(kafka: milena.Cluster, settings: dict[str, object] | None = None) -> Producer:
    timeouts = {"socket.timeout.ms": 2000, "request.timeout.ms": 2000, "topic.metadata.refresh.interval.ms": 500}
    return Producer({"bootstrap.servers": kafka.bootstrap_servers, **timeouts, **(settings or {})})


def send(producer: Producer, value: bytes) -> KafkaError | None:
    errors: list[KafkaError | None] = []
    producer.produce("letters", value, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(SECONDS_MAX) == 0
    return errors[0]


def consumer_of(kafka: milena.Cluster, protocol: str = "classic") -> Consumer:
    settings = {"group.id": "readers", "group.protocol": protocol, "auto.offset.reset": "earliest"}
    consumer = Consumer({"bootstrap.servers": kafka.bootstrap_servers, "enable.partition.eof": True, **settings})
    consumer.subscribe(["letters"])
    return consumer


def read_to_end(consumer: Consumer) -> list[bytes | None]:
    values = []
    while not (message := consumer.poll(SECONDS_MAX)).error():
        values.append(message.value())
    assert message.error().code() == KafkaError._PARTITION_EOF
    return values


def stored(kafka: milena.Cluster, protocol: str = "classic") -> list[bytes | None]:
    consumer = consumer_of(kafka, protocol)
    try:
        return read_to_end(consumer)
    finally:
        consumer.close()


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_each_test_has_an_empty_broker(kafka: milena.Cluster, protocol: str) -> None:
    assert send(producer_of(kafka), b"dear Milena") is None
    assert stored(kafka, protocol) == [b"dear Milena"]


@pytest.mark.parametrize("kafka_config", [{"auto.create.topics.enable": False}])
def test_settings_reach_the_broker(kafka: milena.Cluster) -> None:
    assert producer_of(kafka).list_topics("letters", SECONDS_MAX).topics["letters"].error is not None


def test_a_failed_request_has_no_effect(kafka: milena.Cluster) -> None:
    producer = producer_of(kafka)
    kafka.fail_next("Produce", "INVALID_RECORD")
    assert send(producer, b"refused").code() == KafkaError.INVALID_RECORD
    kafka.fail_next("Produce", KafkaError.NOT_ENOUGH_REPLICAS, count=2)
    assert send(producer, b"retried") is None
    assert kafka.pending_failures() == 0
    assert stored(kafka) == [b"retried"]


@pytest.mark.parametrize(("idempotent", "copies"), [(False, 2), (True, 1)])
def test_a_lost_acknowledgement_duplicates_a_record_without_idempotence(
    kafka: milena.Cluster, idempotent: bool, copies: int
) -> None:
    kafka.fail_next("Produce", "NETWORK_EXCEPTION", applied=True)
    assert send(producer_of(kafka, {"enable.idempotence": idempotent}), b"once") is None
    assert stored(kafka) == [b"once"] * copies


@pytest.mark.parametrize("is_first_write", [True, False])
def test_batches_in_flight_behind_a_failed_one_are_stored_once_and_in_order(kafka: milena.Cluster, is_first_write: bool) -> None:
    producer = producer_of(kafka, {"enable.idempotence": True, "batch.num.messages": 1, "linger.ms": 0})
    values = [b"%d" % number for number in range(5)]
    if not is_first_write:
        assert send(producer, values[0]) is None
        kafka.fail_next("Produce", "REQUEST_TIMED_OUT", applied=True)
    kafka.fail_next("Produce", "KAFKA_STORAGE_ERROR")
    kafka.delay_responses(0.1)
    errors: list[KafkaError | None] = []
    for value in values[0 if is_first_write else 1 :]:
        producer.produce("letters", value, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(SECONDS_MAX) == 0
    assert not any(errors)
    kafka.reset()
    assert stored(kafka) == values


def test_a_consumer_sees_failed_fetches_and_commits(kafka: milena.Cluster) -> None:
    assert send(producer_of(kafka), b"first") is None
    consumer = consumer_of(kafka)
    assert read_to_end(consumer) == [b"first"]
    kafka.fail_next("OffsetCommit", "OFFSET_METADATA_TOO_LARGE")
    with pytest.raises(KafkaException, match="OFFSET_METADATA_TOO_LARGE"):
        consumer.commit(asynchronous=False)
    kafka.fail_next("Fetch", "TOPIC_AUTHORIZATION_FAILED")
    assert consumer.poll(SECONDS_MAX).error().code() == KafkaError.TOPIC_AUTHORIZATION_FAILED
    consumer.close()


@pytest.mark.parametrize("fault", [lambda kafka: kafka.delay_responses(3600), lambda kafka: kafka.isolate()])
def test_a_response_is_held_back_until_the_fault_ends(
    kafka: milena.Cluster, fault: Callable[[milena.Cluster], None]
) -> None:
    host, port = kafka.bootstrap_servers.split(":")
    fault(kafka)
    with socket.create_connection((host, int(port)), timeout=0.3) as connection:
        connection.sendall(bytes.fromhex("0000000a 0012 0000 00000007 ffff"))  # ApiVersions, correlation id 7
        with pytest.raises(socket.timeout):
            connection.recv(1)
        kafka.reset()
        connection.settimeout(SECONDS_MAX)
        assert connection.makefile("rb").read(8)[4:] == bytes([0, 0, 0, 7])


def test_a_killed_broker_returns_with_its_data_and_port(kafka: milena.Cluster) -> None:
    producer = producer_of(kafka, {"enable.idempotence": True})
    assert send(producer, b"before") is None
    kafka.kill()
    host, port = kafka.bootstrap_servers.split(":")
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((host, int(port)))
    kafka.start()
    assert send(producer, b"after") is None
    assert stored(kafka) == [b"before", b"after"]


@pytest.mark.parametrize(("fault", "repair"), [("kill", "start"), ("stop", "start"), ("isolate", "reconnect")])
def test_another_node_takes_over(kafka_cluster: milena.Cluster, fault: str, repair: str) -> None:
    kafka_cluster.create_topic("letters")
    producer = producer_of(kafka_cluster, {"enable.idempotence": True})
    assert send(producer, b"before") is None
    leader = kafka_cluster.leader("letters")
    getattr(kafka_cluster, fault)(leader)
    wait_until(lambda: kafka_cluster.leader("letters") not in (leader, None))
    assert send(producer, b"during") is None
    getattr(kafka_cluster, repair)(leader)
    assert stored(kafka_cluster) == [b"before", b"during"]


def test_failures_spare_the_requests_between_nodes(kafka_cluster: milena.Cluster) -> None:
    kafka_cluster.create_topic("letters")
    kafka_cluster.fail_next("Fetch", "NETWORK_EXCEPTION")
    assert send(producer_of(kafka_cluster), b"replicated") is None
    assert kafka_cluster.pending_failures() == 1


def test_reset_restarts_a_cluster_without_a_majority(kafka_cluster: milena.Cluster) -> None:
    assert send(producer_of(kafka_cluster, {"enable.idempotence": True}), b"kept") is None
    for node in (1, 2, 3):
        kafka_cluster.kill(node)
    with pytest.raises(milena.MilenaError, match="most nodes are down"):
        kafka_cluster.start(1)
    kafka_cluster.reset()
    assert stored(kafka_cluster) == [b"kept"]


def test_bad_input_is_named(kafka: milena.Cluster) -> None:
    with pytest.raises(milena.MilenaError, match="num.partitions"):
        milena.Cluster(config={"num.partitions": "many"})
    with pytest.raises(milena.MilenaError, match="chooses listeners"):
        milena.Cluster(3, {"listeners": "PLAINTEXT://127.0.0.1:0"})
    with pytest.raises(milena.MilenaError, match='"Send" is not a request'):
        kafka.fail_next("Send", "REQUEST_TIMED_OUT")
    with pytest.raises(milena.MilenaError, match='"BROKEN" is not an error'):
        kafka.fail_next("Produce", "BROKEN")
    with pytest.raises(milena.MilenaError, match="no node"):
        kafka.kill(2)
    assert kafka.pending_failures() == 0


def test_a_web_page_cannot_inject_faults(kafka: milena.Cluster) -> None:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    for header in ({"Origin": "http://page.invalid"}, {"Host": "page.invalid"}):
        with pytest.raises(urllib.error.HTTPError, match="403"):
            opener.open(urllib.request.Request(f"{kafka.control_url}/nodes/1/kill", b"", header))
    assert json.load(opener.open(kafka.control_url))["nodes"][0]["running"]


def is_listening(address: str) -> bool:
    host, port = address.split(":")
    with socket.socket() as connection:
        return connection.connect_ex((host, int(port))) == 0


def test_the_broker_ends_with_its_parent_process() -> None:
    program = "import milena, sys; print(milena.Cluster().bootstrap_servers, flush=True); sys.stdin.read()"
    with subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
        address = parent.stdout.readline().decode().strip()
        assert is_listening(address)
        parent.kill()
    wait_until(lambda: not is_listening(address))


def test_a_broker_whose_parent_has_already_exited_does_not_start() -> None:
    # The subshell waits until its input is closed, which happens after the shell has exited.
    script = '(read _ <&3; exec "$0" --ephemeral) & exit'
    with subprocess.Popen(["sh", "-c", f"exec 3<&0; {script}", milena.find_binary()], start_new_session=True,
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as shell:
        shell.wait(SECONDS_MAX)
        output, errors = shell.communicate(timeout=SECONDS_MAX)
    assert not output
    assert b"has already exited" in errors


def test_a_misspelt_key_causes_a_warning() -> None:
    with pytest.warns(UserWarning, match="num.partitons"):
        milena.Cluster(config={"num.partitons": 3}).close()


def test_the_broker_outlives_the_thread_that_started_it() -> None:
    started: list[milena.Cluster] = []
    thread = threading.Thread(target=lambda: started.append(milena.Cluster()))
    thread.start()
    thread.join()
    with started[0] as kafka:
        assert send(producer_of(kafka), b"alive") is None
        assert stored(kafka) == [b"alive"]


def test_the_console_is_served_on_request(kafka: milena.Cluster) -> None:
    assert kafka.console_url is None
    with milena.Cluster(console=True) as cluster:
        cluster.create_topic("letters")
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"{cluster.console_url}/topics", timeout=SECONDS_MAX) as page:
            assert b"letters" in page.read()


@pytest.mark.parametrize("kafka_config", [{"milena.registry.enable": True}])
def test_the_registry_is_served_on_request(kafka: milena.Cluster) -> None:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"{kafka.registry_url}/subjects", timeout=SECONDS_MAX) as response:
        assert json.load(response) == []


@pytest.mark.parametrize("kafka_config", [{"milena.http.api.enable": True}])
def test_the_http_api_is_served_on_request(kafka: milena.Cluster) -> None:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"{kafka.http_api_url}/topics/letters/raw", b"dear", timeout=SECONDS_MAX) as response:
        assert json.load(response)["offset"] == 0


def test_one_topic_fails_while_the_others_in_its_requests_succeed(kafka: milena.Cluster) -> None:
    kafka.create_topic("letters")
    kafka.create_topic("bills")
    kafka.fail_next("Produce", "INVALID_RECORD", topic="bills")
    producer = producer_of(kafka)
    assert send(producer, b"kept") is None
    errors: list[KafkaError] = []
    producer.produce("bills", b"refused", on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(SECONDS_MAX) == 0
    assert [error.code() for error in errors] == [KafkaError.INVALID_RECORD]

    kafka.create_topic("notes")
    kafka.fail_next("Fetch", "TOPIC_AUTHORIZATION_FAILED", topic="bills", count=1_000_000)
    kafka.fail_next("Fetch", "TOPIC_AUTHORIZATION_FAILED", topic="notes", count=1_000_000)
    consumer = Consumer({"bootstrap.servers": kafka.bootstrap_servers, "group.id": "both", "auto.offset.reset": "earliest"})
    consumer.subscribe(["letters", "bills", "notes"])
    seen = set()
    while seen != {("letters", False), ("bills", True), ("notes", True)}:
        message = consumer.poll(SECONDS_MAX)
        seen.add((message.topic(), bool(message.error())))
        assert ("letters", True) not in seen
    consumer.close()
    with pytest.raises(milena.MilenaError, match="single topic"):
        kafka.fail_next("Heartbeat", "REBALANCE_IN_PROGRESS", topic="bills")


def test_a_topic_is_created_with_settings(kafka: milena.Cluster) -> None:
    kafka.create_topic("letters", config={"max.message.bytes": "1KiB"})
    producer = producer_of(kafka)
    assert send(producer, b"x" * 500) is None
    assert send(producer, b"x" * 2000) == KafkaError.MSG_SIZE_TOO_LARGE
    with pytest.raises(milena.MilenaError, match=r"retention\.mss"):
        kafka.create_topic("bills", config={"retention.mss": 1})
