"""A cluster with all features runs through a series of faults, and nobody repairs it.

Each episode has one or two faults and a flipped bit. The health check must name each fault while it lasts, and pass after it.
At the end, every acknowledged record must be stored exactly once, and each table must have exactly the records of its topic.
MINUTES sets the duration, and SEED the order of the faults.
"""
import contextlib
import itertools
import json
import os
import random
import secrets
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import webhooks
from confluent_kafka import KafkaError
from deployment import PASSWORD, Deployment, audit_file, log_dir
from faults import FAULTS, TOTAL_POWER_LOSS, Fault, flipped_bit
from lake import verify_table
from workload import Workload

import harness
from applications import Ledger, read_topic
from checks import check, equal, finish, has, true
from harness import Node, wait_until

SECONDS = 60 * float(os.environ.get("MINUTES", "30"))
SEED = int(os.environ.get("SEED") or secrets.randbelow(10**6))
# How long the faults of an episode last after the health check has named them.
HOLD_SECONDS = 20
Strike = tuple[Fault, Node]


def is_named(strike: Strike, problems: list[dict[str, Any]]) -> bool:
    fault, node = strike
    return any(it["kind"] in fault.kinds and (not fault.is_of_node or it.get("node") == node.number) for it in problems)


def failures(problems: list[dict[str, Any]]) -> list[str]:
    return [f"{it['kind']}: {it['message']}" for it in problems if it["severity"] != "notice"]


def await_naming(strikes: Sequence[Strike]) -> None:
    problems: list[dict[str, Any]] = []

    def are_named() -> bool:
        problems[:] = deployment.problems()
        return all(is_named(it, problems) for it in strikes)
    wait_until(lambda: f"health names each fault; it has {[(it['kind'], it.get('node')) for it in problems]}", are_named,
               seconds=90, every=1)


def hold(strikes: Sequence[Strike]) -> None:
    """Another problem can hide a fault for a moment, but the check must not pass without it."""
    end = time.monotonic() + HOLD_SECONDS
    while time.monotonic() < end:
        problems = deployment.problems()
        true(failures(problems) or all(is_named(it, problems) for it in strikes), "the health check has passed during the fault")
        time.sleep(2)
    await_naming(strikes)


def episode(strikes: Sequence[Strike], meanwhile: Callable[[], None] = lambda: None) -> None:
    """A topic is deleted and restored around the start of the faults, or around their end. Without a node, it is around both."""
    delete, restore = workload.delete_archive, workload.restore_archive
    is_down = any(fault == TOTAL_POWER_LOSS for fault, _ in strikes)
    before, during, after = (delete, None, restore) if is_down else choices.choice([(delete, restore, None), (None, delete, restore)])
    with flipped_bit(choices.choice(deployment.nodes), choices):
        if before:
            before()
        elif {fault.name for fault, _ in strikes} == {"a full disk", "a power loss"}:
            # With one writable replica, the producer could not finish its records before the deletion.
            workload.stop_writer("archive")
        with contextlib.ExitStack() as stack:
            for fault, node in strikes:
                stack.enter_context(ending_anyway(fault, node))
            await_naming(strikes)
            meanwhile()
            if during:
                during()
            hold(strikes)
        harness.wait_for_value("the list of problems", lambda: failures(deployment.problems()), [], seconds=180, every=1)
        if after:
            after()
        workload.await_progress()


@contextlib.contextmanager
def ending_anyway(fault: Fault, node: Node) -> Iterator[None]:
    """End the fault even if its check fails, so that the later episodes can pass."""
    injection = fault.inject(deployment, node)
    injection.__enter__()
    try:
        yield
    finally:
        injection.__exit__(None, None, None)


def run_episode(faults: Sequence[Fault], meanwhile: Callable[[], None] = lambda: None, suffix: str = "") -> None:
    strikes = list(zip(faults, choices.sample(deployment.nodes, len(faults)), strict=True))
    names = " and ".join(fault.name + (f" on {node.name}" if fault.is_of_node else "") for fault, node in strikes)
    with check(f"{time.strftime('%H:%M:%S', time.gmtime())} {names}{suffix}"):
        episode(strikes, meanwhile)


