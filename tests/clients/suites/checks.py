"""Result reporting for Python suites: `with check("..."):` prints ok, or FAIL or TIME with the error; `finish()` ends the suite.

Importing the module also reports the crashes of the suite's own brokers, and a timeout outside of a check.
"""
import contextlib
import os
import socket
import sys
import traceback
from collections.abc import Mapping
from concurrent.futures import Future, wait
from types import TracebackType
from typing import Any

import harness
from harness.reruns import TIMEOUT, verdict_of

BOOTSTRAP = os.environ["BOOTSTRAP"]
SERVER = os.environ["SERVER"]


class Skip(Exception):
    """Raised inside a check that does not apply. The message gives the reason."""


@contextlib.contextmanager
def check(name):
    try:
        yield
    except Skip as why:
        print(f"skip {name}: {why}", flush=True)
    except Exception as error:
        at = traceback.extract_tb(sys.exc_info()[2])
        places = " ".join(f"{os.path.basename(frame.filename)}:{frame.lineno}" for frame in at[1:4])
        text = f"{type(error).__name__}: {error}".replace("\n", " / ")
        print(f"{verdict_of(error)} {name}: {text[:600]} ({places})", flush=True)
    else:
        print(f"ok {name}", flush=True)


def equal(found, expected, what=""):
    if found != expected:
        raise AssertionError(f"{what or 'value'} is {short(found)}, expected {short(expected)}")


def true(condition, what):
    if not condition:
        raise AssertionError(what)


def has(text: str, *parts: str) -> None:
    excerpt = text if len(text) < 480 else f"{text[:200]} ... {text[-280:]}"
    for part in parts:
        true(part in text, f"no {part!r} in {excerpt!r}")


def short(value):
    text = repr(value)
    return text if len(text) < 300 else text[:300] + f"... ({len(text)} characters)"


def control(command):
    """Make the runner stop, kill or start the server, and wait until it has done so."""
    with socket.create_connection(("127.0.0.1", int(os.environ["CONTROL_PORT"])), 120) as connection:
        connection.sendall(f"{command}\n".encode())
        answer = connection.makefile().readline().strip()
    if answer != "done":
        verdict, _, reason = answer.partition(" ")
        raise (harness.RerunnableTimeout if verdict == TIMEOUT else RuntimeError)(f"{command}: {reason}")


def wait_for_metadata() -> None:
    """Wait until every live broker of the runner's server has all acknowledged changes, such as topics, configurations and ACLs."""
    control("wait_for_metadata")


def applied(futures: Mapping[Any, Future[Any]], seconds: float = 30,
            server: harness.Broker | harness.Cluster | None = None) -> dict[Any, Any]:
    """Return the results of a confluent-kafka admin call, once every live broker has its changes. `server` is the suite's own."""
    _, pending = wait(futures.values(), seconds)
    results = {key: future.result() for key, future in futures.items() if future not in pending}
    if pending:
        raise harness.RerunnableTimeout(f"an admin call for {short(list(futures))} has no result after {seconds} s")
    if server:
        server.wait_for_metadata()
    else:
        wait_for_metadata()
    return results


def finish():
    print("finished", flush=True)


def report_crash(crash: str) -> None:
    print(f"FAIL no broker crashes: {crash}", flush=True)


def report_uncaught(kind: type[BaseException], error: BaseException, trace: TracebackType | None) -> None:
    sys.__excepthook__(kind, error, trace)
    if verdict_of(error) == TIMEOUT:
        sys.exit(os.EX_TEMPFAIL)


harness.Broker.on_crash = report_crash
sys.excepthook = report_uncaught
