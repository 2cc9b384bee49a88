"""Whether a fetch returns immediately or waits for its timeout, and which error it gets if its topic is deleted meanwhile.

fetch_waits.txt lists the cases with the behaviour of Apache Kafka and of Milena. `--server kafka` verifies Kafka's
column.
"""
import pathlib
import time

from checks import BOOTSTRAP, SERVER, check, equal, finish, true
from wire import Connection, record_batch

CASES = pathlib.Path(__file__).with_name("fetch_waits.txt")
WAIT_MS = 1000
PLENTY = 1 << 20
UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER, UNKNOWN_TOPIC_ID = 3, 6, 100

connection, other = Connection(BOOTSTRAP), Connection(BOOTSTRAP)
topics = {}


def write(topic, batch):
    """Append a batch. Retry on a new topic, because Kafka's metadata names the leader slightly before it is ready."""
    error = NOT_LEADER_OR_FOLLOWER
    while error == NOT_LEADER_OR_FOLLOWER:
        connection.produce(topic, 0, batch)
        error, _ = connection.produced()
    equal(error, 0, "the error of Produce")


def topic_of(segments, copy):
    """Return a topic with the given segments, such as `10x1000/5x1000`. Record timestamps trigger the segment rolls."""
    if (segments, copy) not in topics:
        name = f"waits-{len(topics)}"
        connection.create_topic(name, segment_ms=1000, retention_ms=-1)
        for number, segment in enumerate(segments.split("/")):
            count, size = map(int, segment.split("x"))
            for _ in range(count):
                write(name, record_batch(size, 1_000_000 * (number + 1)))
        topics[segments, copy] = name
    return topics[segments, copy]


def ask_of(partition, at):
    """Convert `LIMIT@OFFSET:SEGMENTS` to the fetch parameters of the partition at index `at` of the request."""
    if partition == "-":
        return "no-such-topic", 0, 0, PLENTY
    limit, place = partition.split("@")
    offset, segments = place.split(":")
    return topic_of(segments, at), 0, int(offset), int(limit)


def timed(answer):
    """Classify a response by whether it arrived before the maximum wait time."""
    began = time.monotonic()
    answer()
    return "at-once" if time.monotonic() - began < 0.7 * WAIT_MS / 1000 else "waits"


def run_case(line):
    words = line.split(" ")
    bytes_min, bytes_max = map(int, words[:2])
    partitions = [word for word in words[2:] if word == "-" or "@" in word]
    classes = [word for word in words if word in ("at-once", "waits")]
    asks = [ask_of(partition, at) for at, partition in enumerate(partitions)]

    def answer():
        connection.fetch(asks, WAIT_MS, bytes_min, bytes_max)
        connection.fetched()
    # A busy machine can delay a response, but never makes it early.
    found = timed(answer)
    if found != classes[0 if SERVER == "kafka" else -1]:
        found = timed(answer)
    equal(found, classes[0 if SERVER == "kafka" else -1], "the response")


def deleted_while_waiting(by_id, in_session):
    """Return the errors of a fetch whose topic is deleted while it waits, and of the same fetch sent afterwards."""
    name = f"deleted-{by_id}-{in_session}".lower()
    connection.create_topic(name)
    asks = [(connection.topic_id(name) if by_id else name, 0, 0, PLENTY)]
    fetch, fetched = ((connection.fetch_by_id, connection.fetched_by_id) if by_id
                      else (connection.fetch, connection.fetched))
    session = 0
    if in_session:
        fetch(asks, 0, 1, session=(0, 0))
        session = fetched()[1]
        asks = []
    errors = []
    for epoch in (1, 2):
        fetch(asks, 20_000, 1, session=(session, epoch if in_session else -1))
        if epoch == 1:
            # The fetch must be waiting before the topic is deleted.
            time.sleep(0.3)
            equal(other.delete_topic(name), 0, "the error of DeleteTopics")
        errors += [partition[2] for partition in fetched()[2]]
    return errors


for case in CASES.read_text().splitlines():
    if case and not case.startswith("#"):
        with check(case):
            run_case(case)
for by_id in (False, True):
    for in_session in (False, True):
        with check(f"a topic is deleted while a fetch waits, {'by id' if by_id else 'by name'}"
                   f"{', in a session' if in_session else ''}"):
            first, then = deleted_while_waiting(by_id, in_session)
            # Kafka may remove the partition before it updates its metadata.
            true(first == UNKNOWN_TOPIC_OR_PARTITION or SERVER == "kafka" and first == NOT_LEADER_OR_FOLLOWER,
                 f"the error of the fetch that waited is {first}")
            # Kafka's fetch session caches the topic name of an id.
            forgets = by_id and not (in_session and SERVER == "kafka")
            equal(then, UNKNOWN_TOPIC_ID if forgets else UNKNOWN_TOPIC_OR_PARTITION, "the error of the next fetch")
finish()
