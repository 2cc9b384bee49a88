"""Scenarios in which clients misuse connections: they stop reading, reconnect without a pause, or take every slot."""
import contextlib
import random
import select
import socket
import struct
import time

import harness
import wire
from checks import equal, true
from harness import MONITORING, http

from .deployment import BOUNDED, Deployment
from .flood import API_VERSIONS, Flood
from .load import Load
from .producers import SMALL_BYTES
from .workers import GroupConsumer, Transactions, Worker, read_to_end

CONNECTIONS_MAX = 60
# Fewer than fit in a listener's backlog, so that the kernel drops no connection.
WAITING_CLIENTS = 20


def stalled_consumers(cluster: Deployment) -> None:
    """Hundreds of consumers send large fetches and never read the responses, while other clients continue."""
    cluster.limit_memory(256)
    cluster.start()
    leader = cluster.controller
    targets = cluster.create("stored", 32, leader=leader)
    batch = wire.record_batch(100_000, int(time.time() * 1000))
    batches = 10
    writer = wire.Connection(leader.bootstrap)
    for target in targets * batches:
        writer.produce(target.topic, target.partition, batch, acks=-1)
        equal(writer.produced()[0], 0, "the error code")
    flood = Flood(cluster.create("live", 6, BOUNDED), 10, SMALL_BYTES, rate=1000)
    load = Load(cluster, [flood], [Transactions(cluster), GroupConsumer(cluster)])
    stalled = []
    for number in range(cluster.size(300, 1000)):
        stalled.append(wire.Connection(leader.bootstrap))
        stalled[-1].ask(API_VERSIONS, 0, b"")
        # The broker copies ranges below milena.sendfile.bytes.min into its memory, and sends larger ones from the file.
        partition_bytes = 200_000 if number % 2 else 1 << 20
        for _ in range(3):
            stalled[-1].fetch([(target.topic, target.partition, 0, partition_bytes) for target in targets], 500, 1)
    load.advance(cluster.size(1_000, 30_000))
    equal(sum(1 for _ in read_to_end(cluster, "stored", len(targets))), len(targets) * batches, "the records that a new consumer reads")
    responses = select.poll()
    for connection in stalled:
        responses.register(connection.socket, select.POLLIN)
    started = len(responses.poll(0))
    true(started, "the broker responded to none of the stalled consumers")
    cluster.note(f"{started} of {len(stalled)} stalled consumers have unread bytes")
    load.finish()


class Reconnector(Worker):
    """Opens a burst of connections per round, and resets each: at once, within a request, or while a request waits."""

    pause_seconds = 0
    BURST = 10

    def __init__(self, cluster: Deployment, number: int) -> None:
        super().__init__(cluster, f"storm-{number}")
        self.random = random.Random(number)
        self.request = wire.produce_frame("abandoned", 0, wire.record_batch(SMALL_BYTES, int(time.time() * 1000)), -1, 30_000)

    def round(self) -> None:
        connections = [wire.Connection(self.random.choice(self.cluster.nodes).bootstrap) for _ in range(self.BURST)]
        for connection in connections[1:]:
            match self.random.randrange(4):
                case 0:
                    connection.socket.sendall(self.request[:self.random.randrange(len(self.request))])
                case 1:
                    connection.socket.sendall(self.request)
                case 2:
                    connection.fetch([("idle", 0, 0, 1 << 20)], 600_000, 1)
        equal(connections[0].ask(API_VERSIONS, 0, b"").take("h"), 0, "the error code of ApiVersions")
        for connection in connections:
            # A reset leaves no socket in TIME_WAIT, so the storm cannot use up the machine's ports.
            connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            connection.socket.close()


def reconnect_storm(cluster: Deployment) -> None:
    """Thousands of connections are opened and reset beside producers. The brokers must release all of them."""
    cluster.start(memory_mib_max=128)
    cluster.create("abandoned", 1, BOUNDED)
    cluster.create("idle", 1)
    flood = Flood(cluster.create("live", 6, BOUNDED), 30, SMALL_BYTES, rate=1000)
    storms = [Reconnector(cluster, number) for number in range(4)]
    load = Load(cluster, [flood], [Transactions(cluster), GroupConsumer(cluster), *storms])
    bursts = cluster.size(400, 10_000)
    load.wait(f"{bursts} bursts of connections", lambda: sum(storm.rounds for storm in storms) >= bursts, 300)
    load.advance(500)
    load.finish()
    # The workers and the other nodes keep a few connections each.
    cluster.wait("the reset connections are released",
                 lambda: all(cluster.metric(node, "milena_connections") < 40 for node in cluster.nodes))


def fill(node: harness.Broker, clients: list[socket.socket]) -> None:
    """Add clients beyond max.connections. Unless the broker closes them, some wait for any slot that becomes free."""
    for _ in range(2 * CONNECTIONS_MAX):
        if sum(not is_readable(client) for client in clients) >= WAITING_CLIENTS:
            return
        connection = wire.Connection(node.bootstrap)
        clients.append(connection.socket)
        with contextlib.suppress(ConnectionError):
            connection.send(API_VERSIONS, 0, b"")
        is_readable(connection.socket, wait_ms=20)


def is_readable(client: socket.socket, wait_ms: int = 0) -> bool:
    poll = select.poll()
    poll.register(client, select.POLLIN)
    return bool(poll.poll(wait_ms))


def is_served(client: socket.socket) -> bool:
    with contextlib.suppress(ConnectionError):
        return is_readable(client) and bool(client.recv(1, socket.MSG_PEEK))
    return False


def connection_limit(cluster: Deployment) -> None:
    """Clients take every slot of max.connections while a follower restarts. It must reconnect and rejoin the ISRs."""
    cluster.start(f"max.connections={CONNECTIONS_MAX}")
    cluster.expects_isr_changes = True
    leader = cluster.controller
    follower, bystander = cluster.others
    load = Load(cluster, [Flood(cluster.create("live", 6, BOUNDED, leader), 10, SMALL_BYTES, rate=500)])

    def under_replicated() -> float:
        return cluster.metric(leader, "kafka_server_replicamanager_underreplicatedpartitions")
    idle: dict[harness.Broker, list[socket.socket]] = {leader: [], bystander: []}

    def fill_all() -> None:
        for node, clients in idle.items():
            fill(node, clients)
    for _ in range(cluster.size(1, 3)):
        fill_all()
        follower.kill()
        load.wait("the follower has left the ISRs", under_replicated)
        load.advance(200)
        fill_all()
        follower.start()
        load.wait("the follower has rejoined the ISRs", lambda: not under_replicated(), 45)
        load.wait("the follower is synced", lambda: http(follower.bootstrap, MONITORING, "/health/synced")[0] == 200)
    clients = idle[leader] + idle[bystander]
    served = sum(map(is_served, clients))
    cluster.note(f"{served} of {len(clients)} idle clients were served")
    true(served < len(clients), "max.connections was not reached")
    load.advance(200)
    load.finish()
    for client in clients:
        client.close()

    def serves_new_client() -> bool:
        with contextlib.suppress(EOFError, ConnectionError):
            return bool(wire.Connection(leader.bootstrap).ask(API_VERSIONS, 0, b"").take("h") == 0)
        return False
    cluster.wait("the leader serves a new client", serves_new_client)
