"""The web console in headless Chromium: every flow against one node, and against three nodes with a login.

With CONSOLE_SCREENSHOTS=DIRECTORY, the main pages are saved at desktop and phone width.
"""
import base64
import json
import pathlib
import re
from collections.abc import Callable
from typing import Any

import console_records
import harness
from checks import check, equal, finish, true
from confluent_kafka import Consumer, Producer, ShareConsumer, TopicPartition
from confluent_kafka.admin import ConfigResource, NewTopic
from console_site import SECONDS, Site, await_console, chromium, leave_hanging_transaction, wait_until
from playwright.sync_api import Browser, expect

MARKUP = "<img id=injected src=x onerror=alert(1)>\"'&/../"
BIG = "12345678901234567890123"
EPOCH_MS = 4_000_000_000_000  # 2096-10-02T07:06:40Z, which retention never deletes.
SETTINGS = ["group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3",
            "share.coordinator.state.topic.num.partitions=3", "milena.lag.interval.ms=1000",
            f"log.message.timestamp.after.max.ms={2**62}", "auto.create.topics.enable=false"]
PAGES = ["/", "/topics", "/topics/create", "/topic?topic=orders", "/topic/records?topic=orders", "/topic/configs?topic=orders",
         "/topic/record?topic=orders&partition=0&offset=0", "/topic/why?topic=orders&partition=0", "/groups", "/brokers",
         "/health", "/quotas/set", "/topic/configs/edit?topic=orders&config=retention.ms",
         "/broker?broker=1", "/transactions", "/balance", "/balance/replicate", "/mirrors", "/reassignments", "/acls", "/acls/create", "/users", "/quotas"]


def topics(site: Site) -> None:
    site.open_until("No topics to show yet", "/")
    site.shows(f"bootstrap.servers={site.kafka['bootstrap.servers']}")
    site.follow("Create a topic")
    site.submit("Create topic", topic=MARKUP)
    site.shows("Request rejected")
    equal(site.page.locator("#topic").input_value(), MARKUP, "the rejected name")
    site.submit("Create topic", topic="orders", partitions=2, configs="retention.ms=1 day")
    site.shows("Topic created", "2 partitions")
    site.page.get_by_text("Manage").click()
    site.follow("Add partitions")
    site.submit("Add partitions", partitions=3)
    wait_until("the topic has three partitions", lambda: len(site.topics()["orders"].partitions) == 3)
    site.follow("Configuration")
    site.shows("86400000 (1 day)", "-1 (unlimited)")
    site.follow("Edit retention.ms")
    site.submit("Save", value="6m")
    site.shows("Request rejected")
    site.submit("Save", value="2 hours")
    site.shows("Changes saved")
    resource = ConfigResource("topic", "orders")
    wait_until("the key is set", lambda: site.admin.describe_configs([resource])[resource].result()["retention.ms"].value == "7200000")
    site.open("/topics", q="ORD")
    equal(site.rows.count(), 1, "number of matching topics")


def records(site: Site) -> None:
    site.produce("orders", [{"partition": n % 3, "key": f"key-{n}", "value": f"value-{n}.", "timestamp": EPOCH_MS + n * 1000,
                             "headers": {"trace": f"id-{n}."}} for n in range(120)])
    for start, link, order in [("", "Older records", range(119, -1, -1)), ("oldest", "Newer records", range(120))]:
        site.open("/topic/records", topic="orders", **{"from": start})
        keys = site.keys()
        while site.page.get_by_role("link", name=link).count():
            site.follow(link)
            keys += site.keys()
        equal(keys, [f"key-{n}" for n in order], "keys of all pages")
        backwards = site.keys()
        while (previous := site.page.locator(".pager [rel=prev]")).count():
            site.follow(previous.inner_text())
            backwards = site.keys() + backwards
        equal(backwards, keys, "keys when paging back")
    site.open("/topic", topic="orders")
    site.shows("Records\n120\n")
    site.open_until("\t120\t", "/topics")
    site.open("/topic/records", topic="orders")
    for fields, expected in [({"q": "VALUE-7."}, [7]), ({"q": "id-8.", "in": "headers"}, [8]), ({"in": "value"}, []),
                             ({"q": "", "from": "time", "time": "2096-10-02T07:08:38"}, [118, 119]),
                             ({"from": "offset", "offset": 39, "partition": 1}, [118])]:
        site.submit("Show", **fields)
        equal(site.keys(), [f"key-{n}" for n in expected], f"keys for {fields}")


