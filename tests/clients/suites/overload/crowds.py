"""Scenarios in which hundreds of connections do something cheap at the same moment, in 128 MiB, beside ordinary clients."""
import concurrent.futures
import contextlib
import ssl
import struct
import subprocess
import time
from collections.abc import Callable

import harness
import wire
from checks import equal, true

from . import frames
from .deployment import BOUNDED, Deployment
from .flood import API_VERSIONS, Flood
from .large_requests import coordinator_of
from .load import Load
from .memory import MIB
from .producers import SMALL_BYTES
from .small_memory import SMALL_MIB
from .workers import GroupConsumer, Transactions

POLLED_PARTITIONS = 200
# A budget of 128 MiB allows 512 connections if a listener uses TLS.
TLS_CLIENTS = 480


def connect(address: str, count: int) -> list[wire.Connection]:
    connections = []
    for _ in range(count):
        connections.append(wire.Connection(address))
        # Waiting for a response keeps the connections from overflowing the listener's backlog.
        connections[-1].ask(API_VERSIONS, 0, b"")
    return connections


def long_polls(cluster: Deployment) -> None:
    """2,000 consumers each wait for 200 empty partitions. All of them receive the record that is then written."""
    cluster.limit_memory(SMALL_MIB)
    cluster.start()
    leader = cluster.controller
    targets = cluster.create("idle", POLLED_PARTITIONS, leader=leader)
    load = Load(cluster, [Flood(cluster.create("live", 3, BOUNDED), 10, SMALL_BYTES, rate=500)], [GroupConsumer(cluster)])
    asks = [(target.topic, target.partition, 0, 1 << 20) for target in targets]
    consumers = connect(leader.bootstrap, 2000)
    for consumer in consumers:
        consumer.fetch(asks, 60_000, 1)
    load.advance(cluster.size(500, 10_000))
    writer = wire.Connection(leader.bootstrap)
    writer.produce("idle", 7, wire.record_batch(100, int(time.time() * 1000)), acks=-1)
    equal(writer.produced()[0], 0, "the error code")
    early = [consumer for consumer in consumers if not any(size for *_, size in consumer.fetched()[2])]
    cluster.note(f"{len(early)} fetches returned without waiting")
    for consumer in early:
        consumer.fetch(asks, 60_000, 1)
    equal({sum(size for *_, size in consumer.fetched()[2]) for consumer in early} | {100}, {100}, "the bytes of the second fetches")
    load.finish()


def burst(cluster: Deployment) -> None:
    """160 producers are each within a request of 90 to 500 KB at once. The memory returns while one of them goes on writing."""
    cluster.limit_memory(SMALL_MIB)
    cluster.start(f"queued.max.request.bytes={64 * MIB}")
    cluster.create("burst", 1, BOUNDED)
    broker = cluster.nodes[0]
    batches = [wire.record_batch(int(90_000 * 1.12 ** step), int(time.time() * 1000)) for step in range(16)]
    requests = [wire.produce_frame("burst", 0, batch, 1, 30_000) for batch in batches]
    producers = connect(broker.bootstrap, 10 * len(requests))

    def resident_mib() -> float:
        return harness.proc_status(broker.child.pid)["RssAnon"] / 1024

    def has_returned() -> bool:
        for request in requests:
            producers[0].socket.sendall(request)
            equal(producers[0].produced()[0], 0, "the error code")
        return resident_mib() < before + 12
    before = resident_mib()
    for producer, request in zip(producers, requests * 10, strict=True):
        producer.socket.sendall(request[:-1])
    cluster.wait("the burst takes 30 MiB", lambda: resident_mib() > before + 30)
    for producer, request in zip(producers, requests * 10, strict=True):
        producer.socket.sendall(request[-1:])
    equal({producer.produced()[0] for producer in producers}, {0}, "the error codes")
    cluster.wait("most of the memory has returned", has_returned)
    cluster.note(f"{before:.0f} MiB before, {resident_mib():.0f} MiB after")


