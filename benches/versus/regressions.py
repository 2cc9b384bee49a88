#!/usr/bin/env python3
"""Compares the instructions, system calls and allocations per request with those of the previous release.

    .ci/full regressions
    benches/versus/regressions.py --before OLD --only fetch --profiles DIRECTORY

Both binaries run under callgrind, and must be built alike. The exit status is 1 if a count has grown by more than its tolerance.
"""
import argparse
import collections
import dataclasses
import os
import pathlib
import re
import shutil
import sys
import tempfile

import brokers
import driving
import harness
import installs
from harness import releases

REQUESTS = 1000
# Rust's entry points, which are the same for every allocator.
ALLOCATOR = re.compile(r".*__rust_(alloc|alloc_zeroed|realloc)")
# Outside valgrind, the clock needs no system call. The numbers of yields and of waits depend on the scheduler.
IGNORED_CALLS = {"clock_gettime", "gettimeofday", "sched_yield", "epoll_wait", "epoll_pwait"}
# The growth that fails the comparison.
TOLERANCES = {"instructions": 0.03, "system calls": 0.05, "allocations": 0.03}

Counts = collections.Counter[str]


@dataclasses.dataclass(frozen=True)
class Load:
    """A load of one_by_one.py."""

    name: str
    nodes: int = 1


LOADS = {
    "produce": Load("produce"),
    "fetch": Load("fetch"),
    "commit": Load("commit"),
    "replication": Load("produce", nodes=3),
}


def read_counts(directory: pathlib.Path) -> Counts:
    """Return what one node has done between the two marks, without thread 1. That runs the quorum, whose work depends on the time."""
    profile = "".join(path.read_text(errors="replace") for path in directory.glob("profile.1-*") if path.name != "profile.1-01")
    calls = re.findall(r"^cfn=(.+?)(?:'\d+)?\ncalls=(\d+)", profile, re.MULTILINE)
    traced = re.findall(r"SYSCALL\[\d+,(?!1\])\d+\]\(\d+\) (?:sys_)?(\w+)", (directory / "calls.1").read_text(errors="replace"))
    counts = Counts({
        "instructions": sum(map(int, re.findall(r"^totals: (\d+)", profile, re.MULTILINE))),
        "system calls": sum(name not in IGNORED_CALLS for name in traced),
        "allocations": sum(int(count) for function, count in calls if ALLOCATOR.fullmatch(function)),
    })
    if not all(counts.values()):
        raise RuntimeError(f"callgrind has counted {dict(counts)}; the binary needs its symbols")
    return counts


def measure(binary: pathlib.Path, load: Load, directory: pathlib.Path) -> Counts:
    """Return the counts of all nodes during the load."""
    os.environ["MILENA_BIN"] = str(binary)
    overrides = ["milena.data.threads=1", "offsets.topic.num.partitions=1", "group.initial.rebalance.delay.ms=0"]
    server = (brokers.cluster if load.nodes == 3 else brokers.broker)("milena", directory, overrides)
    for node in server.nodes:
        node.launcher = ("valgrind", "--tool=callgrind", "--callgrind-out-file=profile", "--compress-strings=no", "--fair-sched=yes",
                         "--separate-threads=yes", "--trace-syscalls=yes", "--log-file=calls")
    starts = {}

    def begin() -> None:
        for node in server.nodes:
            harness.run("vgdb", f"--pid={node.child.pid}", "zero")
            starts[node] = (node.directory / "calls").stat().st_size

    def end() -> None:
        for node in server.nodes:
            (node.directory / "calls.1").write_bytes((node.directory / "calls").read_bytes()[starts[node]:])
            harness.run("vgdb", f"--pid={node.child.pid}", "dump")

    with brokers.running(server):
        harness.wait_until("the topic is created", lambda: not harness.milena(
            "topics", "--create", "--if-not-exists", "--topic", "counted", "-b", server.bootstrap, status=None).returncode)
        client = [installs.python(), str(driving.HERE / "one_by_one.py"), load.name, server.bootstrap, "counted", str(REQUESTS)]
        driving.call(client, within=600, at={"begin": begin, "end": end})
    return sum((read_counts(node.directory) for node in server.nodes), Counts())


def compare(name: str, before: Counts, after: Counts) -> bool:
    """Print the rows of a load, and return whether all are within their tolerance."""
    passed = True
    for count, tolerance in TOLERANCES.items():
        growth = after[count] / before[count] - 1
        verdict = f"FAIL: the tolerance is {tolerance:.0%}" if growth > tolerance else "ok"
        print(f"| {name} | {count} | {before[count] / REQUESTS:,.1f} | {after[count] / REQUESTS:,.1f} | {growth:+.1%} | {verdict} |",
              flush=True)
        passed &= growth <= tolerance
    return passed


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--before", type=pathlib.Path, help="the binary to compare with; by default, the previous release is built")
    parser.add_argument("--after", type=pathlib.Path, default=brokers.ROOT / "target/release/milena", help="default: the release build")
    parser.add_argument("--only", nargs="+", choices=LOADS, default=list(LOADS), metavar="LOAD", help=", ".join(LOADS))
    parser.add_argument("--profiles", type=pathlib.Path, help="a directory that receives callgrind's profiles and the traced system calls")
    options = parser.parse_args()
    try:
        installs.debian("valgrind")
    except installs.Missing as missing:
        parser.error(str(missing))
    binaries = {"before": options.before or releases.previous_binary(), "after": options.after}
    for binary in binaries.values():
        if not binary.is_file():
            parser.error(f"there is no binary {binary}")
    print("| Load | Per request | Before | After | Change | |\n" + "|---" * 6 + "|")
    verdicts = []
    for name in options.only:
        counts = {}
        for label, binary in binaries.items():
            with tempfile.TemporaryDirectory(prefix="milena-regressions-") as directory:
                counts[label] = measure(binary.resolve(), LOADS[name], pathlib.Path(directory))
                if options.profiles:
                    shutil.copytree(directory, options.profiles / name / label, dirs_exist_ok=True)
        verdicts.append(compare(name, **counts))
    return 0 if all(verdicts) else 1


if __name__ == "__main__":
    sys.exit(main())
