"""Tests of the harness and of both runners, with fake suites and servers. .ci/lint-python runs them."""
import importlib
import os
import pathlib
import runpy
import signal
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from unittest import mock

import pytest

import harness
from harness import metadata
from harness.reruns import FAIL, TIMEOUT, Attempt, run_jobs

HERE = pathlib.Path(__file__).parent
PANIC = "thread data-0 panicked at log.rs:1:1: overflow"
# The broker listens on the port of its settings, and exits when it receives a byte.
FAKE_BROKER = f"""#!{sys.executable} -S
import socket, sys
server = socket.create_server(("127.0.0.1", int(sys.argv[3].rpartition(":")[2])))
while not server.accept()[0].recv(1):
    pass
"""
SUITE_PRELUDE = f"""
import os, pathlib, socket, sys, time
import harness
from checks import *
marker = pathlib.Path("../attempted")
is_first = not marker.exists()
marker.touch()
def time_out():
    if is_first:
        raise harness.RerunnableTimeout("slow")
def panic(log):
    pathlib.Path(log).write_text({PANIC!r})
def own_node():
    node = harness.Milena("own")
    node.start()
    return node
def make_exit(node):
    socket.create_connection(("127.0.0.1", node.port)).send(b"x")
    node.child.wait()
"""
TIMED_OUT_CHECK = "with check('first'): time_out()\n"
Output = tuple[int, list[str]]
RunMain = Callable[..., Output]


@pytest.fixture
def run_main(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]) -> RunMain:
    """Call a runner's `main` with the fake broker, and return its exit status and lines."""
    binary = tmp_path / "milena"
    binary.write_text(FAKE_BROKER)
    binary.chmod(0o755)
    monkeypatch.setenv("MILENA_BIN", str(binary))
    monkeypatch.delenv("MILENA_BIN_BEFORE", raising=False)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))

    def run(main: Callable[[], int], *arguments: str) -> Output:
        monkeypatch.setattr(sys, "argv", ["runner", *arguments])
        return main(), capfd.readouterr().out.splitlines()
    return run


@pytest.fixture
def run_suite(run_main: RunMain) -> RunMain:
    def run(source: str, **constants: object) -> Output:
        main = runpy.run_path(str(HERE / "run"))["main"]
        main.__globals__.update(constants, SUITES={"fake": lambda: ([sys.executable, "-c", f"{SUITE_PRELUDE}{source}\nfinish()"], {})})
        return run_main(main, "fake")
    return run


@pytest.fixture
def overload_main(monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[], int]]:
    """Import the overload runner without its clients, and undo its changes to this process afterwards."""
    monkeypatch.syspath_prepend(HERE / "suites")
    monkeypatch.setenv("BOOTSTRAP", "")
    monkeypatch.setenv("SERVER", "milena")
    monkeypatch.setattr(sys, "excepthook", sys.excepthook)
    monkeypatch.setattr(harness.Broker, "on_crash", None)
    monkeypatch.setattr(signal, "signal", mock.Mock())
    with mock.patch.dict(sys.modules, dict.fromkeys(["confluent_kafka", "confluent_kafka.admin", "zstandard"], mock.MagicMock())):
        yield importlib.import_module("overload.__main__").main


def reruns(lines: Sequence[str]) -> list[str]:
    return [line for line in lines if line.startswith("rerun ")]


def test_a_job_is_rerun_once_after_all_others() -> None:
    order = []

    def job(attempt: Attempt) -> None:
        order.append(attempt.name)
        attempt.report(attempt.name, "text")
    attempts = run_jobs([(verdict, job) for verdict in (TIMEOUT, FAIL, "ok", "skip")], concurrency=2)
    assert order[4:] == [TIMEOUT]
    assert [bool(attempt.failures) for attempt in attempts] == [True, True, False, False]


@pytest.mark.parametrize("source", [TIMED_OUT_CHECK, "with check('first'): pass\ntime_out()"])
def test_the_summary_names_a_rerun_with_its_first_failure_and_logs(run_suite: RunMain, tmp_path: pathlib.Path, source: str) -> None:
    status, lines = run_suite(source)
    (kept,) = tmp_path.glob("*/server.log")
    assert (status, lines[-1]) == (0, "1 passed, 0 failed, 0 skipped")
    assert lines[-2].startswith(f"rerun fake: passed; first failure (logs in {kept.parent})")
    assert "slow" in lines[-2]


def test_a_second_timeout_fails_the_run(run_suite: RunMain) -> None:
    status, lines = run_suite("with check('admin'): applied({'topic': Future()}, seconds=0)")
    assert (status, lines[-1]) == (1, "0 passed, 1 failed, 0 skipped")
    assert lines[-2].startswith("rerun fake: failed")