def produce_and_export(site: Site) -> None:
    value = f'{{"z":{BIG},"a":{json.dumps(MARKUP)}}}'
    site.open("/topic/produce", topic="orders")
    site.submit("Produce", value="{", format="json")
    site.shows("not valid JSON")
    site.submit("Produce", key=MARKUP, value=value, partition=0, headers="<b>=</b>")
    site.shows("Record produced", f'"z": {BIG},', MARKUP, "</b>")
    site.follow("Hex", site.page.locator("#value"))
    site.shows("7b 22 7a 22")
    site.produce("orders", [{"partition": 0, "key": b"", "value": b"\xff\0", "headers": [("a", None), ("a", b"")]}])
    site.open("/topic/records", topic="orders", partition=0, offset=40, **{"from": "offset"})
    site.shows(MARKUP, "ff 00")
    with site.page.expect_download() as download:
        site.page.get_by_role("button", name="Export").click()
    lines = [json.loads(line) for line in download.value.path().read_text().splitlines()]
    equal([(line["key"], line["value"], line["headers"]) for line in lines],
          [(MARKUP, value, [["<b>", "</b>"]]), ("", {"base64": base64.b64encode(b"\xff\0").decode()}, [["a", None], ["a", ""]])])


def live_tail(site: Site) -> None:
    site.open("/topic/records", topic="orders")
    site.page.get_by_role("button", name="Live tail").click()
    site.produce("orders", [{"partition": 1, "value": f"tail\n\ndata: {MARKUP}"}])
    expect(site.rows.first).to_contain_text(f"tail\\n\\ndata: {MARKUP}")
    site.shows("Live: 1 new")


def groups(site: Site) -> None:
    for protocol in ["classic", "consumer"]:
        group = MARKUP + protocol
        consumer = Consumer({**site.kafka, "group.id": group, "client.id": MARKUP, "group.protocol": protocol,
                             "auto.offset.reset": "earliest", "enable.auto.commit": False})
        try:
            consumer.subscribe(["orders"])
            equal(len(consumer.consume(123, SECONDS)), 123, "number of consumed records")
            consumer.commit(asynchronous=False)
            site.open("/groups")
            site.follow(group)
            site.shows("Stable", f"{protocol} protocol", "orders [0, 1, 2]")
            site.follow("Why")
            site.shows("Decisions", "joined")
            equal(site.post("/group/reset", group=group, commit="orders:0:0"), 400, "status of resetting an active group")
        finally:
            consumer.close()
    site.open_until("Empty", "/group", group=group)
    site.follow("Reset offsets")
    site.submit("Preview", to="shift", shift=-10)
    site.shows("Rereads 10")
    equal(site.committed(group, "orders"), 42, "offset after the preview")
    site.submit("Reset offsets")
    site.shows("Offsets reset", "Lag\n30")
    equal(site.committed(group, "orders"), 32, "offset after the reset")
    site.open_until(group, "/topic/groups", topic="orders")
    site.open("/group", group=group)
    site.follow("Delete group")
    site.submit("Delete group")
    equal(site.rows.count(), 1, "number of remaining groups")


def share_groups(site: Site) -> None:
    group = MARKUP + "share"
    worker = ShareConsumer({**site.kafka, "group.id": group, "client.id": MARKUP})
    try:
        worker.subscribe(["orders"])

        def has_start_offsets() -> bool:
            worker.poll(0.5)
            return site.open("/group", group=group) == 200 and site.main.inner_text().count("\t0\t0 s\t1") == 3

        wait_until("each partition has no lag and one consumer", has_start_offsets)
        site.open("/groups")
        site.follow(group)
        site.shows("Stable", "share group", "orders [0, 1, 2]")
        site.follow("Why")
        site.shows("Decisions", "joined")
    finally:
        worker.close()
    site.open_until("Empty", "/group", group=group)
    site.follow("Reset offsets")
    site.submit("Preview", to="shift", shift=-10)
    site.submit("Reset offsets")
    site.shows("Offsets reset", "Lag\n30")
    site.follow("Delete group")
    site.submit("Delete group")
    equal(site.open("/group", group=group), 404, "status of the deleted group")


def transactions(site: Site) -> None:
    producer = Producer({**site.kafka, "transactional.id": MARKUP})
    producer.init_transactions(SECONDS)
    producer.begin_transaction()
    producer.produce("orders", "open", partition=2)
    producer.flush(SECONDS)
    site.open("/transactions/hanging")
    site.submit("Search", minutes=0)
    site.shows("No hanging transactions")
    site.follow("All")
    site.follow(MARKUP)
    site.shows("Ongoing", "orders [2]", "Decisions")
    site.follow("Abort transaction")
    site.submit("Abort transaction")
    site.shows("Transaction aborted")
    true("Ongoing" not in site.main.inner_text(), "the transaction is still open")
    # The partition now ends in a marker, which a scan must pass.
    site.open("/topic/records", topic="orders", partition=2)
    equal((site.rows.count(), site.page.locator(".notice").count()), (41, 0), "rows and notices")


