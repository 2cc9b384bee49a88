"""A broker with a schema registry and a console."""
import contextlib
import html
import http.client
import json
import pathlib
import re
import ssl
import urllib.parse
from typing import Any

import harness
from harness import wait_until


class Node(harness.Milena):
    def __init__(self, directory: pathlib.Path | str, overrides: Any = ()) -> None:
        self.registry_port = harness.free_port()
        self.console_port = harness.free_port()
        self.url = f"http://127.0.0.1:{self.registry_port}"
        super().__init__(directory, ["milena.registry.enable=true", f"milena.registry.listener=127.0.0.1:{self.registry_port}",
                                     f"milena.console.listener=127.0.0.1:{self.console_port}", "offsets.topic.num.partitions=1", *overrides])

    def await_registry(self) -> None:
        wait_until("the ready line names the registry", lambda: "schema registry at http" in self.output())

    def __enter__(self) -> "Node":
        self.start()
        self.await_registry()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def call(self, line: str, body: object = None, tls: ssl.SSLContext | None = None, **headers: str) -> Any:
        address = ("127.0.0.1", self.registry_port)
        connection = http.client.HTTPSConnection(*address, timeout=60, context=tls) if tls else http.client.HTTPConnection(*address, 60)
        with contextlib.closing(connection):
            connection.request(*line.split(), body and json.dumps(body), headers)
            return json.load(connection.getresponse())

    def milena(self, *arguments: object, **options: Any) -> Any:
        return harness.milena(*arguments, "-b", self.bootstrap, **options)

    def page(self, path: str, form: dict[str, str] | None = None, **query: object) -> str:
        """Return the text of a page of the console, or the target of its redirect."""
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.console_port, 60)) as connection:
            connection.request("POST" if form else "GET", f"{path}?{urllib.parse.urlencode(query)}", form and urllib.parse.urlencode(form),
                               {"Sec-Fetch-Site": "same-origin"})
            response = connection.getresponse()
            return response.getheader("Location") or html.unescape(re.sub("<[^>]*>", "", response.read().decode()))

    def register(self, subject: object, size: int, **options: Any) -> Any:
        return self.call(f"POST /subjects/{subject}/versions", {"schema": fixed(size)}, **options)


def fixed(size: int) -> str:
    return f'{{"type":"fixed","name":"F","size":{size}}}'
