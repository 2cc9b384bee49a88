"""Share groups with three clients (Java, librdkafka, franz-go), on one broker or on three. `FAULTS` sets the number of kills."""
import json
import os
import pathlib
import re
import time

from confluent_kafka import AcknowledgeType, KafkaError, Message, Producer, TopicPartition
from confluent_kafka.admin import AclBinding, AclOperation, AclPermissionType, NewPartitions, NewTopic, ResourcePatternType, ResourceType

from checks import Skip, applied, check, control, equal, finish, true
from operator_tools import milena_text
from programs import BROKERS, IS_CLUSTER, Writer, create, wait_until
from share_support import CLIENT, CLIENTS, Event, Worker, accept, admin, configure, consume_until, dead_letters, join, leader, poll, produce


def check_acknowledgements() -> None:
    values = ["accept"] * 30 + ["retry", "reject", "slow", "poison"] + ["accept"] * 30
    create("jobs", 1)
    produce("jobs", values)
    # In a cluster, these topics have different leaders, so that some dead letters cross the network.
    for number, client in enumerate(CLIENTS):
        replicas = [1 + (number + shift) % 3 for shift in range(3)] if IS_CLUSTER else [1]
        topic = NewTopic(f"dlq.{client}", 1, replica_assignment=[replicas], config={"errors.deadletterqueue.group.enable": "true"})
        applied(admin.create_topics([topic]))
        configure(client, {"share.delivery.count.limit": 3, "errors.deadletterqueue.topic.name": topic.topic,
                           "errors.deadletterqueue.copy.record.enable": str(client != "franz-go").lower()})
    for worker in [Worker(client, client, "jobs") for client in CLIENTS]:
        expected = {
            "accept": [("accept", 1), ("confirmed", 1)],
            "retry": [("release", 1), ("accept", 2), ("confirmed", 2)],
            "reject": [("reject", 1)],
            # librdkafka cannot renew.
            "slow": [("renew", 1)] * (worker.client != "librdkafka") + [("accept", 1), ("confirmed", 1)],
            "poison": [("release", 1), ("release", 2), ("release", 3)],
        }
        with check(f"{worker.client}: records are accepted, released, rejected and renewed, up to the delivery limit"):
            total = sum(len(expected[value]) for value in values)
            worker.wait_for(f"{total} events", lambda: len(worker.events()) >= total)
            events = worker.events()
            for offset, value in enumerate(values):
                equal([(it.kind, it.count) for it in events if it.offset == offset], expected[value], f"the history of {offset}")
        with check(f"{worker.client}: the rejected and the exhausted record reach the dead-letter topic"):
            letters = dead_letters(f"dlq.{worker.client}", 2)
            copies = worker.client != "franz-go"
            causes = [("reject", 1, "Offset rejected by client."), ("poison", 3, "Offset delivery count exceeded the threshold.")]
            for letter, (value, count, message) in zip(letters, causes, strict=True):
                headers = {"topic": "jobs", "partition": 0, "offset": values.index(value), "group": worker.client,
                           "delivery.count": count, "message": message}
                equal(letter.headers(), [(f"__dlq.errors.{key}", str(it).encode()) for key, it in headers.items()], "the headers")
                equal((letter.key(), letter.value()), (f"key of {value}".encode(), value.encode()) if copies else (None, None))
        worker.kill()


def check_dead_letter_creation() -> None:
    configure("creating", {"errors.deadletterqueue.topic.name": "dlq.created"})
    with join("creating", "jobs") as consumer:
        for message in poll(consumer):
            consumer.acknowledge(message, AcknowledgeType.REJECT if message.offset() == 7 else AcknowledgeType.ACCEPT)
    wait_until("dlq.created exists", lambda: "dlq.created" in admin.list_topics(timeout=30).topics)
    equal([dict(it.headers())["__dlq.errors.offset"] for it in dead_letters("dlq.created", 1)], [b"7"])


def check_lock_expiry() -> None:
    create("expiring", 1)
    produce("expiring", ["late"])
    configure("expiring", {"share.record.lock.duration.ms": 1000})
    with join("expiring", "expiring") as first:
        held = poll(first)
        with join("expiring", "expiring") as second:
            again = poll(second)
            equal([(it.value(), it.delivery_count()) for it in held + again], [(b"late", 1), (b"late", 2)])
            equal(accept(first, held), [KafkaError.INVALID_RECORD_STATE], "the result of the late acknowledgement")


