"""Reads a node's offsets in the metadata log, for `wait_for_metadata` in `brokers`. The listener must not use TLS."""
import io
import socket
import struct

API_VERSIONS_KEY, DESCRIBE_QUORUM_KEY = 18, 55
FINALIZED_FEATURES_EPOCH_TAG = 1


def request(port: int, key: int, version: int, body: bytes) -> io.BytesIO:
    """Send a request of a flexible version, and return the response after its correlation id."""
    frame = struct.pack(">hhihB", key, version, 1, -1, 0) + body
    with socket.create_connection(("127.0.0.1", port), 10) as client, client.makefile("rb") as stream:
        client.sendall(struct.pack(">i", len(frame)) + frame)
        size = int.from_bytes(stream.read(4), "big")
        response = stream.read(size)
    if not response or len(response) < size:
        raise ConnectionError(f"the node on port {port} closed the connection")
    return io.BytesIO(response[4:])


def unsigned_varint(stream: io.BytesIO) -> int:
    (byte,) = stream.read(1)
    return byte if byte < 0x80 else byte & 0x7F | unsigned_varint(stream) << 7


def tagged_fields(stream: io.BytesIO) -> dict[int, bytes]:
    return {unsigned_varint(stream): stream.read(unsigned_varint(stream)) for _ in range(unsigned_varint(stream))}


def published_offset(port: int) -> int:
    """Return the offset of the metadata that a broker serves. ApiVersions reports it as the features' epoch, and needs no login."""
    response = request(port, API_VERSIONS_KEY, 3, b"\x08harness\x021\0")
    response.read(2)  # error code
    for _ in range(unsigned_varint(response) - 1):
        response.read(6)  # key and version range
        tagged_fields(response)
    response.read(4)  # throttle time
    return int.from_bytes(tagged_fields(response)[FINALIZED_FEATURES_EPOCH_TAG], "big", signed=True)


def committed_offset(port: int) -> int:
    """Return the last committed offset of the metadata log."""
    partition = b"\x02\x13__cluster_metadata\x02" + bytes(4)
    response = request(port, DESCRIBE_QUORUM_KEY, 0, partition + bytes(3))
    tagged_fields(response)
    if code := int.from_bytes(response.read(2), "big", signed=True):
        raise RuntimeError(f"DescribeQuorum on port {port} failed with error code {code}")
    response.read(len(partition) + 10)  # with the partition's error code, leader and epoch
    return int.from_bytes(response.read(8), "big", signed=True) - 1
