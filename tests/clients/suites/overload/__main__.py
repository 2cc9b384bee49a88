"""Runs overload scenarios, each against new brokers, and prints one line per run: ok, FAIL or TIME, and the figures that it observed.

Every scenario also checks that no broker exits or exceeds its memory bound, and that the controller and the ISRs do not change.
A run that timed out while its brokers started (TIME) is rerun once, after the others.
The exit status is 1 if a run failed. The logs of a failed run are kept.
"""
import argparse
import contextlib
import functools
import multiprocessing
import os
import pathlib
import resource
import shutil
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from multiprocessing.connection import Connection

import harness
from harness.reruns import FAIL, Attempt, run_jobs, summarize, verdict_of

from . import connections, crowds, disks, large_requests, limits, much_state, producers, small_memory
from .deployment import Deployment

Scenario = Callable[[Deployment], None]
RUN_SECONDS_MAX = 600
BOTH = (1, 3)
# Each scenario with the cluster sizes to which it applies.
SCENARIOS: dict[str, tuple[Scenario, tuple[int, ...]]] = {
    "small-requests": (producers.small_requests, BOTH),
    "large-requests": (producers.large_requests, BOTH),
    "paused-small": (producers.paused_small, (3,)),
    "paused-large": (producers.paused_large, (3,)),
    "small-pool": (producers.small_pool, BOTH),
    "librdkafka": (producers.librdkafka, BOTH),
    "slow-disk": (disks.slow_disk, BOTH),
    "backlog": (disks.backlog, BOTH),
    "backlog-crowd": (disks.backlog_crowd, (1,)),
    "few-files": (disks.few_files, BOTH),
    "stalled-consumers": (connections.stalled_consumers, BOTH),
    "reconnect-storm": (connections.reconnect_storm, BOTH),
    "connection-limit": (connections.connection_limit, (3,)),
    "stalled-small": (crowds.stall_within_requests(2000, 60_000, 50_000), BOTH),
    "stalled-large": (crowds.stall_within_requests(500, 200_000, 150_000), BOTH),
    "long-polls": (crowds.long_polls, BOTH),
    "burst": (crowds.burst, (1,)),
    "tls-crowd": (crowds.tls_crowd, (1,)),
    "descriptions": (crowds.unread_descriptions, BOTH),
    "transactional-ids": (much_state.long_transactional_ids, BOTH),
    "many-producers": (much_state.many_producers, BOTH),
    "many-groups": (much_state.many_groups, BOTH),
    "growing-group": (much_state.growing_group, (1,)),
    "rushed-group": (much_state.rushed_group, (1,)),
    "much-metadata": (much_state.much_metadata, BOTH),
    "checkpoint-ids": (limits.checkpoint_ids, (1,)),
    "recent-ids": (limits.recent_ids, BOTH),
    "brief-producers": (limits.short_lived_producers, BOTH),
    "brief-groups": (limits.short_lived_groups, (1,)),
    "leaked-metadata": (limits.leaked_metadata, BOTH),
    "leaked-connections": (limits.leaked_connections, (1,)),
    "leaked-schemas": (limits.leaked_schemas, (1,)),
    "all-features": (small_memory.all_features, BOTH),
    "compaction": (small_memory.compaction, BOTH),
    "compaction-packed": (small_memory.compaction_of_packed_batches, BOTH),
    "unpacking": (small_memory.unpacking, (1,)),
    "unpacking-crowd": (disks.unpacking_crowd, (1,)),
    "rewritten-batches": (disks.rewritten_batches, (1,)),
    "console": (small_memory.console, BOTH),
    "console-128": (small_memory.console_in_128_mib, BOTH),
    "streams-join": (large_requests.streams_join, BOTH),
    "streams-state": (large_requests.streams_state, BOTH),
    "share-fetch": (large_requests.share_fetch, BOTH),
    "share-session": (large_requests.share_session, BOTH),
    "long-strings": (large_requests.long_strings, BOTH),
}
# The runs of --core, as (scenario, nodes). --rest selects all others.
CORE = {
    ("paused-small", 3), ("small-pool", 3),  # deadlocks between producers and replication
    ("large-requests", 1), ("unpacking", 1),  # the memory limit
    ("slow-disk", 1),
    ("stalled-consumers", 1), ("stalled-large", 1),
    ("all-features", 3),
}


def time_out(*_: object) -> None:
    raise TimeoutError(f"the scenario did not end within {RUN_SECONDS_MAX} s")


def describe(error: BaseException) -> str:
    frames = traceback.extract_tb(error.__traceback__)[1:4]
    places = " ".join(f"{os.path.basename(frame.filename)}:{frame.lineno}" for frame in frames)
    return f"{type(error).__name__}: {str(error)[:600]} ({places})"