def check_offset_resets() -> None:
    create("aged", 1)
    produce("aged", ["old"], int(time.time() - 7200) * 1000)
    produce("aged", ["recent"])
    configure("by-duration", {"share.auto.offset.reset": "by_duration:PT1H"})
    equal(consume_until("by-duration", "aged", "recent"), ["recent"])
    with join("latest", "aged") as consumer:
        messages: list[Message] = []
        wait_until("a new record arrives", lambda: produce("aged", ["new"]) or messages.extend(consumer.poll(0.3)) or messages)
        equal({it.value() for it in messages}, {b"new"})


def check_read_committed() -> None:
    create("transacted", 1)
    producer = Producer({**CLIENT, "transactional.id": "share"})
    producer.init_transactions(60)
    for value in ["aborted", "committed", "aborted", "last"]:
        producer.begin_transaction()
        producer.produce("transacted", value)
        producer.flush(30)
        producer.abort_transaction(30) if value == "aborted" else producer.commit_transaction(30)
    configure("committed", {"share.isolation.level": "read_committed"})
    configure("uncommitted", {})
    equal(consume_until("committed", "transacted", "last"), ["committed", "last"])
    equal(consume_until("uncommitted", "transacted", "last"), ["aborted", "committed", "aborted", "last"])


def check_deleted_records() -> None:
    create("trimmed", 1)
    produce("trimmed", ["first"])
    configure("trimmed", {})
    consume_until("trimmed", "trimmed", "first")
    produce("trimmed", ["deleted"] * 5)
    produce("trimmed", ["kept"])
    for deleted in admin.delete_records([TopicPartition("trimmed", 0, 6)]).values():
        deleted.result(30)
    equal(consume_until("trimmed", "trimmed", "kept"), ["kept"])


def check_added_partitions() -> None:
    create("growing", 1)
    worker = Worker("java", "growing", "growing")
    # The group starts at the latest offset, so its first record shows that it has started.
    worker.wait_for("a record", lambda: produce("growing", ["accept"]) or worker.events())
    applied(admin.create_partitions([NewPartitions("growing", 4)]))
    for partition in range(1, 4):
        produce("growing", ["accept"] * 5, partition=partition)
    written = {Event("confirmed", partition, offset, 1) for partition in range(1, 4) for offset in range(5)}
    worker.wait_for("all records of the new partitions", lambda: written <= set(worker.events()))
    worker.kill()


def check_removed_follower() -> None:
    if not IS_CLUSTER:
        raise Skip("it needs a cluster")
    create("shrinking", 1)
    kept = leader("shrinking")
    produce("shrinking", ["held"])
    configure("shrinking", {})
    with join("shrinking", "shrinking") as consumer:
        held = poll(consumer)
        plan = {"version": 1, "partitions": [{"topic": "shrinking", "partition": 0, "replicas": [kept, kept % 3 + 1]}]}
        pathlib.Path("plan.json").write_text(json.dumps(plan))
        milena_text("reassign", "--bootstrap-server", BROKERS, "--reassignment-json-file", "plan.json", "--execute")
        wait_until("the follower is removed",
                   lambda: len(admin.list_topics("shrinking", 30).topics["shrinking"].partitions[0].replicas) == 2)
        equal(accept(consumer, held), [None], "the result of the acknowledgement")


def check_truncated_log() -> None:
    if IS_CLUSTER or os.environ["SERVER"] != "milena":
        raise Skip("it needs a single Milena broker")
    create("shorter", 1)
    configure("shorter", {})
    produce("shorter", ["kept"])
    [segment] = pathlib.Path(os.environ["DATA_DIR"], "shorter-0").glob("*.log")
    size = segment.stat().st_size
    produce("shorter", ["lost"] * 5 + ["last"])
    consume_until("shorter", "shorter", "last")
    control("kill")
    os.truncate(segment, size)
    control("start")
    values = [str(number) for number in range(10)]
    produce("shorter", values)
    equal(consume_until("shorter", "shorter", values[-1]), values)


