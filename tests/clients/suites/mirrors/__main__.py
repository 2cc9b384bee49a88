"""`milena mirrors` copies topics from other clusters with equal offsets, and promotes them."""
import json
import os
import pathlib
import ssl
import time
from collections.abc import Mapping
from typing import Any

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

import harness
import imitations
import sources
import wire
from checks import BOOTSTRAP, SERVER, Skip, check, control, equal, finish, has, true
from harness import wait_for_value, wait_until
from sources import LOGIN, PASSWORD

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]


def mirrors(*arguments: object, status: int | None = 0) -> str:
    return harness.milena("mirrors", "-b", BOOTSTRAP, *arguments, status=status, seconds=180).text


def status_of(name: str) -> Any:
    return json.loads(harness.milena("mirrors", "-b", BOOTSTRAP, "--mirror", name, "--output", "json").stdout)[0]


def config(name: str, servers: str, settings: Mapping[str, object] | None = None) -> list[object]:
    """Write the properties of a mirror, and return the options that name both."""
    path = pathlib.Path(f"{name}.properties")
    harness.brokers.write_properties(path, {"bootstrap.servers": servers, "mirror.sync.interval.ms": 300,
                                            "mirror.promotion.quiet.ms": 300, **(settings or {})})
    return ["--mirror", name, "--mirror-config", path]


def create_topic(servers: str, topic: str, *options: object) -> None:
    harness.milena("topics", "-b", servers, "--create", "--topic", topic, *options)


def write(servers: str, topic: str, values: list[bytes], key: bytes | None = None, **settings: object) -> list[KafkaError]:
    """Write to partition 0 with a new idempotent producer, and return the errors."""
    errors: list[KafkaError] = []
    producer = Producer({"bootstrap.servers": servers, "enable.idempotence": True, "log_level": 0, **settings})
    for value in values:
        producer.produce(topic, value, key, partition=0, on_delivery=lambda error, _: error and errors.append(error))
    equal(producer.flush(60), 0, "the unsent records")
    return errors


def begin(servers: str, topic: str, value: bytes, key: bytes | None = None, partition: int = 0) -> Producer:
    """Return a producer whose open transaction has written one record."""
    producer = Producer({"bootstrap.servers": servers, "transactional.id": topic, "log_level": 0})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce(topic, value, key, partition=partition)
    producer.flush(60)
    return producer


def read(servers: str, topic: str) -> list[tuple[int, bytes]]:
    """Return the offsets and values of the committed records in partition 0."""
    consumer = Consumer({"bootstrap.servers": servers, "group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True,
                         "isolation.level": "read_committed", "fetch.wait.max.ms": 50})
    consumer.assign([TopicPartition(topic, 0, -2)])
    records = []
    while (message := consumer.poll(60)).error() is None:
        records.append((message.offset(), message.value()))
    equal(message.error().code(), KafkaError._PARTITION_EOF, "the last event")
    consumer.close()
    return records


def commit(servers: str, group: str, topic: str, offset: int) -> None:
    Consumer({"bootstrap.servers": servers, "group.id": group}).commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)


def end_offset(servers: str, topic: str) -> int:
    return Consumer({"bootstrap.servers": servers, "group.id": "reader"}).get_watermark_offsets(TopicPartition(topic, 0), 60)[1]


def settings_of(topic: str) -> str:
    return harness.milena("configs", "-b", BOOTSTRAP, "--describe", "--all", "--topic", topic).stdout


def start(options: list[object], topics: str) -> None:
    mirrors("--create", *options)
    mirrors("--start", *options[:2], "--topics", topics)


def end(name: str) -> None:
    mirrors("--stop", "--mirror", name, "--topics", ".*")
    mirrors("--delete", "--mirror", name)