def users_and_quotas(site: Site) -> None:
    site.open("/users")
    site.follow("Create user")
    site.submit("Save", user=MARKUP, password="secret")
    site.shows(MARKUP, "SCRAM-SHA-256")
    site.follow("Delete")
    site.submit("Delete credential")
    site.shows("No SCRAM users")
    site.open("/quotas")
    site.follow("Set quota")
    site.submit("Save", client=MARKUP, quota="producer_byte_rate", limit="1 MiB")
    site.shows(MARKUP, "1 MiB/s")
    site.follow("Delete")
    site.submit("Delete quota")
    site.shows("No quotas")


def layout(site: Site) -> None:
    for target in PAGES:
        equal(site.page.goto(target).status, 200, f"status of {target}")
        site.fits("page" + target.partition("?")[0].replace("/", "-"))
    site.open("/topics")
    site.page.keyboard.press("/")
    expect(site.page.get_by_role("searchbox")).to_be_focused()
    site.page.locator("#theme").press("Enter")
    site.open("/")
    expect(site.page.locator("html")).to_have_css("color-scheme", "dark")


def guards(site: Site) -> None:
    target = "/topic/delete?topic=orders"
    equal(site.request("GET", target + "&confirm=orders")[0], 200, "status of a GET")
    equal(site.request("POST", target, "confirm=orders")[0], 403, "status without an origin")
    equal(site.request("POST", target, "confirm=orders", Origin="http://127.0.0.1:1")[0], 403, "status with another origin")
    status, text = site.request("GET", "/", Host="console.invalid")
    equal((status, "milena.console.hosts" in text), (403, True), "response to an unknown host name")
    true("default-src 'none'" in site.page.goto("/").headers["content-security-policy"], "the policy is missing")
    true("orders" in site.topics(), "the topic was deleted")


def deletion(site: Site) -> None:
    site.open("/topic/delete-records", topic="orders")
    site.submit("Delete records", partition=0, offset=41, confirm="orders")
    site.open("/topic/records", topic="orders", partition=0)
    equal(site.rows.count(), 1, "number of remaining records")
    site.open("/topic/delete", topic="orders")
    site.submit("Delete topic", confirm="other")
    site.shows("Nothing was deleted")
    site.submit("Delete topic", confirm="orders")
    site.shows("Topic deleted")
    wait_until("the topic is gone", lambda: "orders" not in site.topics())
    site.open_until("orders", "/topics/deleted", q="orders")
    site.fits("deleted-topics")
    site.follow("Restore")
    site.submit("Restore topic", name="orders-back")
    site.shows("Topic restored")
    wait_until("the record is back", lambda: site.open("/topic/records", topic="orders-back", partition=0) == 200 and site.rows.count() == 1)
    site.open("/topic/delete", topic="orders-back")
    site.submit("Delete topic", confirm="orders-back")
    site.open_until("orders-back", "/topics/deleted", q="orders-back")
    site.follow("Purge")
    site.submit("Purge topic", confirm="orders-back")
    site.shows("Topic purged")
    true("orders-back" not in site.main.inner_text(), "the purged topic is listed")
    equal(site.faults, [], "script errors and policy violations")


def run(prefix: str, site: Site, *flows: Callable[[Site], None]) -> None:
    for flow in flows:
        with check(f"{prefix}: {flow.__name__.replace('_', ' ')}"):
            flow(site)
        # Without the topic, each later flow would only wait for its timeout.
        if flow is topics and "orders" not in site.topics():
            raise SystemExit("the topic that the other flows need was not created")


COMMON = [topics, records, produce_and_export, live_tail, groups, share_groups, transactions, users_and_quotas, layout, guards,
          *console_records.FLOWS]


