"""Well-formed requests of every type and version, in random order and with some extreme values.

Random bytes rarely get past the decoder, so this suite is what brings odd values to the handlers and to stored state. No node may
panic, every response must match Kafka's schema, and the cluster must work afterwards and after a kill. `SEED` and `REQUESTS` select
other and longer runs. A seed does not repeat a run exactly, because the values also depend on the responses.
"""
import collections
import html
import os
import pathlib
import random
import re
import select
import struct

import harness
import messages
import wire
from checks import check, control, equal, finish, has, short, true
from messages import Api, Message
from values import BROKER, CLIENT_METRICS, GROUP, TOPIC, TOPICS, Client, Shared, leaves

BROKERS = os.environ["BROKERS"].split(",")
DATA_DIR = os.environ["DATA_DIR"]
SEED = int(os.environ.get("SEED", "1"))
REQUESTS = int(os.environ.get("REQUESTS", "20000"))
APIS = messages.load()

# These change the membership or the features of the cluster.
EXCLUDED = {"AddRaftVoter", "RemoveRaftVoter", "UnregisterBroker", "UnregisterController", "UpdateFeatures"}
# These wait for as long as the request says.
LONG_POLLS = {"Fetch", "ShareFetch", "JoinGroup", "SyncGroup"}
PRODUCER = ["FindCoordinator", "InitProducerId", "Metadata", *["Produce"] * 5]
TRANSACTION = ["AddPartitionsToTxn", "AddOffsetsToTxn", "TxnOffsetCommit", "EndTxn"]
# The frequent requests of each kind of client.
FLOWS = {
    "classic": [*PRODUCER, *TRANSACTION, *["JoinGroup", "SyncGroup"] * 3, "Heartbeat", "OffsetCommit", "Fetch"],
    "consumer": [*PRODUCER, *TRANSACTION, *["ConsumerGroupHeartbeat"] * 3, "OffsetCommit", "OffsetFetch", "Fetch"],
    "share": [*PRODUCER, *["ShareGroupHeartbeat"] * 3, *["ShareFetch"] * 5, "ShareAcknowledge"],
    "streams": [*PRODUCER, *["StreamsGroupHeartbeat"] * 5, "OffsetCommit", "Fetch"],
}
NOT_LEADER, NOT_COORDINATOR = 6, 16
# The broker keys that cannot keep the suite from connecting or from reading its own topic.
BROKER_KEYS = re.compile(r"(log\.(cleaner|roll|segment|index|flush|message)|(leader|follower|replica)\.|producer\.id|transaction\.).*")
WITNESS = "".join(f"{number}\n" for number in range(100))


def newest(name: str) -> Api:
    return SERVED[name][-1]


def call(api: Api, request: Message) -> Message:
    connection = wire.Connection(BROKERS[0])
    with connection.socket:
        return api.decode(connection.ask(api.key, api.version, api.encode(request), flexible=api.is_flexible))


def served_apis() -> dict[str, list[Api]]:
    ranges = {it["ApiKey"]: range(it["MinVersion"], it["MaxVersion"] + 1) for it in call(APIS["ApiVersions"][0], {})["ApiKeys"]}
    served = {name: [api for api in apis.values() if api.version in ranges.get(api.key, ())] for name, apis in APIS.items()}
    return {name: apis for name, apis in sorted(served.items()) if apis and name not in EXCLUDED}


def configs(resource: int, name: str) -> dict[str, str | None]:
    request = {"Resources": [{"ResourceType": resource, "ResourceName": name, "ConfigurationKeys": None}]}
    found = call(newest("DescribeConfigs"), request)["Results"][0]["Configs"]
    return {it["Name"]: it["Value"] for it in found if not it["ReadOnly"] and (resource != BROKER or BROKER_KEYS.fullmatch(it["Name"]))}


