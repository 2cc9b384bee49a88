"""ACLs: Kafka's tool and an admin client create, list and delete them, and they are enforced on librdkafka and Java clients.

Every client is User:ANONYMOUS and has all permissions on the cluster. Access to a topic or group depends on its ACLs.
"""
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer
from confluent_kafka.admin import (AclBinding, AclBindingFilter, AclOperation, AclPermissionType, AdminClient, NewTopic,
                                   ResourcePatternType, ResourceType)

from checks import BOOTSTRAP, SERVER, applied, check, equal, finish, has, true
from kafka_tools import TOOLS, tool

ME = "User:ANONYMOUS"
admin = AdminClient({"bootstrap.servers": BOOTSTRAP})


def acls(*arguments, status=0):
    return tool(TOOLS + "AclCommand", *arguments, status=status)


def grant(kind, name, operation, principal=ME, pattern=ResourcePatternType.LITERAL, permission=AclPermissionType.ALLOW, host="*"):
    binding = AclBinding(kind, name, pattern, principal, host, operation, permission)
    applied(admin.create_acls([binding]))
    return binding


def revoke(kind, name, pattern=ResourcePatternType.LITERAL):
    wanted = AclBindingFilter(kind, name, pattern, None, None, AclOperation.ANY, AclPermissionType.ANY)
    return applied(admin.delete_acls([wanted]))[wanted]


def send(topic, **settings):
    """Produce one record and return its error, or None."""
    told = []
    producer = Producer({"bootstrap.servers": BOOTSTRAP, "message.timeout.ms": 10000, **settings})
    producer.produce(topic, b"v", partition=0, on_delivery=lambda error, _: told.append(error))
    producer.flush(20)
    return told[0] and told[0].code()


def read(topic, group, seconds=15):
    """Consume as a group member and return the first value, or the error code."""
    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": group, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    deadline = time.monotonic() + seconds
    try:
        while time.monotonic() < deadline:
            message = consumer.poll(0.2)
            if message is not None:
                return message.error().code() if message.error() else message.value()
    except KafkaException as error:
        return error.args[0].code()
    finally:
        consumer.close()


with check("kafka-acls adds, lists and removes producer and consumer ACLs"):
    # Grant cluster permissions first: once the cluster has an ACL, everything not granted is denied.
    has(acls("--add", "--allow-principal", ME, "--cluster", "--operation", "All"), "resourceType=CLUSTER, name=kafka-cluster")
    has(acls("--add", "--allow-principal", "User:alice", "--producer", "--topic", "letters"),
        "name=letters, patternType=LITERAL", "operation=WRITE", "operation=CREATE")
    acls("--add", "--allow-principal", "User:bob", "--consumer", "--topic", "let", "--group", "readers",
         "--resource-pattern-type", "prefixed")
    acls("--add", "--deny-principal", "User:bob", "--deny-host", "10.0.0.9", "--operation", "Read", "--topic", "letters")
    listed = acls("--list", "--topic", "letters", "--resource-pattern-type", "match")
    has(listed, "(principal=User:alice, host=*, operation=WRITE, permissionType=ALLOW)",
        "(principal=User:bob, host=10.0.0.9, operation=READ, permissionType=DENY)",
        "name=let, patternType=PREFIXED", "(principal=User:bob, host=*, operation=READ, permissionType=ALLOW)")
    true("User:alice" not in acls("--list", "--principal", "User:bob"), "alice is listed among bob's ACLs")
    acls("--remove", "--topic", "letters", "--force")
    true("name=letters" not in acls("--list"), "still listed")
    acls("--remove", "--topic", "let", "--group", "readers", "--resource-pattern-type", "prefixed", "--force")

with check("librdkafka's admin client creates, describes and deletes ACLs"):
    grant(ResourceType.TOPIC, "rd", AclOperation.READ, "User:carl", ResourcePatternType.PREFIXED)
    everything = AclBindingFilter(ResourceType.TOPIC, "rd-1", ResourcePatternType.MATCH, None, None, AclOperation.ANY,
                                  AclPermissionType.ANY)
    found = admin.describe_acls(everything).result(20)
    equal([(one.principal, one.name, one.operation) for one in found], [("User:carl", "rd", AclOperation.READ)])
    equal(len(applied(admin.delete_acls([everything]))[everything]), 1)
    equal(admin.describe_acls(everything).result(20), [])