def migrate(name: str, source: harness.Broker) -> None:
    """Mirror and promote the topic `name`, and write to it with producers that would get the source's ids."""
    source.start()
    old, options = source.bootstrap, config(name, source.bootstrap)
    wait_until("the source creates a topic", lambda: create_topic(old, name, "--partitions", 2, "--config", "retention.ms=-1") or True)
    for codec in CODECS:
        equal(write(old, name, [f"{codec} {number}".encode() * 20 for number in range(50)], **{"compression.type": codec}), [])
    begin(old, name, b"aborted").abort_transaction(60)
    harness.milena("delete-records", "-b", old, "--topic", name, "--partition", 0, "--offset", 7)
    commit(old, name, name, 33)
    transaction = begin(old, name, b"committed later")
    start(options, name)
    has(mirrors("--verify", *options), "The clusters are equal", "1 group")
    equal([error.code() for error in write(BOOTSTRAP, name, [b"early"])], [KafkaError.POLICY_VIOLATION], "the errors of a write")
    promote = ["--promote", "--mirror", name, "--topics", name]
    has(mirrors(*promote, "--timeout", 3000, status=3), "a transaction is open")
    transaction.commit_transaction(60)
    has(mirrors(*promote), "Promoted 1 topic with 2 partitions")
    copied = read(old, name)
    equal(read(BOOTSTRAP, name), copied, "the records")
    equal(end_offset(BOOTSTRAP, name), end_offset(old, name), "the end offset")
    future_limit = "message.timestamp.after.max.ms=" + ("9223372036854775807" if isinstance(source, sources.OldKafka) else "3600000")
    has(settings_of(name), future_limit)
    has(harness.milena("groups", "-b", BOOTSTRAP, "--describe", "--group", name).stdout, " 33 ")
    has(harness.milena("topics", "-b", BOOTSTRAP, "--describe", "--topic", name).stdout, "retention.ms=-1")
    for codec in CODECS:
        equal(write(BOOTSTRAP, name, [codec.encode()]), [])
    begin(BOOTSTRAP, name, b"new").commit_transaction(60)
    expected = [*(codec.encode() for codec in CODECS), b"new"]
    wait_for_value("the new records", lambda: [value for _, value in read(BOOTSTRAP, name)[len(copied):]], expected, seconds=20)
    write(old, name, [b"forgotten producer"])
    has(mirrors("--verify", *options, status=1), "only in the source")
    wait_until("a health problem", lambda: "beyond the promotion" in harness.milena("cluster", "health", "-b", BOOTSTRAP, status=None).text)
    mirrors("--delete", "--mirror", name)


def copy_from_secured(name: str, listener: str, settings: Mapping[str, object]) -> None:
    """Follow a topic for longer than a session lasts, and check that no password is shown."""
    topic, options = f"shared-{name}", config(name, secured.advertised[listener], settings)
    create_topic(secured.bootstrap, topic)
    write(secured.bootstrap, topic, [b"one"])
    start(options, topic)
    time.sleep(5)
    write(secured.bootstrap, topic, [b"two"])
    has(mirrors("--verify", *options), "Compared 2 records", "The clusters are equal")
    true(PASSWORD not in json.dumps(status_of(name)), "the description has the password")
    end(name)


def sasl(mechanism: str, module: str, options: str = f'username="reader" password="{PASSWORD}"') -> dict[str, object]:
    return {**over_tls, "sasl.mechanism": mechanism, "sasl.jaas.config": LOGIN.format(module, options)}


def allow(*options: str) -> None:
    harness.milena("acls", "-b", secured.bootstrap, "--add", "--allow-principal", "User:reader", *options)


if SERVER == "kafka":
    with check("mirrors"):
        raise Skip("Kafka has no mirrors")
    finish()
    raise SystemExit