def run(name: str, nodes: int, options: argparse.Namespace, directory: pathlib.Path, parent: Connection) -> None:
    """Run one scenario, send its verdict and text, and end the process. That also ends clients that are blocked on a failed broker."""
    began = time.monotonic()
    cluster = Deployment(directory, nodes, is_full_size=options.full, may_use_cgroups=not options.no_cgroups)
    signal.signal(signal.SIGALRM, time_out)
    signal.alarm(RUN_SECONDS_MAX)
    verdict = "ok"
    failures = []
    try:
        SCENARIOS[name][0](cluster)
        cluster.check_stability()
    except (Exception, KeyboardInterrupt) as error:
        # Under load, every timeout may be a deadlock.
        verdict = FAIL if cluster.has_started else verdict_of(error)
        failures.append(describe(error))
    finally:
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGALRM):
            signal.signal(number, signal.SIG_IGN)
        if violations := cluster.close():
            verdict = FAIL
            failures = violations + failures
    if failures:
        cluster.note(f"logs in {directory}")
    else:
        shutil.rmtree(directory)
    parent.send((verdict, "; ".join([f"{time.monotonic() - began:.0f} s", *failures, *cluster.notes])))
    os._exit(0)


def run_in_child(name: str, nodes: int, options: argparse.Namespace, attempt: Attempt) -> None:
    attempt.logs = pathlib.Path(tempfile.mkdtemp(prefix=f"milena-overload-{name}-"))
    receiver, sender = multiprocessing.Pipe(duplex=False)
    child = multiprocessing.get_context("fork").Process(target=run, args=(name, nodes, options, attempt.logs, sender))
    child.start()
    try:
        child.join()
    finally:
        child.terminate()
        child.join()
        if receiver.poll():
            attempt.report(*receiver.recv())
        else:
            attempt.report(FAIL, f"the scenario's process ended with status {child.exitcode}; logs in {attempt.logs}")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser("tests/clients/overload", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--full", action="store_true", help="run the loads at full size")
    parser.add_argument("--binary", help="the broker (default: $MILENA_BIN, or target/release/milena)")
    parser.add_argument("--nodes", type=int, choices=BOTH, help="run only on this number of nodes")
    parser.add_argument("--no-cgroups", action="store_true", help="limit memory with milena.memory.bytes even if a cgroup can be created")
    parser.add_argument("--override", action="append", default=[], metavar="KEY=VALUE", help="a broker setting; may be repeated")
    parser.add_argument("--core", action="store_true", help=f"select {len(CORE)} runs that cover the main kinds of overload")
    parser.add_argument("--rest", action="store_true", help="select the runs that are not in the core")
    parser.add_argument("--install", action="store_true", help="install the clients and exit")
    parser.add_argument("--list", action="store_true", help="list the selected scenarios with their numbers of nodes")
    parser.add_argument("scenario", nargs="*", help="the scenarios to run (default: all)")
    options = parser.parse_args()
    if options.core + options.rest + bool(options.scenario) > 1:
        parser.error("give only one of --core, --rest and scenario names")
    if unknown := set(options.scenario) - set(SCENARIOS):
        parser.error(f"unknown scenario {', '.join(unknown)}; the scenarios are {', '.join(SCENARIOS)}")
    options.runs = [(name, nodes) for name in options.scenario or SCENARIOS for nodes in SCENARIOS[name][1]
                    if options.nodes in (None, nodes)]
    if options.core or options.rest:
        options.runs = [one for one in options.runs if (one in CORE) == options.core]
    if not options.runs:
        parser.error(f"these scenarios do not apply to --nodes {options.nodes}")
    return options


def main() -> int:
    options = parse_options()
    if options.install:
        # tests/clients/overload has already installed the clients.
        return 0
    if options.list:
        for name, (scenario, _) in SCENARIOS.items():
            if sizes := ",".join(str(nodes) for selected, nodes in options.runs if selected == name):
                print(f"{name:18} {sizes:4} {(scenario.__doc__ or '').splitlines()[0]}")
        return 0
    # `Deployment.close` reports the crashes.
    harness.Broker.on_crash = None
    harness.Milena.override_all(options.override)
    if options.binary:
        os.environ["MILENA_BIN"] = options.binary
    try:
        os.environ["MILENA_BIN"] = str(harness.milena_binary())
    except RuntimeError as error:
        sys.exit(str(error))
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    jobs = [(f"{name}, {nodes} node{'s' * (nodes > 1)}", functools.partial(run_in_child, name, nodes, options))
            for name, nodes in options.runs]
    with contextlib.suppress(KeyboardInterrupt):
        return summarize(run_jobs(jobs), shows_skipped=False)
    return 130


if __name__ == "__main__":
    sys.exit(main())