def one_node(browser: Browser) -> None:
    port = harness.free_port()
    node = harness.Milena(pathlib.Path.cwd() / "one", [
        *SETTINGS, "node.id=1", f"milena.console.listener=127.0.0.1:{port}", "transaction.partition.verification.enable=false"])
    node.start()
    try:
        await_console(node)
        site = Site(browser, port, {"bootstrap.servers": node.bootstrap, "log_level": 0})
        run("one node", site, *COMMON)
        with check("one node: a hanging transaction is found and aborted"):
            leave_hanging_transaction(node.port, "orders")
            site.open_until("777", "/transactions/hanging", minutes=0)
            site.follow("Abort")
            site.submit("Abort transaction")
            site.submit("Search", minutes=0)
            site.shows("No hanging transactions")
            site.open("/topic/delete-records", topic="orders")
            site.submit("Delete records", partition=0, confirm="orders")
            site.produce("orders", [{"partition": 0, "value": "last"}])
        with check("one node: a read-only console offers and accepts no change"):
            node.stop()
            node.overrides.append("milena.console=read-only")
            node.start()
            await_console(node)
            site.open_until("3 partitions", "/topic", topic="orders")
            equal(site.main.get_by_text("Produce record").count(), 0, "number of buttons")
            equal(site.post("/topic/delete", topic="orders", confirm="orders"), 403, "status")
            node.stop()
            node.overrides.pop()
            node.start()
            await_console(node)
            site.open_until("last", "/topic/records", topic="orders", partition=0)
        run("one node", site, deletion)
    finally:
        node.stop()


def reassignment(site: Site) -> None:
    leader = site.topics()["orders"].partitions[0].leader
    replicas = [broker for broker in (1, 2, 3) if broker != leader] + [leader]
    site.open("/topic", topic="orders")
    site.follow("Reassign")
    site.submit("Start reassignment", replicas=", ".join(map(str, replicas)))
    site.open_until("not the preferred replica", "/reassignments")
    site.follow("Elect preferred leaders")
    site.submit("Elect leaders")
    wait_until("the preferred replica leads", lambda: site.topics()["orders"].partitions[0].leader == replicas[0])


def balancing(site: Site) -> None:
    def partitions() -> list[Any]:
        return list(site.topics()["orders"].partitions.values())

    site.open("/balance")
    site.follow("Start maintenance")
    site.submit("Start maintenance")
    site.shows("Maintenance")
    wait_until("broker 1 leads nothing", lambda: all(partition.leader != 1 for partition in partitions()))
    site.follow("End maintenance")
    site.submit("End maintenance")
    for factor in (2, 3):
        site.follow("Replication factor")
        site.submit("Show the plan", topic="orders", replicas=factor)
        site.submit("Change replication factor", throttle=10)
        site.open_until("Completed", "/balance")
        wait_until(f"{factor} replicas are in sync", lambda factor=factor: all(len(partition.isrs) == factor for partition in partitions()))
    site.follow("Decommission")
    site.shows("would lack a replica")
    equal(site.post("/balance/decommission", broker=1, confirm=2), 400, "status with a wrong confirmation")


def rights(site: Site, guest: Site) -> None:
    site.open("/users/set")
    site.submit("Save", user="guest", password="secret")
    wait_until("the user exists", lambda: "guest" in guest.admin.describe_user_scram_credentials().result())
    guest.sign_in("guest", "secret")
    for path in ["/", "/topics", "/groups", "/transactions"]:
        equal(guest.open(path), 200, f"status of {path}")
        true(not any(name in guest.main.inner_text() for name in ("orders", MARKUP)), f"{path} reveals a name")
    for target in ["/topic?topic=orders", "/topic/export?topic=orders", "/topic/tail?topic=orders", "/acls", "/users", "/quotas",
                   "/broker?broker=1", "/topic/why?topic=orders&partition=0", "/group?group=any", "/balance", "/balance/start"]:
        equal(guest.request("GET", target)[0], 403, f"status of {target}")
    equal(guest.post("/balance/start-maintenance", broker=1), 403, "status of starting maintenance")
    site.open("/acls/create")
    site.submit("Create ACL", principal="User:guest", operation="DESCRIBE", name="orders")
    guest.open_until("orders", "/topics")
    guest.open("/topic/records", topic="orders")
    guest.shows("Not authorized")
    # Each partition has its own leader, so these requests reach other brokers too.
    for partition in range(3):
        equal(guest.request("GET", f"/topic/record?topic=orders&partition={partition}&offset=0")[0], 403, "status of a read")
        equal(guest.post("/topic/produce", topic="orders", partition=partition, value="x"), 403, "status of a write")
        equal(guest.post("/topic/delete-records", topic="orders", confirm="orders", partition=partition), 403, "status of a deletion")
    site.follow("Delete")
    site.submit("Delete ACL")
    site.shows("No ACLs")
    login = [f"-X{key}={value}" for key, value in site.kafka.items() if key != "log_level"]
    harness.milena("configs", "--broker-defaults", "--add-config", "milena.acl.group.ops=User:guest", *login)
    for principal in ("Group:ops", "Group:others", "User:guest2"):
        site.open("/acls/create")
        site.submit("Create ACL", principal=principal, operation="DESCRIBE", name="unused")
    site.open_until("User:guest2", "/acls")
    site.open("/users", q="guest")
    site.follow("ACLs")
    equal(site.page.locator("tbody td:first-child").all_inner_texts(), ["Group:ops"], "the principals of the user's ACLs")
    equal(site.post("/users/delete", user="guest", mechanism="SCRAM-SHA-256"), 303, "status of deleting the user")
    guest.open_until("Sign in", "/topics")