def tls_crowd(cluster: Deployment) -> None:
    """Nearly as many TLS clients as may connect each fetch 6 MB at once, and then each write 2 MB at once."""
    cluster.limit_memory(SMALL_MIB)
    broker, pem = cluster.nodes[0], cluster.directory / "broker.pem"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=localhost",
                    "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", pem, "-out", pem], check=True, capture_output=True)
    address = f"127.0.0.1:{broker.port + 2}"
    cluster.start(f"listeners=PLAINTEXT://{broker.bootstrap},SSL://{address}", f"ssl.keystore.location={pem}")
    targets = cluster.create("stored", 6)
    cluster.create("written", 1, BOUNDED)
    batch = wire.record_batch(100_000, int(time.time() * 1000))
    writer = wire.Connection(broker.bootstrap)
    for target in targets * 10:
        writer.produce(target.topic, target.partition, batch)
        equal(writer.produced()[0], 0, "the error code")
    context = ssl.create_default_context(cafile=pem)
    clients = []
    for _ in range(TLS_CLIENTS):
        clients.append(wire.Connection(address))
        clients[-1].socket = context.wrap_socket(clients[-1].socket, server_hostname="127.0.0.1")

    def write(client: wire.Connection) -> set[int]:
        client.socket.sendall(wire.produce_frame("written", 0, batch, -1, 30_000) * 20)
        return {client.produced()[0] for _ in range(20)}
    # A response has fewer partitions while many old records are loaded.
    missing = {client: set(range(len(targets))) for client in clients}
    while missing:
        for client, partitions in missing.items():
            client.fetch([("stored", partition, 0, 1 << 20) for partition in partitions], 500, 1)
        for client, partitions in missing.items():
            sizes = {partition: size for _, partition, *_, size in client.fetched()[2] if size}
            equal(set(sizes.values()), {10 * len(batch)}, "the fetched bytes of each partition")
            partitions.difference_update(sizes)
        missing = {client: partitions for client, partitions in missing.items() if partitions}
    with concurrent.futures.ThreadPoolExecutor(len(clients)) as threads:
        equal(set().union(*threads.map(write, clients)), {0}, "the error codes")
    cluster.check_records("written", 20 * len(clients))


def unread_descriptions(cluster: Deployment) -> None:
    """Hundreds of clients each ask for a megabyte or more with a tiny request, and never read it."""
    cluster.limit_memory(SMALL_MIB)
    cluster.start()
    cluster.create("stored", 400)
    address = coordinator_of(cluster, "large")
    for first in range(0, 400, 200):
        commit = frames.offset_commit("large", "stored", range(first, first + 200), "m" * 4000)
        cluster.wait("the offsets are committed", lambda it=commit: frames.commit_error(wire.Connection(address), it) == 0)
    node_id = str(1 + [node.bootstrap for node in cluster.nodes].index(address))
    load = Load(cluster, [Flood(cluster.create("live", 3, BOUNDED), 10, SMALL_BYTES, rate=500)], [Transactions(cluster)])
    resources = wire.many([b"\4" + wire.text(node_id) + b"\xff" * 4] * 100)
    # Each with its number of clients. Describing the configurations takes much longer than the others.
    requests = {
        "all offsets": (300, wire.frame(frames.OFFSET_FETCH, 2, wire.text("large") + struct.pack(">i", -1))),
        "named offsets": (300, wire.frame(frames.OFFSET_FETCH, 2, wire.text("large") + frames.partition_list("stored", range(400)))),
        "configurations": (40, wire.frame(frames.DESCRIBE_CONFIGS, 3, resources + b"\1\1")),
    }
    for name, (count, request) in requests.items():
        clients = connect(address, cluster.size(count, 3 * count))
        for client in clients:
            client.socket.sendall(request * 4)
        load.advance(cluster.size(500, 10_000))
        for client in clients:
            client.socket.close()
        reader = wire.Connection(address)
        reader.socket.sendall(request)
        true(len(reader.receive().data) > 1 << 20, f"the response with {name} is small")
    load.finish()


def stall_within_requests(count: int, size: int, sent: int) -> Callable[[Deployment], None]:
    def scenario(cluster: Deployment) -> None:
        cluster.limit_memory(SMALL_MIB)
        cluster.start()
        leader = cluster.controller
        floods = [Flood(cluster.create(f"live-{batch}", 3, BOUNDED, leader), 2, batch, rate=100) for batch in (SMALL_BYTES, 200_000)]
        load = Load(cluster, floods, [GroupConsumer(cluster)])
        load.advance(50, 50, rounds=0)
        stalled = connect(leader.bootstrap, count)
        for connection in stalled:
            connection.socket.setblocking(False)
            with contextlib.suppress(BlockingIOError):
                connection.socket.send(struct.pack(">i", size) + bytes(sent))
        load.advance(*[cluster.size(100, 3000)] * 2)
        closed = sum(count for labels, count in cluster.series(leader, "milena_connections_closed_total").items() if "memory" in labels)
        true(cluster.is_full_size or closed < count / 2, f"the producers continued only after {closed:.0f} clients had been closed")
        load.finish()
    scenario.__doc__ = f"{count} clients stop after {sent} bytes of a request of {size}. Producers do not wait until they are closed."
    return scenario
