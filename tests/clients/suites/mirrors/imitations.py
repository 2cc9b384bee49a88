"""Proxies that give Apache Kafka the documented differences of Redpanda and of Amazon MSK with IAM."""
import base64
import contextlib
import socket
import ssl
import struct
import threading
import urllib.parse

import wire

METADATA, SASL_HANDSHAKE, API_VERSIONS, OFFSET_FOR_LEADER_EPOCH, DESCRIBE_CONFIGS, SASL_AUTHENTICATE = 3, 17, 18, 23, 32, 36
# The values of a transaction's first record, and of the record that becomes Redpanda's control batch.
FIRST, FENCE = b"first of its transaction", b"\0\0\0\0\0\0 stands for a fence"
# The value of a record that stands for a control batch which Redpanda leaves out of its responses.
HIDDEN = b"stands for a hidden batch"
# The bytes of a batch before the value of its only record, if that has a key of four bytes.
BEFORE_VALUE = wire.BATCH_OVERHEAD + 10


def receive(connection: socket.socket) -> bytes:
    def exactly(count: int) -> bytes:
        data = b""
        while len(data) < count:
            if not (part := connection.recv(count - len(data))):
                raise ConnectionError("closed")
            data += part
        return data
    return exactly(int.from_bytes(exactly(4), "big"))


class Proxy:
    """Listens on the port after `port`, and forwards one request at a time."""

    def __init__(self, port: int, tls: ssl.SSLContext | None = None) -> None:
        self.port, self.tls = port, tls
        self.server = socket.create_server(("127.0.0.1", port + 1))
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            threading.Thread(target=self.serve, args=self.server.accept()[:1], daemon=True).start()

    def serve(self, client: socket.socket) -> None:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.port)) as broker:
            with self.tls.wrap_socket(client, server_side=True) if self.tls else client as client:
                while True:
                    request = receive(client)
                    response = self.respond(*struct.unpack_from(">hh", request), request, broker)
                    client.sendall(len(response).to_bytes(4, "big") + response)

    def respond(self, key: int, version: int, request: bytes, broker: socket.socket) -> bytes:
        broker.sendall(len(request).to_bytes(4, "big") + request)
        return receive(broker)


class Redpanda(Proxy):
    """Supports Fetch up to `fetch_version_max`, and has a cluster id and topic keys of its own. It sends some control batches that
    are not transactional, and hides others.
    """

    def __init__(self, port: int, cluster_id: str) -> None:
        self.cluster_id = cluster_id.encode()
        self.fetch_version_max = 11
        self.requests: set[tuple[int, int]] = set()
        super().__init__(port)

    def respond(self, key: int, version: int, request: bytes, broker: socket.socket) -> bytes:
        self.requests.add((key, version))
        response = super().respond(key, version, request, broker)
        if key == API_VERSIONS:
            return response.replace(struct.pack(">hhh", wire.FETCH, 4, 18), struct.pack(">hhh", wire.FETCH, 4, self.fetch_version_max))
        if key == METADATA:
            return response.replace(self.cluster_id, b"redpanda." + self.cluster_id[9:])
        if key == DESCRIBE_CONFIGS:
            return response.replace(b"file.delete.delay.ms", b"redpanda.remote.read")
        if FENCE in response and FIRST in response:
            response = with_fence(response)
        return without_hidden(response) if HIDDEN in response else response


def without_hidden(response: bytes) -> bytes:
    """Remove the batches of HIDDEN from a response of Fetch 11 for one partition."""
    partition = 18 + 2 + int.from_bytes(response[18:20], "big") + 4
    aborted = max(int.from_bytes(response[partition + 30:partition + 34], "big", signed=True), 0)
    length = partition + 34 + 16 * aborted + 4
    rest, kept = response[length + 4:], b""
    while rest:
        size = 12 + int.from_bytes(rest[8:12], "big")
        kept += b"" if HIDDEN in rest[:size] else rest[:size]
        rest = rest[size:]
    return response[:length] + len(kept).to_bytes(4, "big") + kept


def with_fence(response: bytes) -> bytes:
    """Make the batch of FENCE a control batch of the producer of FIRST. Its record looks like an abort marker."""
    first, fence = (response.index(value) - BEFORE_VALUE for value in (FIRST, FENCE))
    changed = bytearray(response)
    changed[fence + 22] |= 0x20
    changed[fence + 43:fence + 53] = response[first + 43:first + 53]
    end = fence + 12 + int.from_bytes(response[fence + 8:fence + 12], "big")
    struct.pack_into(">I", changed, fence + 17, wire.crc32c(changed[fence + 21:end]))
    return bytes(changed)


class Msk(Proxy):
    """Accepts OAUTHBEARER with a presigned URL for one access key, and ends each session after three seconds."""

    logins = 0

    def respond(self, key: int, version: int, request: bytes, broker: socket.socket) -> bytes:
        correlation = request[4:8]
        if key == SASL_HANDSHAKE:
            return correlation + b"\0\0" + wire.many([wire.text("OAUTHBEARER")])
        if key != SASL_AUTHENTICATE:
            return super().respond(key, version, request, broker)
        token = request.split(b"auth=Bearer ")[1].split(b"\x01")[0]
        url = urllib.parse.urlsplit(base64.urlsafe_b64decode(token + b"==").decode())
        query = dict(urllib.parse.parse_qsl(url.query))
        is_valid = (url.netloc == "kafka.eu-west-1.amazonaws.com" and query["Action"] == "kafka-cluster:Connect"
                    and query["X-Amz-Credential"].startswith("AKIDEXAMPLE/") and len(query["X-Amz-Signature"]) == 64)
        self.logins += is_valid
        error, lifetime = struct.pack(">h", 0 if is_valid else 58), struct.pack(">q", 3000)
        if version >= 2:
            return correlation + b"\0" + error + b"\0\1" + lifetime + b"\0"
        return correlation + error + struct.pack(">hi", -1, 0) + lifetime