for title, label, new_source in [("Kafka 2.8 with ZooKeeper", "v2", lambda: sources.KafkaWithZooKeeper("2.8.2")),
                                 ("Kafka 3.9", "v3", lambda: sources.OldKafka("3.9.1")),
                                 (f"Kafka {harness.kafka.VERSION}", "v4", lambda: harness.Kafka("kafka", sources.SETTINGS)),
                                 ("Milena", "own", lambda: harness.Milena("milena", sources.SETTINGS))]:
    node = new_source()
    with check(f"a topic of {title} moves with its offsets, transactions and group, and new producers are stored"):
        migrate(label, node)
    node.kill()

secured = sources.SecuredKafka()
secured.start()
allow("--operation", "Read", "--operation", "DescribeConfigs", "--topic", "shared-", "--resource-pattern-type", "prefixed")
allow("--operation", "Describe", "--group", "*")
harness.milena("configs", "-b", secured.bootstrap, "--alter", "--user", "reader", "--add-config", f"SCRAM-SHA-512=[password={PASSWORD}]")
over_tls = {"security.protocol": "SASL_SSL", **secured.trust}
plain = sasl("PLAIN", "plain.Plain")

with check("a client certificate from a keystore of the command's machine"):
    keystore = {"ssl.keystore.type": "PKCS12", "ssl.keystore.location": f"{sources.certificate('reader')}.p12",
                "ssl.keystore.password": PASSWORD}
    copy_from_secured("certificate", "SSL", {"security.protocol": "SSL", **secured.trust, **keystore})

with check("SCRAM over TLS"):
    copy_from_secured("scram", "SASL", sasl("SCRAM-SHA-512", "scram.Scram"))

with check("the login keys of librdkafka"):
    copy_from_secured("librdkafka", "SASL", {"security.protocol": "SASL_SSL", "ssl.ca.location": secured.trust["ssl.truststore.location"],
                                             "sasl.mechanisms": "PLAIN", "sasl.username": "reader", "sasl.password": PASSWORD})

with check("OAUTHBEARER with client credentials"):
    oauth = sasl("OAUTHBEARER", "oauthbearer.OAuthBearer", f'clientId="reader" clientSecret="{PASSWORD}"')
    copy_from_secured("oauth", "SASL", {**oauth, "sasl.oauthbearer.token.endpoint.url": sources.token_endpoint()})

with check("as in Confluent Cloud: PLAIN over TLS, no permission on the cluster, and a quota"):
    harness.milena("configs", "-b", secured.bootstrap, "--alter", "--user", "reader", "--add-config", "consumer_byte_rate=100000")
    copy_from_secured("plain", "SASL", plain)
    create_topic(secured.bootstrap, "shared-large")
    write(secured.bootstrap, "shared-large", [os.urandom(10_000) for _ in range(130)])
    start(config("quota", secured.advertised["SASL"], plain), "shared-large")
    wait_for_value("the copied records", lambda: len(read(BOOTSTRAP, "shared-large")), 130)
    end("quota")

with check("transactional ids that the source hides are left behind until it shows them"):
    create_topic(secured.bootstrap, "shared-ledger", "--partitions", 2)
    begin(secured.bootstrap, "shared-ledger", b"entry", partition=1).commit_transaction(60)
    options = config("ledger", secured.advertised["SASL"], plain)
    start(options, "shared-ledger")
    has(mirrors("--verify", *options, status=1), "left behind", "in shared-ledger", "grant Describe")
    allow("--operation", "Describe", "--transactional-id", "*")
    wait_until("equal clusters", lambda: "The clusters are equal" in mirrors("--verify", *options, status=None))
    end("ledger")