with check("a producer can write where an ACL allows it, and gets an authorization error elsewhere"):
    for topic in ("open", "closed"):
        applied(admin.create_topics([NewTopic(topic, 1)]))
    equal(send("open"), None)
    grant(ResourceType.TOPIC, "closed", AclOperation.WRITE, "User:alice")
    for settings in ({}, {"enable.idempotence": True}, {"acks": 1}):
        equal(send("closed", **settings), KafkaError.TOPIC_AUTHORIZATION_FAILED, str(settings))
    grant(ResourceType.TOPIC, "closed", AclOperation.WRITE)
    equal(send("closed", **{"enable.idempotence": True}), None)
    grant(ResourceType.TOPIC, "clo", AclOperation.WRITE, "User:*", ResourcePatternType.PREFIXED, AclPermissionType.DENY)
    equal(send("closed"), KafkaError.TOPIC_AUTHORIZATION_FAILED, "denied by a prefix")
    revoke(ResourceType.TOPIC, "clo", ResourcePatternType.PREFIXED)
    equal(send("closed"), None)

with check("a consumer needs permissions on both its topic and its group"):
    equal(read("closed", "mine"), KafkaError.TOPIC_AUTHORIZATION_FAILED, "the result with write permission only")
    grant(ResourceType.TOPIC, "closed", AclOperation.READ)
    equal(read("closed", "mine"), b"v")
    grant(ResourceType.GROUP, "theirs", AclOperation.READ, "User:alice")
    equal(read("closed", "theirs"), KafkaError.GROUP_AUTHORIZATION_FAILED)

with check("a topic without Describe permission is hidden from clients"):
    applied(admin.create_topics([NewTopic("hidden", 1)]))
    grant(ResourceType.TOPIC, "hidden", AclOperation.ALL, "User:alice")
    true("hidden" not in admin.list_topics(timeout=20).topics, "it is listed")
    for topic in ("hidden", "hidden-and-missing"):
        if topic != "hidden":
            grant(ResourceType.TOPIC, topic, AclOperation.ALL, "User:alice")
        told = admin.list_topics(topic, timeout=20).topics[topic].error
        equal(told and told.code(), KafkaError.TOPIC_AUTHORIZATION_FAILED, topic)

with check("a regex subscriber of the consumer protocol is assigned a topic once it is authorized"):
    applied(admin.create_topics([NewTopic("late-1", 1), NewTopic("late-2", 1)]))
    grant(ResourceType.TOPIC, "late-2", AclOperation.ALL, "User:alice")
    subscriber = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": "late", "group.protocol": "consumer"})
    subscriber.subscribe(["^late-.*"])

    def wait_for_topics(expected: set[str]) -> None:
        deadline = time.monotonic() + 30
        while {one.topic for one in subscriber.assignment()} != expected and time.monotonic() < deadline:
            subscriber.poll(0.1)
        equal({one.topic for one in subscriber.assignment()}, expected)

    wait_for_topics({"late-1"})
    grant(ResourceType.TOPIC, "late-2", AclOperation.READ)
    # Kafka checks the permissions again only after ten minutes.
    if SERVER != "kafka":
        wait_for_topics({"late-1", "late-2"})
    subscriber.close()

with check("a range allows and denies the addresses of its family, and a malformed one is rejected"):
    ranges = {"127.0.0.0/8": True, "127.0.0.9/24": True, "127.0.0.1/32": True, "0.0.0.0/0": True, "127.0.0.2/31": False, "::/0": False}
    applied(admin.create_topics([NewTopic(f"{kind}-{index}", 1) for kind in ("allowed", "denied") for index in range(len(ranges))]))
    for index, (host, matches) in enumerate(ranges.items()):
        grant(ResourceType.TOPIC, f"allowed-{index}", AclOperation.WRITE, host=host)
        grant(ResourceType.TOPIC, f"denied-{index}", AclOperation.WRITE)
        grant(ResourceType.TOPIC, f"denied-{index}", AclOperation.WRITE, host=host, permission=AclPermissionType.DENY)
        outcomes = [None, KafkaError.TOPIC_AUTHORIZATION_FAILED]
        equal([send(f"allowed-{index}"), send(f"denied-{index}")], outcomes if matches else outcomes[::-1], host)
    for host in ("127.0.0.0/33", "::/129", "10.0.0/8", "localhost/8", "::ffff:10.0.0.0/104"):
        binding = AclBinding(ResourceType.TOPIC, "t", ResourcePatternType.LITERAL, ME, host, AclOperation.READ, AclPermissionType.DENY)
        error = admin.create_acls([binding])[binding].exception(30)
        equal(error and error.args[0].code(), KafkaError.INVALID_REQUEST, host)

with check("Kafka's Java clients get the same authorization errors"):
    told = tool(TOOLS + "ConsoleProducer", "--topic", "hidden", "--sync", stdin="v\n", status=None)
    has(told, "TopicAuthorizationException")
    told = tool(TOOLS + "consumer.ConsoleConsumer", "--topic", "closed", "--group", "theirs", "--from-beginning", "--timeout-ms",
                "8000", status=None)
    has(told, "GroupAuthorizationException")
    told = tool(TOOLS + "consumer.ConsoleConsumer", "--topic", "closed", "--group", "mine-too", "--from-beginning", "--max-messages",
                "1", "--timeout-ms", "20000")
    has(told, "v")

finish()
