"""The health check, `milena why`, the metrics and the console of a three-broker cluster while brokers stop, hang and die, and the
commands for stray directories."""
import os
import pathlib
from typing import Any

from checks import check, control, equal, finish, has, true
from harness import CONSOLE, MONITORING, http, wait_until
from operator_tools import HEALTH, WAIT, milena, milena_json

ALL = os.environ["BROKERS"]
BROKERS = dict(enumerate(ALL.split(","), 1))
DATA_OF_FIRST = pathlib.Path(os.environ["DATA_DIR"])


def kinds(problems: list[Any]) -> set[str]:
    return {problem["kind"] for problem in problems} - {"disk-nearly-full"}


def blockers(broker: int) -> set[str]:
    health = milena_json(ALL, *HEALTH, "--broker", broker, status=None)
    return kinds(next(node for node in health["nodes"] if node["id"] == broker)["stopBlockers"])


def metric(broker: int, name: str) -> str:
    lines = http(BROKERS[broker], MONITORING, "/metrics")[1].splitlines()
    return next(line.split()[-1] for line in lines if line.startswith(f"{name} "))


def route(broker: int, name: str) -> int:
    return http(BROKERS[broker], MONITORING, f"/health/{name}")[0]


def await_healthy() -> Any:
    return milena_json(ALL, *HEALTH, *WAIT)


with check("a complete cluster is healthy, and each broker is safe to stop"):
    await_healthy()
    milena(ALL, "topics", "--create", "--topic", "orders", "--replica-assignment", "1:2:3,2:3:1")
    has(milena(ALL, *HEALTH, *WAIT).stdout, "The cluster is healthy.", "3 of 3 online", "2 in total, 0 offline")
    for number in BROKERS:
        has(milena(ALL, *HEALTH, "--broker", number, *WAIT).stdout, f"Broker {number} is safe to stop.")
        wait_until("the routes agree", lambda: (route(number, "synced"), route(number, "safe-to-stop")) == (200, 200))
    has(milena(ALL, *HEALTH, "--broker", 9, status=1).stderr, "the cluster has no broker or voter 9")
    wait_until("the listing has no warning", lambda: not milena(ALL, "brokers").stderr)
    wait_until("the console agrees", lambda: "3 of 3" in http(BROKERS[1], CONSOLE, "/health")[1])

with check("a partition with one replica makes its broker unsafe to stop, unless that is accepted"):
    milena(ALL, "topics", "--create", "--topic", "single", "--replica-assignment", "2")
    wait_until("the partition blocks its broker", lambda: blockers(2) == {"no-redundancy"})
    has(milena(ALL, *HEALTH, "--broker", 2, status=1).stdout, "Broker 2 is not safe to stop.")
    milena(ALL, *HEALTH, "--broker", 2, "--ignore", "no-redundancy", *WAIT)
    milena(ALL, "topics", "--delete", "--topic", "single")

with check("while a broker is stopped, the cluster is not healthy and no other broker is safe to stop"):
    control("stop 3")
    expected = {"broker-fenced", "quorum", "under-replicated"}
    wait_until(f"the problems are {expected}", lambda: kinds(milena_json(ALL, *HEALTH, status=1)["problems"]) == expected)
    wait_until("broker 1 is needed", lambda: blockers(1) == {"quorum", "under-min-isr"})
    equal([route(1, name) for name in ("ready", "synced", "safe-to-stop", "cluster")], [200, 200, 503, 503], "the routes of broker 1")
    has(milena(ALL, *HEALTH, "--wait", 2, status=1).stderr, "waiting: ")
    control("start 3")
    await_healthy()

with check("a broker is ready, but not synced, while its replicas are behind"):
    control("stop 3")
    throttle = ["configs", "--alter", "--entity-type", "brokers", "--entity-name", 1]
    milena(BROKERS[1], *throttle, "--add-config", "leader.replication.throttled.rate=1")
    milena(ALL, "configs", "--alter", "--topic", "orders", "--add-config", "leader.replication.throttled.replicas=*")
    milena(ALL, "perf", "produce", "--topic", "orders", "--num-records", 8000, "--record-size", 1000, "--throughput", -1)
    control("start 3")
    wait_until("broker 3 is ready", lambda: route(3, "ready") == 200)
    equal(route(3, "synced"), 503, "the status of /health/synced")
    wait_until("the lag is explained", lambda: "broker 3 is lagging by" in milena(ALL, "why", "partition", "orders-0").stdout)
    milena(BROKERS[1], *throttle, "--delete-config", "leader.replication.throttled.rate")
    wait_until("broker 3 is synced", lambda: route(3, "synced") == 200)
    await_healthy()