with check("a drained share group receives nothing again, its settings are named, and a removed topic setting is removed here"):
    old = secured.bootstrap
    create_topic(old, "tasks", "--config", "unclean.leader.election.enable=true")
    earliest = ["configs", "--alter", "--group", "workers", "--add-config", "share.auto.offset.reset=earliest"]
    harness.milena(*earliest, "-b", old)
    write(old, "tasks", [b"done"] * 100)
    work = ["share-consume", "--topic", "tasks", "--group", "workers"]
    equal(harness.milena(*work, "-b", old, "--max-messages", 100).stdout, "done\n" * 100, "the tasks in the source")
    options = config("tasks", old, {"mirror.acls.enable": "false", "mirror.quotas.enable": "false"})
    start(options, "tasks")
    has(settings_of("tasks"), "unclean.leader.election.enable=true")
    harness.milena("configs", "-b", old, "--alter", "--topic", "tasks", "--delete-config", "unclean.leader.election.enable")
    wait_until("the setting is removed", lambda: "unclean.leader.election.enable=true" not in settings_of("tasks"), seconds=30)
    has(mirrors("--promote", *options[:2], "--topics", "tasks,typo"), "share.auto.offset.reset of the group workers",
        "typo in --topics matches no topic", "SCRAM users that applications need: reader")
    harness.milena(*earliest, "-b", BOOTSTRAP)
    has(mirrors("--verify", *options), "The clusters are equal")
    write(BOOTSTRAP, "tasks", [b"new"])
    equal(harness.milena(*work, "-b", BOOTSTRAP, "--max-messages", 1).stdout, "new\n", "the first task here")
    mirrors("--delete", *options[:2])

with check("lists select topics and groups, and each command and the console name what is left behind"):
    for topic in "orders", "jobs", "salaries", "__heartbeat":
        create_topic(secured.bootstrap, topic, "--config", "min.insync.replicas=2", "--config", "segment.ms=7000")
    for group in "billing", "team:shipping", "tests":
        commit(secured.bootstrap, group, "orders", 0)
    options = config("lists", secured.bootstrap, {"mirror.groups.include": "billing,team:shipping,biling"})
    selection = ["--topics", "orders,jobs,salaries,.*beat", "--exclude", "jobs,salaries"]
    left = ["left behind: 1 topic (__heartbeat)", "mirror.acls.enable", "biling in mirror.groups.include matches no group"]
    has(mirrors("--check", *options[2:], *selection), "2 groups", "excluded: 2 topics (jobs, salaries)", *left)
    mirrors("--create", *options)
    mirrors("--start", *options[:2], *selection)
    has(settings_of("orders"), "min.insync.replicas=2")
    wait_until("the inventory", lambda: "__heartbeat" in harness.http(BOOTSTRAP, harness.CONSOLE, "/mirrors")[1])
    page = harness.http(BOOTSTRAP, harness.CONSOLE, "/topic?topic=orders")[1]
    true("Read-only mirror" in page and "Produce record" not in page, "the console offers to write to a mirror topic")
    has(mirrors("--verify", *options, status=1), *left)
    mirrors("--start", *options[:2], "--topics", "__heartbeat")
    has(mirrors("--promote", *options[:2], "--topics", ".*"), "Promoted 2 topics", *left[1:])
    has(harness.milena("groups", "-b", BOOTSTRAP, "--list").stdout, "billing", "team:shipping")
    mirrors("--alter", *options[:2], "--mirror-property", "mirror.acls.enable=false", "--mirror-property", "mirror.quotas.enable=false")
    has(mirrors("--verify", *options), "The clusters are equal")
    has(harness.http(BOOTSTRAP, harness.CONSOLE, "/topic?topic=orders")[1], "Produce record")
    mirrors("--delete", *options[:2])

with check("the check names a wrong password, a missing permission and a name that is taken, and nothing starts"):
    wrong = config("wrong", secured.advertised["SASL"], sasl("PLAIN", "plain.Plain", 'username="reader" password="wrong"'))
    has(mirrors("--create", *wrong, status=1).lower(), "authentication")
    create_topic(secured.bootstrap, "private")
    allow("--operation", "Describe", "--topic", "private")
    options = config("denied", secured.advertised["SASL"], plain)
    has(mirrors("--check", *options[2:], status=1), "does not grant Read", "private", "shared-certificate", "size of the copy is unknown")
    mirrors("--create", *options)
    has(mirrors("--start", "--mirror", "denied", "--topics", "private", status=1), "nothing was started")
    equal(status_of("denied")["rules"], [], "the rules")
    mirrors("--delete", "--mirror", "denied")

