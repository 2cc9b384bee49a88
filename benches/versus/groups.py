"""Benchmarks consumer groups: idle groups, offset commits, rebalances, offset loading and a large group.

Each benchmark starts its own server with the settings it lists, and returns metrics by name. Short loads run once against
Kafka beforehand, with different group names, to warm up the JVM.
"""
import contextlib
import pathlib
import signal
import socket
import struct
import tempfile
import time

import brokers

NAMES = ["groups-idle", "commits", "rebalance", "offsets-load", "stall"]
QUIET = ["group.initial.rebalance.delay.ms=0"]


# Size, FindCoordinator 1, correlation id 1, no client id, key "versus", key type group.
FIND_COORDINATOR = struct.pack(">ihhihh6sb", 19, 10, 1, 1, -1, 6, b"versus", 0)


def prime(driver, server):
    """Create the offsets topic with a first request. Kafka responds before it has loaded all of the topic's partitions."""
    with socket.create_connection(("127.0.0.1", server.port), 10) as client:
        client.sendall(FIND_COORDINATOR)
        client.recv(4)
    driver.load("offset-wait", server, topic="versus", partitions=0, groups=2450)


@contextlib.contextmanager
def broker(kind, driver, directory, overrides=()):
    """Run a server with these settings, and discard it afterwards."""
    place = pathlib.Path(tempfile.mkdtemp(prefix=f"{kind}-groups-", dir=directory))
    server = brokers.broker(kind, place, overrides=[*QUIET, *overrides])
    with brokers.running(server):
        time.sleep(1 if kind == "milena" else 5)
        prime(driver, server)
        yield server


def idle(kind, driver, directory, asked):
    """Measure idle groups of three members, with 30 members per connection and a heartbeat every three seconds."""
    seconds = 6 if asked.quick else 20
    with broker(kind, driver, directory) as server:
        if kind == "kafka":
            driver.load("commits", server, kind="member", topic=topic(driver, server, 1), groups=64, commits=20_000,
                        fetches=20_000, tag="warm")
        result = driver.load("groups-idle", server, gated=True, within=900, groups=asked.groups, seconds=seconds)
        opened, joined, alone, together = result["parts"]
        numbers = {"groups": result["groups"], "resident_mib_before": opened["resident_kib"][0] / 1024,
                   "resident_mib_connections": (opened["resident_kib"][1] - opened["resident_kib"][0]) / 1024,
                   "resident_mib_groups": (joined["resident_kib"][1] - joined["resident_kib"][0]) / 1024,
                   "resident_mib_after": together["resident_kib"][1] / 1024,
                   "join_ms": result["join_ms"], "join_cpu_us_per_group": joined["cpu_ns"] / result["groups"] / 1e3}
        numbers["resident_kib_per_group"] = numbers["resident_mib_groups"] * 1024 / result["groups"]
        for name, part in (("alone", alone), ("together", together)):
            beats = result[name]
            count = max(1, beats["heartbeats"])
            numbers.update({f"{name}_cpu_us": part["cpu_ns"] / count / 1e3, f"{name}_user_us": part["user_ns"] / count / 1e3,
                            f"{name}_system_us": part["system_ns"] / count / 1e3,
                            f"{name}_percent_of_a_core": part["cpu_ns"] / beats["seconds"] / 1e7,
                            f"{name}_per_second": count / beats["seconds"],
                            f"{name}_p50_us": beats["answered"]["p50_us"], f"{name}_p99_us": beats["answered"]["p99_us"]})
        return numbers


def topic(driver, server, partitions, name="versus"):
    driver.load("create", server, topic=name, partitions=partitions, within=900)
    return name