def lose_all_power() -> None:
    """`views` is not flushed, so its records survive only because the kernel has written them by now."""
    workload.stop_writer("views")
    for node in deployment.nodes:
        harness.run("sync", "--file-system", node.data_dir)
    run_episode([TOTAL_POWER_LOSS])
    workload.start_writer("views")


def run_episodes() -> None:
    """Run each fault alone, and then pairs of them. The mirror is promoted after half of the time."""
    began = time.monotonic()
    pairs = [it for it in itertools.combinations(FAULTS, 2) if not it[0].resource or it[0].resource != it[1].resource]
    choices.shuffle(pairs)
    pending = itertools.cycle(pairs)
    for fault in choices.sample(FAULTS, len(FAULTS)):
        run_episode([fault])
    lose_all_power()
    while time.monotonic() < began + SECONDS / 2:
        run_episode(next(pending))
    beside_promotion = [it for it in FAULTS if it.name in ("slow links", "a stopped object store")]
    run_episode(beside_promotion, workload.promote, ", while the mirror is promoted")
    lose_all_power()
    while time.monotonic() < began + SECONDS:
        run_episode(next(pending))


def audit_events() -> list[dict[str, Any]]:
    text = "".join(audit_file(node).read_text() for node in deployment.nodes)
    true(PASSWORD not in text, "the audit log has a password")
    return [json.loads(line) for line in text.splitlines()]


print(f"seed {SEED}", flush=True)
choices = random.Random(SEED)
with contextlib.ExitStack() as resources:
    deployment = Deployment(resources)
    workload = Workload(deployment)
    wait_until("the first records are stored", lambda: workload.writers["orders"].progress() > 300)
    run_episodes()

    with check("the applications end without an error"):
        workload.finish()
    for topic, records in workload.earlier.items():
        with check(f"{topic} and its consumer group have exactly the {len(records)} acknowledged records"):
            workload.verify_topic(topic)
    with check(f"exactly the {workload.ledger.progress()} committed transactions are visible"):
        workload.ledger.verify()
        workload.reader.finish()
    for table in ("orders", "clicks", "archive"):
        with check(f"the table {table} has exactly one row for each acknowledged record"):
            verify_table(deployment, table, workload.earlier[table])
    with check("the table ledger has exactly one row for each committed record"):
        verify_table(deployment, "ledger", read_topic(workload.client, "ledger", Ledger.PARTITIONS))
    with check("each scheduled record was delivered, not before its time, and not after its acceptance"):
        workload.reminders.verify(workload.earlier["reminders"])
    with check("each status of the HTTP API was true"):
        webhooks.verify(deployment, workload.webhooks)
    with check(f"the {workload.registrar.progress()} acknowledged schemas have their ids"):
        workload.registrar.verify()
    for topic in ("clicks", "legacy"):
        with check(f"the first records of {topic} were read from the object store"):
            starts = deployment.milena(f"offsets --topic {topic} --time earliest-local").stdout.split()
            equal([it for it in starts if it.endswith(":0")], [], "the partitions that are complete on disk")
    with check("a user outside the group is denied, and the audit log has that and the changes"):
        equal(workload.error_of_guest(), KafkaError.TOPIC_AUTHORIZATION_FAILED)
        wait_until("the denial is logged", lambda: any(it["type"] == "denial" and it["principal"] == "User:guest" for it in audit_events()))
        has(json.dumps([it for it in audit_events() if it["type"] == "change"]), "Topic:legacy", "Group:applications", '"promote"')
    with check("the nodes have logged their repairs"):
        has("".join(node.log.read_text() for node in deployment.nodes), "repaired a corrupt range")
    with check("the health check passes, and no replica is damaged"):
        deployment.milena("cluster health --wait 60")
        for node in deployment.nodes:
            files = len(harness.list_files(log_dir(node), "*/*"))
            print(f"{node.name} has {node.anonymous_kib() >> 10} MiB of anonymous memory, and {node.open_files()} of {files} files open",
                  flush=True)
            node.stop()
            has(harness.milena("storage", "verify", log_dir(node)).text, "0 damaged places")
finish()