with check("as in Amazon MSK: tokens from IAM keys, in sessions that expire"):
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain("broker.crt", "broker.key")
    msk = imitations.Msk(secured.ports["MSK"], tls)
    iam = {**over_tls, "sasl.mechanism": "AWS_MSK_IAM", "aws.region": "eu-west-1", "aws.access.key.id": "AKIDEXAMPLE",
           "aws.secret.access.key": PASSWORD, "mirror.acls.enable": "false", "mirror.quotas.enable": "false"}
    copy_from_secured("msk", "MSK", iam)
    true(msk.logins > 2, f"{msk.logins} logins")
    role = {"sasl.jaas.config": 'software.amazon.msk.auth.iam.IAMLoginModule required awsRoleArn="arn:aws:iam::1:role/reader";'}
    has(mirrors("--check", *config("role", secured.advertised["MSK"], {**iam, **role})[2:], "--topics", "none"), "has awsRoleArn")

with check("as in Redpanda: Fetch 11, unknown topic keys, and a control batch that is no marker"):
    cluster_id = AdminClient({"bootstrap.servers": secured.bootstrap}).list_topics(timeout=60).cluster_id
    redpanda = imitations.Redpanda(secured.ports["REDPANDA"], cluster_id)
    create_topic(secured.bootstrap, "pandas", "--config", "file.delete.delay.ms=1")
    transaction = begin(secured.bootstrap, "pandas", imitations.FIRST, bytes(4))
    write(secured.bootstrap, "pandas", [imitations.FENCE], bytes(4))
    transaction.commit_transaction(60)
    options = config("redpanda", secured.advertised["REDPANDA"])
    has(mirrors("--check", *options[2:], "--topics", "pandas"), "redpanda.remote.read")
    start(options, "pandas")
    mirrors("--promote", "--mirror", "redpanda", "--topics", "pandas")
    equal(read(BOOTSTRAP, "pandas"), [(0, imitations.FIRST)], "the committed records")
    equal(max(version for key, version in redpanda.requests if key == wire.FETCH), 11, "the version of Fetch")
    mirrors("--delete", "--mirror", "redpanda")

with check("as in Redpanda: gaps between offsets survive a kill, and Fetch 13 is not trusted to find a divergence"):
    create_topic(secured.bootstrap, "gaps")
    for value in imitations.HIDDEN, b"one", imitations.HIDDEN, b"two":
        write(secured.bootstrap, "gaps", [value])
    options = config("gaps", secured.advertised["REDPANDA"], {"mirror.acls.enable": "false", "mirror.quotas.enable": "false"})
    start(options, "gaps")
    has(mirrors("--verify", *options), "The clusters are equal")
    control("kill")
    control("start")
    wait_for_value("the records", lambda: read(BOOTSTRAP, "gaps"), [(1, b"one"), (3, b"two")])
    redpanda.fetch_version_max = 13
    redpanda.requests.clear()
    mirrors("--alter", *options[:2], "--mirror-property", "mirror.sync.interval.ms=301")
    wait_until("Fetch 13", lambda: (wire.FETCH, 13) in redpanda.requests)
    redpanda.requests.clear()
    mirrors("--alter", *options[:2], "--mirror-property", "mirror.sync.interval.ms=302")
    wait_until("a lookup of the epoch", lambda: any(key == imitations.OFFSET_FOR_LEADER_EPOCH for key, _ in redpanda.requests))
    end("gaps")