def commits(kind, driver, directory, asked):
    """Measure commits of 1 and 100 partitions per request, from standalone consumers and from group members."""
    size = 0.1 if asked.quick else 1
    numbers = {}
    with broker(kind, driver, directory) as server:
        name = topic(driver, server, 100)
        for who, partitions, count in (("simple", 1, 200_000), ("member", 1, 200_000), ("simple", 100, 1_000_000)):
            options = {"topic": name, "kind": who, "partitions": partitions, "groups": 64, "connections": 4, "window": 64,
                       "commits": int(count * size), "fetches": int(count * size)}
            for turn in range(2 if kind == "kafka" else 1):
                result = driver.load("commits", server, gated=True, within=600, tag=f"{partitions}-{turn}", **options)
            for what, part in zip(("commit", "fetch"), result["parts"]):
                done = result[what]
                offsets = done["requests"] * partitions
                label = f"{who}_{partitions}_{what}"
                numbers.update({f"{label}_per_second": offsets / done["seconds"],
                                f"{label}_cpu_us": part["cpu_ns"] / offsets / 1e3,
                                f"{label}_user_us": part["user_ns"] / offsets / 1e3,
                                f"{label}_per_core": offsets / part["cpu_ns"] * 1e9,
                                f"{label}_p99_us": done["answered"]["p99_us"]})
    return numbers


def rebalance(kind, driver, directory, asked):
    """A third member joins a small group."""
    overrides = ["group.consumer.assignment.interval.ms=0", "group.consumer.heartbeat.interval.ms=1000",
                 "group.consumer.min.heartbeat.interval.ms=1000"]
    with broker(kind, driver, directory, overrides) as server:
        name = topic(driver, server, 12)
        rounds = 20 if asked.quick else 200
        for turn in range(2 if kind == "kafka" else 1):
            result = driver.load("rebalance", server, within=600, topic=name, partitions=12, rounds=rounds, tag=turn)
    numbers = {f"{protocol}_{key}_ms": result[protocol][f"{key}_us"] / 1e3
               for protocol in ("classic", "consumer") for key in ("p50", "p99", "max")}
    numbers.update({key: result["consumer"][key] for key in ("heartbeats_p50", "heartbeats_p99")})
    return numbers


def offsets_load(kind, driver, directory, asked):
    """Measure the time from a restart with many committed offsets until the groups can fetch them."""
    groups = 1000 if asked.quick else 10_000
    numbers = {"offsets": groups * 100}
    with broker(kind, driver, directory) as server:
        shape = {"topic": topic(driver, server, 100), "partitions": 100, "groups": groups}
        # One connection commits once for every group. Several connections would split the total unevenly.
        driver.load("commits", server, within=900, kind="simple", commits=groups * 100, warm="no", connections=1, **shape)
        for name, number in (("clean", signal.SIGTERM), ("killed", signal.SIGKILL)):
            server.stop(number)
            begun = time.perf_counter()
            numbers[f"{name}_start_ms"] = server.start()
            asking = (time.perf_counter() - begun) * 1000
            result = driver.load("offset-wait", server, within=300, **shape)
            # The load generator's clock starts at its first request, a few milliseconds after it was launched.
            numbers[f"{name}_first_ms"] = asking + result["first_ms"]
            numbers[f"{name}_all_ms"] = (time.perf_counter() - begun) * 1000
            numbers[f"{name}_cpu_ms"] = server.cpu_ns() / 1e6
    return numbers


def stall(kind, driver, directory, asked):
    """Measure joins to a group of 1,000 members and 10,000 partitions, and other groups' heartbeat latency meanwhile."""
    # Kafka keeps files and memory maps open for each partition, and the system limits both.
    members, partitions = (100, 1000) if asked.quick else (1000, 10_000 if kind == "milena" else 2000)
    joins = 2 if asked.quick else 5
    with broker(kind, driver, directory) as server:
        result = driver.load("stall", server, gated=True, within=900, topic=topic(driver, server, partitions, "large"),
                             partitions=partitions, members=members, joins=joins)
    quiet, busy = result["parts"]
    # Subtract the cost of the other groups' heartbeats.
    alone = quiet["cpu_ns"] / result["quiet_seconds"] * result["join_seconds"]
    numbers = {"members": members, "partitions": partitions, "formed_ms": result["formed_ms"],
               "stable_p50_ms": result["stable"]["p50_us"] / 1e3, "stable_max_ms": result["stable"]["max_us"] / 1e3,
               "cpu_ms_per_join": (busy["cpu_ns"] - alone) / joins / 1e6, "heartbeats_per_join": result["heartbeats"] / joins}
    for phase in ("quiet", "rebalancing"):
        for place in ("near", "far"):
            for key in ("p50", "p99", "max"):
                numbers[f"{phase}_{place}_{key}_us"] = result[phase][place][f"{key}_us"]
    return numbers


