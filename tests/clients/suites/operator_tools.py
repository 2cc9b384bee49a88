"""Runs `milena` and reads a node's HTTP endpoints, for the suites that operate a cluster."""
import json
import os
import subprocess
import sys
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable
from typing import Any

from checks import true

sys.path.insert(0, os.environ["CLIENTS"])
import servers  # noqa: E402

# The distance of the default HTTP ports from the port of the first listener.
MONITORING, CONSOLE = 312, 463
DEADLINE_SECONDS = 120
# The disk of the machine that runs the suite may be nearly full.
HEALTH = ("cluster", "health", "--ignore", "disk-nearly-full")
WAIT = ("--wait", str(DEADLINE_SECONDS))


def milena(bootstrap: str, *arguments: object, status: int | None = 0) -> subprocess.CompletedProcess[str]:
    """Run a command, and check its exit status unless `status` is None."""
    words = [str(argument) for argument in arguments]
    done = subprocess.run([str(servers.Milena.install()), *words, "--bootstrap-server", bootstrap], stdin=subprocess.DEVNULL,
                          capture_output=True, text=True, timeout=2 * DEADLINE_SECONDS)
    true(status in (None, done.returncode), f"milena {' '.join(words)} exited with {done.returncode}: {done.stderr[-400:]} {done.stdout}")
    return done


def milena_json(bootstrap: str, *arguments: object, status: int | None = 0) -> Any:
    return json.loads(milena(bootstrap, *arguments, "--output", "json", status=status).stdout)


def http(broker: str, port_offset: int, path: str, form: dict[str, str] | None = None) -> tuple[int, str]:
    """Return the status and the body of a request to one of a broker's HTTP ports. The status is 0 if the port is closed."""
    host, port = broker.split(":")
    origin = f"http://{host}:{int(port) + port_offset}"
    body = urllib.parse.urlencode(form).encode() if form else None
    request = urllib.request.Request(origin + path, body, {"Origin": origin})
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except OSError as error:
        return 0, str(error)


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not condition():
        true(time.monotonic() < deadline, f"not within {DEADLINE_SECONDS} s: {what}")
        time.sleep(0.2)