with check("a source that does not flush leaves this cluster's flushing on, unless its topic says otherwise"):
    defaults = ["configs", "-b", BOOTSTRAP, "--alter", "--broker-defaults"]
    harness.milena(*defaults, "--add-config", "log.flush.interval.messages=1")
    create_topic(secured.bootstrap, "flush-default")
    create_topic(secured.bootstrap, "flush-own", "--config", "flush.messages=50")
    start(config("flush", secured.bootstrap), "flush-.*")
    for topic, expected in (("flush-default", 1), ("flush-own", 50)):
        has(settings_of(topic), f" flush.messages={expected} ")
    end("flush")
    harness.milena(*defaults, "--delete-config", "log.flush.interval.messages")

with check("ACLs and quotas are copied on request, and a throttled mirror shows its progress in the command, metrics and console"):
    create_topic(secured.bootstrap, "slow")
    write(secured.bootstrap, "slow", [os.urandom(10_000) for _ in range(300)], **{"batch.size": 20_000})
    settings = {"mirror.acls.enable": "true", "mirror.quotas.enable": "true", "mirror.throttle": 50_000}
    options = config("slow", secured.bootstrap, settings)
    for group in "listed", "unlisted":
        harness.milena("acls", "-b", secured.bootstrap, "--add", "--deny-principal", f"Group:{group}",
                       "--operation", "Read", "--topic", "secret")
    harness.milena("configs", "-b", BOOTSTRAP, "--alter", "--broker-defaults", "--add-config", "milena.acl.group.listed=User:carl")
    wait_until("the warning", lambda: "the ACLs of Group:unlisted are" in mirrors("--check", *options[2:], "--topics", "slow"))
    start(options, "slow.*")
    wait_until("the ACLs", lambda: "User:reader" in harness.milena("acls", "-b", BOOTSTRAP, "--list").stdout)
    access = ["--principal", "User:carl", "--operation", "Read", "--topic", "secret"]
    has(harness.milena("why", "access", "-b", BOOTSTRAP, *access, status=None).text, "Group:listed")
    wait_until("the quota", lambda: "byte_rate" in harness.milena("configs", "-b", BOOTSTRAP, "--describe", "--user", "reader").stdout)
    left = wait_until("the time left", lambda: status_of("slow")["secondsLeft"])
    true(20 < left < 200, f"{left} seconds are left for 3 MB at 50 kB/s")
    has(harness.http(BOOTSTRAP, harness.MONITORING, "/metrics")[1], 'milena_mirror_lag_records{mirror="slow"')
    has(harness.http(BOOTSTRAP, harness.CONSOLE, "/mirrors")[1], "Mirroring", "Time left")

with check("an unreachable source is a health problem, and a failover reports what it has lost and aborted"):
    mirrors("--alter", "--mirror", "slow", "--mirror-property", "mirror.throttle=0")
    transaction = begin(secured.bootstrap, "slow", b"never committed")
    wait_for_value("the log end", lambda: status_of("slow")["topics"][0]["partitions"][0]["progress"]["logEnd"], 301)
    for servers in BOOTSTRAP, secured.bootstrap:
        create_topic(servers, "slow-taken")
    wait_until("the omitted topic", lambda: "slow-taken" in mirrors("--describe"))
    secured.kill()
    wait_until("a health problem", lambda: "slow is stalled" in harness.milena("cluster", "health", "-b", BOOTSTRAP, status=None).text)
    has(mirrors("--describe"), "stalled", "unknown")
    has(mirrors("--stop", "--mirror", "slow", "--topics", "slow.*"), "from offset 300", "may be missing", "slow-taken cannot be mirrored")
    equal(write(BOOTSTRAP, "slow", [b"after the failover"]), [])
    equal(len(read(BOOTSTRAP, "slow")), 301, "the committed records")

with check("the log names the changes of mirrors, and no password"):
    log = (pathlib.Path(os.environ["DATA_DIR"]).parent / "server.log").read_text()
    has(log, "scram")
    true(PASSWORD not in log, "the log has the password")

finish()