MEASURES = dict(zip(NAMES, (idle, commits, rebalance, offsets_load, stall)))

# Figure, number, title, goal.
ROWS = [
    ("groups-idle", "groups", "idle groups of 3 members", ""),
    ("groups-idle", "resident_mib_groups", "resident growth from the groups, MiB", 95),
    ("groups-idle", "resident_kib_per_group", "the same per group, KiB", ""),
    ("groups-idle", "resident_mib_connections", "resident growth from their connections, MiB", ""),
    ("groups-idle", "resident_mib_after", "resident afterwards, MiB", ""),
    ("groups-idle", "join_ms", "joining all of them, ms", ""),
    ("groups-idle", "join_cpu_us_per_group", "CPU of joining, µs per group", ""),
    *(("groups-idle", f"{name}_{key}", f"heartbeats {how}: {title}", goal)
      for name, how in (("alone", "one by one"), ("together", "30 per connection at once"))
      for key, title, goal in (("per_second", "per second", ""), ("percent_of_a_core", "% of a core", 15),
                               ("cpu_us", "CPU, µs each", ""), ("user_us", "user CPU, µs each", 5),
                               ("system_us", "system CPU, µs each", ""), ("p50_us", "latency, p50 µs", ""),
                               ("p99_us", "latency, p99 µs", ""))),
    *(("commits", f"{who}_{partitions}_{what}_{key}", f"{what}, {by}, {partitions} per request: {title}",
       40 if (key, what) == ("cpu_us", "commit") else "")
      for who, by, partitions in (("simple", "non-members", 1), ("member", "members", 1), ("simple", "non-members", 100))
      for what in ("commit", "fetch")
      for key, title in (("per_second", "offsets per second"), ("per_core", "offsets per second of CPU"),
                         ("cpu_us", "CPU, µs per offset"), ("user_us", "user CPU, µs per offset"),
                         ("p99_us", "latency, p99 µs"))),
    ("rebalance", "classic_p50_ms", "classic, first JoinGroup to assigned, p50 ms", ""),
    ("rebalance", "classic_p99_ms", "the same, p99 ms", 5),
    ("rebalance", "consumer_p50_ms", "consumer protocol, interval 0, first heartbeat to assignment, p50 ms", ""),
    ("rebalance", "consumer_p99_ms", "the same, p99 ms", ""),
    ("rebalance", "heartbeats_p50", "heartbeats that the new member needed, p50", ""),
    ("rebalance", "heartbeats_p99", "the same, p99", ""),
    ("offsets-load", "offsets", "offsets to load", ""),
    *(("offsets-load", f"{name}_{key}", f"{how}: {title}", goal)
      for name, how in (("clean", "after a clean stop"), ("killed", "after SIGKILL"))
      for key, title, goal in (("start_ms", "start to first response, ms", ""),
                               ("first_ms", "start until the first group's offsets are loaded, ms", 2000),
                               ("all_ms", "start until all offsets are loaded, ms", 2000),
                               ("cpu_ms", "CPU, ms", ""))),
    ("stall", "members", "members of the large group", ""),
    ("stall", "partitions", "its partitions", ""),
    ("stall", "formed_ms", "forming it, ms", ""),
    ("stall", "stable_p50_ms", "a member joins it: until stable, p50 ms", ""),
    ("stall", "cpu_ms_per_join", "CPU per join, including heartbeats, ms", ""),
    ("stall", "heartbeats_per_join", "heartbeats per join", ""),
    *(("stall", f"{phase}_{place}_{key}_us", f"heartbeat of a group {where} {when}, {key} µs", "")
      for place, where in (("near", "on the same offsets partition"), ("far", "on another offsets partition"))
      for phase, when in (("quiet", "before"), ("rebalancing", "meanwhile"))
      for key in ("p50", "p99", "max")),
]
