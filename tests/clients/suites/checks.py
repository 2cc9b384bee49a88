"""Result reporting for Python suites: `with check("..."):` prints ok, or FAIL with the error; `finish()` ends the suite."""
import contextlib
import os
import socket
import sys
import traceback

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
        print(f"FAIL {name}: {text[:600]} ({places})", flush=True)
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
        raise RuntimeError(f"{command}: {answer}")


def finish():
    print("finished", flush=True)
