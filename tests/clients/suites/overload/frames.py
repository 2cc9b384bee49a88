"""Encodes the requests that no real client would send, and decodes the error codes of their responses."""
import struct
import uuid
from collections.abc import Iterable
from typing import NamedTuple

import wire
from wire import compact, compact_many

NULL = NO_TAGS = b"\0"
EMPTY = b"\1"
FIND_COORDINATOR, CREATE_ACLS, CONSUMER_GROUP_HEARTBEAT, SHARE_FETCH, STREAMS_GROUP_HEARTBEAT = 10, 30, 68, 78, 88
OFFSET_COMMIT, OFFSET_FETCH, INIT_PRODUCER_ID, DESCRIBE_CONFIGS = 8, 9, 22, 32


class Request(NamedTuple):
    """A request of a flexible version. `error_position` counts from the end of the response's header."""

    key: int
    version: int
    body: bytes
    error_position: int = 4


def exchange(connection: wire.Connection, request: Request) -> int | None:
    """Send a request. Return the error code of its response, or None if the broker closed the connection."""
    try:
        response = connection.ask(request.key, request.version, request.body, flexible=True)
    except (EOFError, ConnectionError):
        return None
    response.tags()
    response.skip(request.error_position)
    return int(response.take("h"))


def find_coordinator(address: str, group: str) -> str | None:
    """Return the address of a group's coordinator, or None while it has none."""
    connection = wire.Connection(address)
    with connection.socket:
        response = connection.ask(FIND_COORDINATOR, 0, wire.text(group))
    code, _ = response.take("hi")
    return None if code else f"{response.text()}:{response.take('i')}"


def subtopology(name: str, sources: Iterable[str]) -> bytes:
    return compact(name) + compact_many([compact(source) for source in sources]) + EMPTY * 5 + NO_TAGS


def streams_join(group: str, subtopologies: list[bytes], rack: str | None = None) -> Request:
    member = compact(group) + compact("member") + struct.pack(">ii", 0, 0) + NULL + (compact(rack) if rack else NULL)
    topology = b"\1" + struct.pack(">i", 0) + compact_many(subtopologies) + NO_TAGS
    # No tasks, a process id, no endpoint, no client tags, no offsets and no shutdown request.
    rest = EMPTY * 3 + compact("process") + b"\xff" + NULL * 3 + b"\0" + NO_TAGS
    return Request(STREAMS_GROUP_HEARTBEAT, 0, member + struct.pack(">i", 60_000) + topology + rest)


def consumer_join(group: str, topic: str, rack: str) -> Request:
    member = compact(group) + compact("member") + struct.pack(">i", 0) + NULL + compact(rack) + struct.pack(">i", 60_000)
    return Request(CONSUMER_GROUP_HEARTBEAT, 1, member + compact_many([compact(topic)]) + NULL + NULL + EMPTY + NO_TAGS)


def share_fetch(member: str, epoch: int, partitions: range) -> Request:
    """A ShareFetch that adds partitions of an unknown topic to a session."""
    head = compact("greedy") + compact(member) + struct.pack(">iiiiii", epoch, 0, 1, 1 << 20, 100, 100)
    topic = uuid.UUID(int=12345).bytes + compact_many([struct.pack(">i", index) + EMPTY + NO_TAGS for index in partitions]) + NO_TAGS
    return Request(SHARE_FETCH, 1, head + compact_many([topic]) + EMPTY + NO_TAGS)


def create_acl(topic: str, principal: str = "User:reader") -> Request:
    """A CreateAcls that allows a principal to read a topic."""
    creation = b"\2" + compact(topic) + b"\3" + compact(principal) + compact("*") + b"\3\3" + NO_TAGS
    return Request(CREATE_ACLS, 2, compact_many([creation]) + NO_TAGS, error_position=5)


def partition_list(topic: str, partitions: range) -> bytes:
    return wire.many([wire.text(topic) + wire.many([struct.pack(">i", index) for index in partitions])])


def offset_commit(group: str, topic: str, partitions: range, metadata: str) -> bytes:
    """The body of an OffsetCommit of version 5 from outside the group."""
    offsets = wire.many([struct.pack(">iq", index, 0) + wire.text(metadata) for index in partitions])
    return wire.text(group) + struct.pack(">i", -1) + wire.text("") + wire.many([wire.text(topic) + offsets])


def commit_error(connection: wire.Connection, body: bytes) -> int:
    """Send an OffsetCommit, and return the error code of its first partition."""
    response = connection.ask(OFFSET_COMMIT, 5, body)
    response.take("ii")
    response.text()
    return int(response.take("iih")[2])