def dead_broker(site: Site, third: harness.Broker) -> None:
    site.admin.create_topics([NewTopic("single", 1, replica_assignment=[[3]])])["single"].result()
    site.produce("single", [{"value": "x"}])
    for group in ("billing", "shipping"):
        consumer = Consumer({**site.kafka, "group.id": group})
        consumer.commit(offsets=[TopicPartition("single", 0, 1)], asynchronous=False)
        consumer.close()
    third.kill()
    problems = site.page.locator(".problems > li", has_text=re.compile(r"roker 3|oter 3|orders|single|billing"))
    site.open_until("2 groups whose lag cannot be measured", "/")
    for path in ("/", "/health"):
        site.open_until("Voter 3 does not keep up", path)
        equal(problems.count(), 1, f"number of problems at {path}")
        site.shows("2 of 3", "Critical", "Broker 3 is fenced", "1 partition without a leader", "with a replica outside the ISR")
        site.fits("dead-broker" + path.replace("/", "-"))
    site.page.set_viewport_size({"width": 375, "height": 800})
    label = site.page.evaluate("getComputedStyle(document.querySelector('td:has(.badge)'), '::before').content")
    true("Safe to stop" in label, f"the label on a phone is {label}")
    site.follow("orders", problems)
    site.shows("Decisions", "broker 3")
    site.open("/health")
    site.follow("Runbook")
    expect(site.page.locator("h2:target")).to_be_in_viewport()
    site.shows("milena why partition orders-0")
    site.fits("runbook")
    site.open("/topic/records", topic="single")
    site.fits("offline-records")
    site.shows("The records of partition 0 are not shown")
    site.open_until("unknown", "/topics", q="single")


def three_nodes(browser: Browser) -> None:
    jaas = 'org.apache.kafka.common.security.plain.PlainLoginModule required username="node" password="n" user_node="n" user_alice="secret";'
    cluster = harness.Cluster(pathlib.Path.cwd() / "three", [
        *SETTINGS, "listener.security.protocol.map=CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256", "listener.name.controller.sasl.enabled.mechanisms=PLAIN",
        "inter.broker.listener.name=PLAINTEXT",
        "sasl.mechanism.inter.broker.protocol=PLAIN", "sasl.mechanism.controller.protocol=PLAIN",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:node;User:alice",
        f"listener.name.plaintext.plain.sasl.jaas.config={jaas}", f"listener.name.controller.plain.sasl.jaas.config={jaas}"])
    ports = [harness.free_port() for _ in cluster.nodes]
    for node, port in zip(cluster.nodes, ports, strict=True):
        node.overrides.append(f"milena.console.listener=127.0.0.1:{port}")
    kafka = {"bootstrap.servers": cluster.bootstrap, "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN",
             "sasl.username": "alice", "sasl.password": "secret", "log_level": 0}
    try:
        cluster.start()
        for node in cluster.nodes:
            await_console(node)
        site = Site(browser, ports[0], kafka)
        with check("three nodes: login"):
            equal(site.post("/topics/create", topic="anonymous"), 303, "status without a session")
            site.sign_in("alice", "wrong")
            site.shows("incorrect")
            site.sign_in("alice", "secret")
            site.open_until("3 of 3", "/")
            equal([(cookie["httpOnly"], cookie["sameSite"]) for cookie in site.page.context.cookies()], [(True, "Strict")])
        run("three nodes", site, *COMMON)
        with check("three nodes: a user has only the rights of the ACLs, on every broker"):
            rights(site, Site(browser, ports[1], kafka))
        run("three nodes", site, reassignment, balancing)
        with check("three nodes: a killed broker is one problem, with its consequences"):
            dead_broker(site, cluster.nodes[2])
        run("three nodes", site, deletion)
        with check("three nodes: signing out ends the session"):
            cookie = "; ".join(f"{cookie['name']}={cookie['value']}" for cookie in site.page.context.cookies())
            site.submit("Sign out")
            equal(site.request("GET", "/topics", Cookie=cookie)[0], 303, "status with the old cookie")
    finally:
        cluster.kill()


with chromium() as instance:
    one_node(instance)
    three_nodes(instance)
finish()