class Run:
    """Sends the requests. A connection whose response is late is set aside, and the client goes on with a new one."""

    def __init__(self) -> None:
        self.chance = random.Random(SEED)
        keys = {TOPIC: configs(TOPIC, "witness"), GROUP: configs(GROUP, "any"), BROKER: configs(BROKER, "1"),
                CLIENT_METRICS: {"interval.ms": "1000", "metrics": "*", "match": "client_id=wire"}}
        self.shared = Shared(list(range(1, len(BROKERS) + 1)), [DATA_DIR, f"{DATA_DIR}-more"], keys)
        self.clients = [Client(self.chance, self.shared, number, kind) for kind in FLOWS for number in range(3)]
        self.connections: dict[tuple[str, str], wire.Connection] = {}
        self.late: list[tuple[Api, Message, wire.Connection]] = []
        self.errors: dict[str, collections.Counter[int]] = collections.defaultdict(collections.Counter)
        self.malformed: dict[str, str] = {}
        self.unanswered: dict[str, str] = {}

    def step(self, number: int) -> None:
        if number % 1000 == 0:
            for client in self.clients:
                client.move(number // 1000)
        client = next((it for it in self.clients if it.reactions), self.chance.choice(self.clients))
        names = FLOWS[client.kind] if self.chance.random() < 0.6 else list(SERVED)
        name = client.reactions.pop(0) if client.reactions else self.chance.choice(names)
        api = self.chance.choice([newest(name), self.chance.choice(SERVED[name])])
        request = client.request(api)
        for broker in self.chance.sample(BROKERS, len(BROKERS)):
            response = self.exchange(client, broker, api, request)
            if response is None:
                return
            codes = {value for field, value in leaves(response) if field.endswith("ErrorCode")}
            if not codes & {NOT_LEADER, NOT_COORDINATOR}:
                break
        self.errors[name][max(codes, key=abs, default=0)] += 1
        client.learn(api, response)

    def exchange(self, client: Client, broker: str, api: Api, request: Message) -> Message | None:
        connection = self.connections.pop((client.name, broker), None) or wire.Connection(broker)
        connection.send(api.key, api.version, api.encode(request), flexible=api.is_flexible)
        is_poll = api.name in LONG_POLLS
        if request.get("Acks") == 0:
            connection.socket.close()
        elif select.select([connection.socket], [], [], 0.03 if is_poll else 0.3)[0]:
            if (response := self.receive(api, request, connection)) is not None:
                self.connections[client.name, broker] = connection
            return response
        elif is_poll:
            connection.socket.close()
        else:
            self.late.append((api, request, connection))
            self.await_late(200)
        return None

    def receive(self, api: Api, request: Message, connection: wire.Connection) -> Message | None:
        try:
            return api.decode(connection.receive())
        except (OSError, EOFError) as error:
            self.unanswered[api.name] = f"version {api.version}: {error}: {short(request)}"
        except (ValueError, struct.error) as error:
            self.malformed[api.name] = f"version {api.version}: {error}: {short(request)}"
        connection.socket.close()
        return None

    def await_late(self, remaining: int) -> None:
        while len(self.late) > remaining:
            api, request, connection = self.late.pop(0)
            with connection.socket:
                self.receive(api, request, connection)


def check_console() -> None:
    """Follow the links of the console, a few pages of each kind."""
    paths, kinds, failed = ["/"], collections.Counter[str](), {}
    for path in paths:
        status, page = harness.http(BROKERS[0], harness.CONSOLE, path)
        if status in (0, 500):
            failed[path[:100]] = page[-200:]
        for link in map(html.unescape, re.findall(r'href="(/[^"#]{0,2000})"', page)):
            kind = re.sub(r"(?<=.)/[^/?]+|=[^&]*", "_", link)
            if link not in paths and kinds[kind] < 20:
                kinds[kind] += 1
                paths.append(link)
    true(len(paths) > 30, f"only {len(paths)} pages are linked")
    equal(failed, {}, "the failed pages")


def check_commands() -> None:
    """A command may report an error, such as a group of another type, but must not panic."""
    commands = [["topics", "--describe"], ["cluster", "health"], ["log-dirs", "--describe"], ["acls", "--list"],
                ["transactions", "find-hanging", "--broker-id", "1"]]
    commands += [[kind, "--describe", "--all-groups", *view] for kind in ("groups", "share-groups", "streams-groups")
                 for view in ([], ["--members", "--verbose"])]
    commands += [["why", "group", group] for group in run.shared.groups.values()]
    commands += [["why", "transaction", client.name] for client in run.clients if client.is_transactional]
    for topic in TOPICS:
        commands += [["why", "partition", f"{topic}-0"], ["consume", topic, "--until-end", "--timeout-ms", "2000", "--output", "json"]]
    for words in commands:
        result = harness.milena(*words, "-b", BROKERS[0], status=None)
        true(result.returncode in (0, 1) and "panicked" not in result.stderr, f"{words}: {result.returncode}, {result.stderr[-300:]}")


def check_cluster(when: str, topic: str) -> None:
    with check(f"{when}: the coordinators have loaded their state"):
        for broker in BROKERS:
            def is_loaded(broker: str = broker) -> bool:
                commands = (["groups", "--list"], ["transactions", "list"])
                return all(harness.milena(*words, "-b", broker, status=None).returncode == 0 for words in commands)
            harness.wait_until(f"{broker} lists groups and transactions", is_loaded, seconds=60)
    with check(f"{when}: an uninvolved topic has its records, and a new one works"):
        equal(harness.milena("consume", "witness", "--until-end", "-b", BROKERS[0]).stdout, WITNESS)
        harness.milena("produce", topic, "-b", BROKERS[0], stdin="record\n")
        equal(harness.milena("consume", topic, "--until-end", "--group", topic, "-b", BROKERS[0]).stdout, "record\n")
    with check(f"{when}: no partition is offline"):
        def offline() -> list[str]:
            lines = [line for broker in BROKERS for line in harness.http(broker, harness.MONITORING, "/metrics")[1].splitlines()]
            return [line for line in lines if re.fullmatch(r"\w*offline\w*(\{.*\})? [1-9].*", line)]
        harness.wait_for_value("the metrics of offline partitions", offline, [], seconds=60)
    with check(f"{when}: no node has panicked"):
        logs = [path.read_text(errors="replace") for path in harness.list_files(".", "**/server.log")]
        equal(len(logs), len(BROKERS), "the number of logs")
        equal(sorted({line for log in logs for line in re.findall(r"panicked at (.{1,150})", log)}), [], "the list of panics")


SERVED = served_apis()
harness.milena("produce", "witness", "-b", BROKERS[0], stdin=WITNESS)
for name in TOPICS:
    harness.milena("produce", name, "-b", BROKERS[0], stdin="record\n")
run = Run()

with check(f"{REQUESTS} random requests of seed {SEED} are sent, and reach the state of each kind of client"):
    for number in range(REQUESTS):
        run.step(number)
    run.await_late(0)
    equal(sorted({name for flow in FLOWS.values() for name in flow if not run.errors[name][0]}), [], "the requests that never succeeded")
pathlib.Path("error-codes.txt").write_text("".join(f"{name} {dict(codes.most_common())}\n" for name, codes in sorted(run.errors.items())))

with check("every response matches Kafka's schema"):
    true(not run.malformed, str(run.malformed))
with check("every request that is not a long poll gets a response"):
    true(not run.unanswered, str(run.unanswered))
pathlib.Path("failures.txt").write_text("".join(f"{name} {text}\n" for name, text in [*run.malformed.items(), *run.unanswered.items()]))

call(newest("AlterConfigs"), {"Resources": [{"ResourceType": BROKER, "ResourceName": "", "Configs": []}]})
with check("the console shows the resulting state"):
    check_console()
with check("the commands show the resulting state"):
    check_commands()
check_cluster("afterwards", "first")
control("kill")
control("start")
check_cluster("after a kill", "second")

control("stop")
with check("the stored data has no damage"):
    for directory in run.shared.directories:
        harness.milena("storage", "verify", directory)
if len(BROKERS) == 1:
    with check("the object store has no damage, and a cluster is restored from it"):
        node = harness.Node("restored", 1, "broker,controller")
        node.configure({"remote.log.storage.system.enable": "true", "milena.tier.directory": f"{DATA_DIR}-tier",
                        "milena.tier.backup.interval.ms": 1000})
        harness.milena("storage", "verify", "--bucket", node.config)
        harness.milena("storage", "restore", node.config, "--execute")
        node.start()
        has(harness.milena("topics", "--list", "-b", node.bootstrap).stdout, "witness")
        node.stop()
finish()
