"""The checks of the `streams-groups` suite that need `group.protocol=streams`: standbys, interactive queries, static members,
and the output of `kafka-streams-groups`.
"""
import collections
import json
import os
import pathlib
import subprocess
from collections.abc import Callable
from typing import Any

from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

import harness
from checks import applied, check, equal, true
from harness import DIRECT, MONITORING, http
from programs import BROKERS, JAVA, Program, wait_until

GROUP = "words"
TOOL = "org.apache.kafka.tools.streams.StreamsGroupCommand"


def configure(key: str, value: str) -> None:
    admin = AdminClient({"bootstrap.servers": BROKERS})
    entry = ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET)
    applied(admin.incremental_alter_configs([ConfigResource("group", GROUP, incremental_configs=[entry])]))


def endpoint_setting() -> str:
    return f"application.server=127.0.0.1:{harness.free_port()}"


def output(command: list[str], arguments: str) -> str:
    done = subprocess.run([*command, "--bootstrap-server", BROKERS, *arguments.split()], capture_output=True, text=True, timeout=90)
    equal(done.returncode, 0, f"status of {arguments} ({done.stderr[-300:]})")
    return done.stdout


def ours(arguments: str) -> str:
    script = pathlib.Path("kafka-streams-groups.sh").absolute()
    if not script.exists():
        script.symlink_to(harness.milena_binary())
    return output([str(script)], arguments)


def described() -> dict[str, Any]:
    return json.loads(ours(f"--describe --group {GROUP} --output json"))[0]


def wait_until_stable(is_expected: Callable[[list[dict[str, Any]]], bool]) -> dict[str, Any]:
    """Wait until the group is stable with two members that satisfy `is_expected`, and return its description."""
    group: dict[str, Any] = {}

    def is_stable() -> bool:
        group.update(described())
        return group["state"] == "Stable" and len(group["members"]) == 2 and is_expected(group["members"])
    wait_until(lambda: f"a stable group: {group}", is_stable, seconds=120, every=0.3)
    return group


def query(endpoint: str, word: str) -> list[str]:
    """Return the active endpoint, the standby endpoints and the local count of a word, as one instance sees them."""
    try:
        with DIRECT.open(f"http://{endpoint}/{word}", timeout=10) as response:
            return response.read().decode().split()
    except OSError as error:
        return [str(error)]


def check_queries(expected: collections.Counter[str]) -> None:
    with check("each stateful task has a standby on the other instance"):
        members = wait_until_stable(lambda members: all(member["assignment"]["standby"] for member in members))["members"]
        for member, other in zip(members, reversed(members)):
            equal(member["assignment"]["standby"], {"1": other["assignment"]["active"]["1"]})

    with check("both instances route each key alike, and the active and the standby store have its count"):
        one, two = (member["endpoint"] for member in described()["members"])
        for word, count in expected.items():
            correct = ([one, two, str(count)], [two, one, str(count)])
            wait_until(lambda: f"{word}: {query(one, word)}, {query(two, word)}",
                       lambda: (found := query(one, word)) in correct and query(two, word) == found, every=0.2)


def check_same_output(arguments: str) -> None:
    def rows(text: str) -> list[list[str]]:
        return sorted(line.split() for line in text.splitlines() if line.strip())
    with check(f"kafka-streams-groups {arguments}"):
        theirs = output([*JAVA, "-cp", os.environ["KAFKA_JARS"], TOOL], arguments)
        equal(rows(ours(arguments)), rows(theirs))


def check_lag() -> None:
    with check("the command and the metrics have the lag in seconds of each input partition"):
        rows = json.loads(ours(f"--describe --group {GROUP} --lag-seconds --output json"))[0]["offsets"]
        true(rows and all(row["lagSeconds"] is not None for row in rows), f"the offsets are {rows}")

        def count() -> int:
            scrapes = (http(broker, MONITORING, "/metrics")[1] for broker in BROKERS.split(","))
            return sum(scrape.count(f'milena_group_lag_seconds{{consumer_group="{GROUP}"') for scrape in scrapes)
        wait_until(lambda: f"{len(rows)} series, not {count()}", lambda: count() == len(rows), every=0.3)


def stop(instance: Program) -> None:
    instance.stop(seconds=60)


def check_static_member(instances: list[Program]) -> None:
    with check("a static member that restarts keeps its tasks without a rebalance"):
        configure("streams.session.timeout.ms", "60000")
        stop(instances[0])
        instances[0].command.append("group.instance.id=one")
        instances[0].start()
        before = wait_until_stable(lambda members: any(member["groupInstanceId"] for member in members))
        stop(instances[0])
        instances[0].start()
        old = {member["memberId"] for member in before["members"]}
        after = wait_until_stable(lambda members: {member["memberId"] for member in members} != old)
        equal(after["groupEpoch"], before["groupEpoch"], "the group epoch")
        equal(*({member["processId"]: member["assignment"] for member in group["members"]} for group in (after, before)))
        configure("streams.session.timeout.ms", "6000")


def check_removal(instances: list[Program], changelog: str) -> None:
    for instance in instances:
        stop(instance)
    with check("the group becomes empty when the application stops"):
        wait_until(described, lambda: described()["state"] == "Empty", seconds=120, every=0.3)
    check_same_output(f"--reset-offsets --group {GROUP} --all-input-topics --to-earliest --execute")
    with check("deleting the group also deletes its internal topics"):
        ours(f"--delete --group {GROUP} --delete-all-internal-topics")
        equal(ours("--list"), "")
        admin = AdminClient({"bootstrap.servers": BROKERS})
        wait_until("the changelog is deleted", lambda: changelog not in admin.list_topics(timeout=30).topics)
        true("lines" in admin.list_topics(timeout=30).topics, "the source topic is kept")


def check_all(instances: list[Program], expected: collections.Counter[str], changelog: str) -> None:
    check_queries(expected)
    for view in ("--offsets", "--members", "--state"):
        check_same_output(f"--describe --group {GROUP} {view} --verbose")
    check_lag()
    check_static_member(instances)
    check_removal(instances, changelog)
