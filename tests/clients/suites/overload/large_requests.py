"""Scenarios in which one client sends requests that are cheap to send and expensive to decode or to keep."""
import collections

import installs
import wire
from checks import equal, true
from confluent_kafka.admin import AclBindingFilter, AclOperation, AclPermissionType, ResourcePatternType, ResourceType

from . import frames
from .deployment import Deployment
from .load import Load
from .workers import GroupConsumer, ShareGroupConsumer

# COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE and NOT_COORDINATOR.
RETRIABLE = (14, 15, 16)
MILLION = 1_000_000
# The bound for a broker with default settings that has received one request of up to 7 MB.
REQUEST_MIB_MAX = 96


def coordinator_of(cluster: Deployment, group: str) -> str:
    """Wait until a group has a coordinator, and return its address."""
    cluster.wait(f"{group} has a coordinator", lambda: frames.find_coordinator(cluster.nodes[0].bootstrap, group))
    return str(frames.find_coordinator(cluster.nodes[0].bootstrap, group))


def send_to_coordinator(cluster: Deployment, group: str, request: frames.Request) -> int | None:
    """Return the coordinator's error code, or None if it closed the connection."""
    codes: list[int | None] = []

    def is_final() -> bool:
        address = frames.find_coordinator(cluster.nodes[0].bootstrap, group)
        if address is None:
            return False
        connection = wire.Connection(address)
        with connection.socket:
            codes.append(frames.exchange(connection, request))
        return codes[-1] not in RETRIABLE
    cluster.wait(f"the coordinator of {group} responds", is_final)
    return codes[-1]


def outcome(code: int | None) -> str:
    return "connection closed" if code is None else f"error {code}" if code else "accepted"


def join_small_streams_group(cluster: Deployment, group: str, topic: str) -> None:
    request = frames.streams_join(group, [frames.subtopology("0", [topic])])
    equal(outcome(send_to_coordinator(cluster, group, request)), "accepted", "the outcome of a small streams join")


def streams_join(cluster: Deployment) -> None:
    """A streams join of 7 MB with 875,000 subtopologies is rejected without using much memory."""
    cluster.start(memory_mib_max=REQUEST_MIB_MAX)
    cluster.create("input", 1)
    code = send_to_coordinator(cluster, "huge", frames.streams_join("huge", [frames.subtopology("", [])] * 875_000))
    cluster.note(outcome(code))
    true(code != 0, "the join was accepted")
    join_small_streams_group(cluster, "small", "input")


def streams_state(cluster: Deployment) -> None:
    """Sixty streams joins per node, of 13 KB and 50,000 tasks each, are accepted only as far as they fit in 256 MiB."""
    cluster.limit_memory(256)
    cluster.start()
    cluster.create("t", 50)
    load = Load(cluster, [], [GroupConsumer(cluster)])
    join_small_streams_group(cluster, "small", "t")
    subtopologies = [frames.subtopology(str(number), ["t"]) for number in range(1000)]
    groups = [f"application-{number}" for number in range(cluster.size(60, 200) * len(cluster.nodes))]
    outcomes = collections.Counter(outcome(send_to_coordinator(cluster, group, frames.streams_join(group, subtopologies)))
                                   for group in groups)
    cluster.note(f"joins: {dict(outcomes)}")
    load.advance()
    load.finish()


def share_fetch(cluster: Deployment) -> None:
    """A ShareFetch of 6 MB with a million partitions does not use much memory."""
    cluster.start(memory_mib_max=REQUEST_MIB_MAX)
    address = cluster.controller.bootstrap
    equal(outcome(frames.exchange(wire.Connection(address), frames.share_fetch("small", 0, range(1)))), "accepted", "a small ShareFetch")
    cluster.wait("the small session is closed", lambda: not cluster.metric(cluster.controller, "milena_share_sessions"))
    cluster.note(outcome(frames.exchange(wire.Connection(address), frames.share_fetch("huge", 0, range(MILLION)))))


def grow_session(address: str) -> tuple[wire.Connection, int]:
    """Make one share session as large as the broker allows, up to a million partitions. Return its connection and its size."""
    connection = wire.Connection(address)
    epoch = size = 0
    step = MILLION
    for _ in range(60):
        code = frames.exchange(connection, frames.share_fetch("member", epoch, range(size, min(size + step, MILLION))))
        if code == 0:
            epoch += 1
            size = min(size + step, MILLION)
        else:
            step //= 4
        if code is None:
            connection = wire.Connection(address)
            epoch = size = 0
        if size == MILLION or not step:
            break
    return connection, size


def share_session(cluster: Deployment) -> None:
    """One share session takes as many partitions as it can. Another share consumer must still receive its records."""
    # The scenario share-fetch has the strict bound for such requests.
    cluster.start(memory_mib_max=1024)
    sessions = [grow_session(node.bootstrap) for node in cluster.nodes]
    cluster.note(f"the greedy sessions have {[size for _, size in sessions]} partitions")
    for node in cluster.nodes:
        code = frames.exchange(wire.Connection(node.bootstrap), frames.share_fetch("other", 0, range(10)))
        equal(outcome(code), "accepted", "the outcome of another member's first ShareFetch")
    load = Load(cluster, [], [ShareGroupConsumer(cluster)])
    load.advance()
    load.finish()


def long_strings(cluster: Deployment) -> None:
    """A string above 32,767 bytes in an ACL or as a member's rack closes the connection, and nothing is stored."""
    cluster.start(*installs.OPEN_AUTHORIZER, memory_mib_max=REQUEST_MIB_MAX)
    cluster.create("input", 1)
    topology = [frames.subtopology("0", ["input"])]
    # The short strings come last and show that the requests are valid otherwise.
    for name, text, expected in [("long", "x" * 32_768, "connection closed"), ("short", "x", "accepted")]:
        requests = {"acl-name": frames.create_acl(text), "acl-principal": frames.create_acl("other", f"User:{text}"),
                    f"consumer-{name}": frames.consumer_join(f"consumer-{name}", "input", rack=text),
                    f"streams-{name}": frames.streams_join(f"streams-{name}", topology, rack=text)}
        outcomes = {group: outcome(send_to_coordinator(cluster, group, request)) for group, request in requests.items()}
        equal(outcomes, dict.fromkeys(requests, expected), f"the outcome with {name} strings")
    every = AclBindingFilter(ResourceType.ANY, None, ResourcePatternType.ANY, None, None, AclOperation.ANY, AclPermissionType.ANY)

    def acls() -> set[tuple[str, str]]:
        return {(acl.name, acl.principal) for acl in cluster.admin.describe_acls(every).result(30)}
    stored = {("x", "User:reader"), ("other", "User:x")}
    cluster.wait("the short ACLs are listed", lambda: acls() >= stored)
    equal(acls(), stored, "the ACLs")
    groups = cluster.admin.list_consumer_groups().result(30).valid
    equal([group.group_id for group in groups if group.group_id.endswith("long")], [], "the groups of the rejected members")
