"""Runs `milena` for the suites that operate a cluster."""
import json
from typing import Any

import harness

DEADLINE_SECONDS = 120
# The disk of the machine that runs the suite may be nearly full.
HEALTH = ("cluster", "health", "--ignore", "disk-nearly-full")
WAIT = ("--wait", str(DEADLINE_SECONDS))


def milena(bootstrap: str, *arguments: object, status: int | None = 0) -> harness.Result:
    """Run a command, and check its exit status unless `status` is None."""
    return harness.milena(*arguments, "--bootstrap-server", bootstrap, status=status, seconds=2 * DEADLINE_SECONDS)


def milena_text(*arguments: object, status: int | None = 0, stdin: str = "") -> str:
    """Run a command that names its own server or needs none. Return its standard output and error together."""
    return harness.milena(*arguments, status=status, stdin=stdin, seconds=DEADLINE_SECONDS).text


def milena_json(bootstrap: str, *arguments: object, status: int | None = 0) -> Any:
    return json.loads(milena(bootstrap, *arguments, "--output", "json", status=status).stdout)
