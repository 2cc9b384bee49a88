"""Starts `milena --ephemeral` and calls its control routes."""

from __future__ import annotations

import http.client
import importlib.metadata
import json
import os
import shutil
import subprocess
import tempfile
import threading
import urllib.parse
import warnings
from collections.abc import Mapping
from typing import Any

TIMEOUT_SECONDS = 60


class MilenaError(RuntimeError):
    """The broker did not start, or rejected a command."""


def find_binary() -> str:
    """Return the path of the binary: $MILENA_BIN, else the one installed with this package, else the one on PATH."""
    if named := os.environ.get("MILENA_BIN"):
        return named
    try:
        files = importlib.metadata.files("milena") or []
    except importlib.metadata.PackageNotFoundError:
        files = []
    for file in files:
        if file.name == "milena":
            return os.path.normpath(str(file.locate()))
    if found := shutil.which("milena"):
        return found
    raise MilenaError("the milena binary was not found; install the wheel, or set MILENA_BIN")


def _text(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


class Cluster:
    """One or more in-memory brokers in a child process, with node ids from 1.

    The brokers are ready when the constructor returns. They stop on `close()`, at the end of a `with` block, or when
    this process exits. `config` takes the keys of `server.properties`, and an unknown one causes a warning.
    With `console`, the web console is served at `console_url`. With the key `milena.registry.enable`, the schema
    registry is served at `registry_url`, and with `milena.http.api.enable` the HTTP API at `http_api_url`.
    """

    def __init__(self, nodes: int = 1, config: Mapping[str, object] | None = None, console: bool = False) -> None:
        command = [find_binary(), "--ephemeral", "--nodes", str(nodes), *(["--console"] if console else [])]
        command += [f"--override={key}={_text(value)}" for key, value in (config or {}).items()]
        # A file, because a pipe that nobody reads would block the broker once it is full.
        self._log = tempfile.TemporaryFile()  # noqa: SIM115
        self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=self._log)
        ready = self._read_ready_line()
        self.bootstrap_servers: str = ready["bootstrap_servers"]
        self.control_url: str = ready["control_url"]
        self.console_url: str | None = ready.get("console_url")
        self.registry_url: str | None = ready.get("registry_url")
        self.http_api_url: str | None = ready.get("http_api_url")
        try:
            for line in self.log().splitlines():
                if line.startswith("warning: "):
                    warnings.warn(f"milena: {line[len('warning: '):]}", stacklevel=2)
        except Warning:
            # The caller has turned warnings into errors.
            self.close()
            raise

    def _read_ready_line(self) -> Any:
        assert self._process.stdout is not None
        deadline = threading.Timer(TIMEOUT_SECONDS, self._process.kill)
        deadline.start()
        try:
            with self._process.stdout as output:
                line = output.readline()
        finally:
            deadline.cancel()
        if line:
            return json.loads(line)
        status = self._process.wait()
        message = f"milena did not start (exit status {status}): {self.log().strip()}"
        self.close()
        raise MilenaError(message)

    def __enter__(self) -> Cluster:  # noqa: PYI034
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Stop the brokers and discard their data. Close the clients first: some wait for a broker that has gone."""
        self._process.kill()
        self._process.wait()
        self._log.close()

    def log(self) -> str:
        """Return what the brokers have logged: errors only, unless RUST_LOG is set."""
        descriptor = self._log.fileno()
        return os.pread(descriptor, os.fstat(descriptor).st_size, 0).decode(errors="replace")

    def create_topic(self, name: str, partitions: int = 1, config: Mapping[str, object] | None = None) -> None:
        """Create a topic, with up to three replicas. `config` takes topic keys, such as "cleanup.policy"."""
        self._call("POST", "/topics", name=name, partitions=partitions, **(config or {}))

    def leader(self, topic: str, partition: int = 0) -> int | None:
        """Return the node that leads a partition, if any."""
        leader: int | None = self._call("GET", "/leader", topic=topic, partition=partition)["leader"]
        return leader

    def kill(self, node: int = 1) -> None:
        """End a node as `kill -9` would. It keeps its data and its port."""
        self._call("POST", f"/nodes/{node}/kill")

    def stop(self, node: int = 1) -> None:
        """Shut a node down cleanly."""
        self._call("POST", f"/nodes/{node}/stop")

    def start(self, node: int = 1) -> None:
        """Start a killed or stopped node, and wait until it is ready."""
        self._call("POST", f"/nodes/{node}/start")

    def isolate(self, node: int = 1) -> None:
        """Cut a node off from clients and other nodes. Requests to it hang."""
        self._call("POST", f"/nodes/{node}/isolate")

    def reconnect(self, node: int = 1) -> None:
        """End the isolation of a node."""
        self._call("POST", f"/nodes/{node}/reconnect")

    def delay_responses(self, seconds: float, *, node: int | None = None) -> None:
        """Delay every response of one node, or of all. Zero ends the delay."""
        self._call("POST", "/delay", ms=round(seconds * 1000), node=node)

    def fail_next(
        self,
        request: str,
        error: str | int,
        *,
        count: int = 1,
        node: int | None = None,
        topic: str | None = None,
        applied: bool = False,
    ) -> None:
        """Fail the next `count` requests of a kind, such as "Produce", with an error, such as "NOT_ENOUGH_REPLICAS".

        "NETWORK_EXCEPTION" closes the connection instead. With `applied`, the request takes effect before it fails.
        With `topic`, only that topic fails, and only the requests that name it count.
        """
        self._call("POST", "/fail", request=request, error=error, count=count, node=node, topic=topic, applied=applied)

    def pending_failures(self) -> int:
        """Return the number of requests that are still to fail."""
        return int(self._call("GET", "/")["pending_failures"])

    def reset(self) -> None:
        """End all faults and start all nodes. The data is kept."""
        self._call("POST", "/reset")

    def _call(self, method: str, path: str, **parameters: object) -> Any:
        query = urllib.parse.urlencode({name: _text(value) for name, value in parameters.items() if value is not None})
        # Unlike urllib, http.client ignores proxy settings.
        connection = http.client.HTTPConnection(urllib.parse.urlsplit(self.control_url).netloc, timeout=TIMEOUT_SECONDS)
        try:
            connection.request(method, f"{path}?{query}")
            response = connection.getresponse()
            body = json.load(response)
        finally:
            connection.close()
        if response.status != http.HTTPStatus.OK:
            raise MilenaError(body["error"])
        return body