with check("why partition responds while the leader, which is the first bootstrap server, hangs"):
    control("pause 1")
    try:
        explanation = milena_json(ALL, "why", "partition", "orders-0")
    finally:
        control("resume 1")
    true(any(f"broker 1 {fault}" in explanation["now"] for fault in ("does not respond", "is fenced")), explanation["now"])
    true(explanation["advice"], "there is no advice")
    await_healthy()

with check("stray directories are listed, and deleted only after a confirmation"):
    aside, unknown, used = (DATA_OF_FIRST / name for name in (f"old-4.{'ab' * 16}-stray", "forgotten-0", "orders-0"))
    control("stop 1")
    for directory in (aside, unknown):
        directory.mkdir()
        (directory / "00000000000000000000.log").write_bytes(b"x" * 100)
    control("start 1")
    await_healthy()
    listed = [(stray["broker"], stray["path"], stray["sizeBytes"]) for stray in milena_json(ALL, "log-dirs", "--list-strays")]
    equal(listed, [(1, str(unknown), 100), (1, str(aside), 100)], "the stray directories")
    has(http(BROKERS[2], CONSOLE, "/health/strays")[1], aside.name, unknown.name)
    has(milena(ALL, "log-dirs", "--remove-strays", status=1).stderr, "nothing was deleted")
    has(milena(ALL, "log-dirs", "--remove-strays", "--path", used, "--execute", status=1).stderr, "is not a stray directory")
    for path, word in [(aside, "no"), (used, "delete"), (aside / ".." / used.name, "delete"), (DATA_OF_FIRST / "quorum", "delete")]:
        equal(http(BROKERS[2], CONSOLE, "/health/strays/delete", {"broker": "1", "path": str(path), "confirm": word})[0], 400, str(path))
    equal([path.exists() for path in (aside, unknown, used)], [True, True, True], "the directories that exist")
    milena(ALL, "log-dirs", "--remove-strays", "--path", unknown, "--execute")
    equal([path.exists() for path in (aside, unknown, used)], [True, False, True], "the directories that exist")
    has(http(BROKERS[2], CONSOLE, "/health/strays/delete", {"broker": "1", "path": str(aside), "confirm": "delete"})[1], "No stray directories")
    equal([path.exists() for path in (aside, used)], [False, True], "the directories that exist")
    milena(ALL, "topics", "--create", "--topic", "forgotten", "--replica-assignment", "1:2:3")

with check("the last node of three says that its view is stale, and names no leader"):
    leader = await_healthy()["quorumLeader"]
    survivor, other = (number for number in BROKERS if number != leader)
    wait_until("the metrics name the leader", lambda: metric(survivor, "kafka_server_raftmetrics_current_leader") == str(leader))
    control(f"kill {leader}")
    control(f"kill {other}")
    wait_until("the view is stale", lambda: metric(survivor, "milena_metadata_stale") == "1")
    equal(metric(survivor, "kafka_server_raftmetrics_current_leader"), "-1", "the leader in the metrics")
    health = milena_json(ALL, *HEALTH, status=1)
    equal((health["isStale"], health["quorumLeader"], health["reportedBy"]), (True, None, survivor))
    equal([node["id"] for node in health["nodes"] if node["isOnline"]], [survivor], "the nodes that are online")
    stale = f"view of node {survivor} is stale"
    has(milena(ALL, *HEALTH, "--broker", survivor, status=1).stdout, "not safe to stop", stale)
    has(milena(ALL, "brokers").stderr, stale)
    has(milena(ALL, "topics", "--describe").stderr, stale)
    has(milena(ALL, "why", "partition", "orders-0").stdout, "cannot reach an active controller")
    has(http(BROKERS[survivor], MONITORING, "/health/cluster")[1], stale)
    wait_until("the console shows it", lambda: stale in http(BROKERS[survivor], CONSOLE, "/topics")[1])

with check("brokers that start together all become synced"):
    control(f"kill {survivor}")
    milena(ALL, *HEALTH, status=2)
    control("start")
    wait_until("all brokers are synced", lambda: all(route(number, "synced") == 200 for number in BROKERS))
    await_healthy()

finish()