def check_acls() -> None:
    def allow(kind: ResourceType, name: str, operation: AclOperation) -> None:
        binding = AclBinding(kind, name, ResourcePatternType.LITERAL, "User:ANONYMOUS", "*", operation, AclPermissionType.ALLOW)
        applied(admin.create_acls([binding]))

    create("guarded", 1)
    produce("guarded", ["secret"])
    # Once a resource has an ACL, everything else is denied.
    allow(ResourceType.TOPIC, "guarded", AclOperation.DESCRIBE)
    allow(ResourceType.GROUP, "closed", AclOperation.DESCRIBE)
    configure("guarded", {})
    # franz-go retries silently.
    workers = [(Worker("java", "guarded", "guarded"), "topic"), (Worker("librdkafka", "guarded", "guarded"), "topic"),
               (Worker("librdkafka", "closed", "jobs"), "group")]
    for worker, resource in workers:
        with check(f"{worker.client}: without READ on the {resource}, a consumer gets an authorization error and no record"):
            worker.wait_for("an error", lambda: re.search(f"^error .*{resource}.?authorization", worker.output(), re.I | re.M))
            equal(worker.events(), [])
        worker.kill()
    with check("with READ on the topic, a consumer receives the record for the first time"):
        allow(ResourceType.TOPIC, "guarded", AclOperation.READ)
        worker = Worker("franz-go", "guarded", "guarded")
        worker.wait_for("the record", lambda: Event("confirmed", 0, 0, 1) in worker.events())
    worker.kill()


def check_failures() -> None:
    partitions = 3
    create("queue", partitions)
    configure("queue", {"share.delivery.count.limit": 10})
    workers = [Worker(client, "queue", "queue") for client in CLIENTS]
    writer = Writer("queue", partitions, lambda number: b"retry" if number % 10 == 0 else b"accept", every=0.01)
    writer.start()
    # For each kill, the number of events that each worker had printed when the broker was gone.
    boundaries: list[list[int]] = []

    def records(kind: str) -> set[tuple[int, int]]:
        return {(it.partition, it.offset) for worker in workers for it in worker.events() if it.kind == kind}

    def written(count: int) -> set[tuple[int, int]]:
        return {(number % partitions, number // partitions) for number in range(count)}

    def catch_up(more: int = 60) -> None:
        wanted = written(writer.count + more)
        wait_until(lambda: f"no worker has accepted {sorted(wanted - records('accept'))[:9]}", lambda: wanted <= records("accept"))

    def kill(topic: str) -> None:
        node = f" {leader(topic)}" if IS_CLUSTER else ""
        control(f"kill{node}")
        boundaries.append([len(worker.events()) for worker in workers])
        if IS_CLUSTER:
            catch_up()
        control(f"start{node}")

    with check("three clients share a queue"):
        for worker in workers:
            worker.wait_for("a confirmation", lambda: any(it.kind == "confirmed" for it in worker.events()))
    # Each internal topic has one partition here, whose leader is the coordinator.
    roles = [("a partition leader", "queue"), ("the share coordinator", "__share_group_state"),
             ("the group coordinator", "__consumer_offsets")] if IS_CLUSTER else [("the broker", "")]
    for turn in range(int(os.environ.get("FAULTS", len(roles)))):
        role, topic = roles[turn % len(roles)]
        with check(f"every record is delivered although {role} is killed"):
            kill(topic)
            catch_up()
    with check("every record is delivered although a worker is killed"):
        workers[1].kill()
        catch_up()
        writer.end()
        catch_up(more=0)
    with check("no record whose acceptance was confirmed before a kill is delivered after it"):
        histories = [worker.events() for worker in workers]
        for boundary in boundaries:
            before = {it[1:3] for events, end in zip(histories, boundary) for it in events[:end] if it.kind == "confirmed"}
            after = {it[1:3] for events, end in zip(histories, boundary) for it in events[end:] if it.kind != "confirmed"}
            true(before and after, "there are no records on one side of the kill")
            equal(sorted(before & after), [], "the list of redelivered records")
    for worker in workers:
        worker.kill()


check_acknowledgements()
with check("a missing dead-letter topic is created"):
    check_dead_letter_creation()
with check("an expired lock passes the record to another member, and the late acknowledgement fails"):
    check_lock_expiry()
with check("a new group starts at the latest offset, or within a duration"):
    check_offset_resets()
with check("read_committed skips aborted transactions, and read_uncommitted delivers them"):
    check_read_committed()
with check("a group continues after records that were deleted"):
    check_deleted_records()
with check("java: added partitions are read from their first record"):
    check_added_partitions()
with check("locks survive the removal of a follower"):
    check_removed_follower()
with check("a group receives the records that replace truncated ones"):
    check_truncated_log()
check_acls()
check_failures()
finish()