@pytest.mark.parametrize(("source", "reason"), [
    ("with check('x'): equal([1, 1], [1], 'RerunnableTimeout')", "AssertionError"),
    ("with check('x'): harness.wait_until('10 records', lambda: False, seconds=0)", "10 records"),
    ("with check('x'): harness.run('sleep', 60, seconds=0.01)", "TimeoutExpired"),
    ("with check('x'):\n try: equal(9, 10)\n finally: time_out()", "slow"),
    ("equal(9, 10)", "status 1"),
    ("panic('server.log'); control('kill'); control('start')", PANIC),
    ("panic('suite.err')", PANIC),
    ("panic(own_node().log)", PANIC),
    ("make_exit(own_node())", "exited unexpectedly"),
    ("node = own_node(); make_exit(node); node.start()", "exited unexpectedly"),
    ("node = own_node(); make_exit(node); node.stop()", "exited unexpectedly"),
])
def test_any_other_failure_forbids_a_rerun(run_suite: RunMain, source: str, reason: str) -> None:
    status, lines = run_suite(TIMED_OUT_CHECK + source)
    assert (status, reruns(lines), lines[-1]) == (1, [], "0 passed, 2 failed, 0 skipped")
    assert any(line.startswith(FAIL) and reason in line for line in lines)


def test_the_exit_of_the_runners_server_fails_a_suite_whose_checks_pass(run_suite: RunMain) -> None:
    class Exiting(harness.Milena):
        def pause(self) -> None:
            self.child.terminate()
            self.child.wait()
    status, lines = run_suite("with check('x'): control('pause')", SERVERS={"milena": Exiting})
    assert (status, reruns(lines), lines[-1]) == (1, [], "1 passed, 1 failed, 0 skipped")


def test_a_suite_that_hangs_is_not_rerun(run_suite: RunMain) -> None:
    status, lines = run_suite("time.sleep(60)", SUITE_SECONDS_MAX=0.1)
    assert (status, reruns(lines)) == (1, [])


def test_intended_exits_are_not_crashes(run_suite: RunMain) -> None:
    status, _ = run_suite("for command in 'kill start start stop stop'.split(): control(command)\n"
                          "node = own_node(); make_exit(node); node.wait_for_exit(); node.start()")
    assert status == 0


@pytest.mark.parametrize(("has_started", "log", "rerun_count"), [(False, "", 1), (True, "", 0), (False, PANIC, 0)])
def test_a_scenario_is_rerun_only_after_a_slow_start(run_main: RunMain, overload_main: Callable[[], int], has_started: bool, log: str,
                                                     rerun_count: int) -> None:
    def scenario(cluster: mock.Mock) -> None:
        cluster.server.start()
        cluster.server.log.write_text(log)
        cluster.memory_mib_max = 1024
        cluster.has_started = has_started
        cluster.wait("progress", lambda: False, 0)
    overload_main.__globals__["SCENARIOS"] = {"fake": (scenario, (1,))}
    status, lines = run_main(overload_main)
    assert (status, len(reruns(lines)), lines[-1]) == (1, rerun_count, "0 passed, 1 failed")
    assert "progress" in lines[0]


def test_core_and_rest_divide_the_overload_runs(run_main: RunMain, overload_main: Callable[[], int]) -> None:
    def runs(*options: str) -> list[tuple[str, int]]:
        rows = map(str.split, run_main(overload_main, "--list", *options)[1])
        return [(row[0], int(nodes)) for row in rows for nodes in row[1].split(",")]
    assert set(runs("--core")) == overload_main.__globals__["CORE"]
    assert sorted(runs("--core") + runs("--rest")) == sorted(runs())


def test_core_and_rest_each_install_their_part_of_the_default_suites(run_main: RunMain) -> None:
    def installed(*options: str) -> list[str]:
        main = runpy.run_path(str(HERE / "run"))["main"]
        suites = main.__globals__["SUITES"] = {name: mock.Mock() for name in main.__globals__["SUITES"]}
        run_main(main, "--install", *options)
        return sorted(name for name, install in suites.items() if install.called)
    assert installed("--core") == ["durability", "failover", "java", "librdkafka", "transactions"]
    assert sorted(installed("--core") + installed("--rest")) == installed()


def test_the_wait_for_metadata_ends_when_the_slowest_live_broker_has_it(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = harness.Cluster(tmp_path)
    ahead, behind, paused = cluster.nodes
    paused.is_paused = True
    offsets = {ahead.port: mock.Mock(return_value=7), behind.port: mock.Mock(side_effect=[ConnectionError(), 5, 5, 6, 7])}
    monkeypatch.setattr(harness.Process, "has_exited", lambda _: False)
    monkeypatch.setattr(metadata, "published_offset", lambda port: offsets[port]())
    cluster.wait_for_metadata()
    assert offsets[behind.port].call_count == 5


def test_a_read_is_repeated_only_after_a_retriable_error() -> None:
    def read(code: str) -> mock.Mock:
        error = mock.Mock(retriable=lambda: False)
        error.name.return_value = code
        return mock.Mock(side_effect=[LookupError(error), 0])
    assert harness.retry_read(read("NOT_COORDINATOR")) == 0
    with pytest.raises(LookupError):
        harness.retry_read(read("OFFSET_OUT_OF_RANGE"))
    with pytest.raises(harness.RerunnableTimeout):
        harness.retry_read(read("NOT_COORDINATOR"), seconds=0)


def test_a_listing_omits_files_and_directories_that_vanish(tmp_path: pathlib.Path) -> None:
    kept = tmp_path / "kept"
    kept.touch()
    with mock.patch.object(pathlib.Path, "glob", side_effect=[FileNotFoundError(), [tmp_path / "deleted", kept]]):
        assert harness.list_files(tmp_path, "**/*") == {kept: os.stat(kept)}
