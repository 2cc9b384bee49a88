"""The console of a server under test, as a browser and a Kafka client see it."""
import contextlib
import functools
import http.client
import os
import shutil
import socket
import struct
import urllib.parse
from collections.abc import Iterator
from typing import Any

import harness
from checks import equal, true
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from playwright.sync_api import Browser, Locator, expect, sync_playwright

from wire import crc32c, varint

SECONDS = 30
expect.set_options(timeout=SECONDS * 1000)


wait_until = functools.partial(harness.wait_until, seconds=SECONDS)


@contextlib.contextmanager
def chromium() -> Iterator[Browser]:
    """Start a browser that reaches only loopback. Unlike 127.0.0.1, the name ops.test is not a secure context."""
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=shutil.which("chromium"), args=[
            "--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update", "--disable-sync",
            "--no-proxy-server",
            "--host-resolver-rules=MAP ops.test 127.0.0.1, MAP localhost 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"])


def await_console(node: harness.Broker) -> None:
    wait_until("the console is served", lambda: "the web console is served" in node.output())


class Site:
    """A browser session on one node's console. It collects script errors and policy violations in `faults`."""

    def __init__(self, browser: Browser, port: int, kafka: dict[str, Any], url: str = "") -> None:
        """`url` is that of a proxy. `request` and `post` bypass it."""
        self.url = url
        self.port = port
        self.kafka = kafka
        self.faults: list[str] = []
        self.page = browser.new_context(base_url=f"http://127.0.0.1:{port}", ignore_https_errors=True).new_page()
        self.page.on("pageerror", lambda error: self.faults.append(str(error)))
        self.page.on("dialog", lambda dialog: (self.faults.append("a dialog opened"), dialog.dismiss()))
        self.page.on("console", lambda line: "Content Security Policy" in line.text and self.faults.append(line.text))
        self.main = self.page.locator("main")
        self.rows = self.page.locator("tbody tr")
        self.admin = AdminClient(kafka)

    def open(self, path: str, **query: object) -> int:
        """Open a page and return its HTTP status."""
        return self.page.goto(f"{self.url}{path}?{urllib.parse.urlencode(query)}").status

    def open_until(self, text: str, path: str, **query: object) -> None:
        wait_until(f"{path} shows {text!r}", lambda: self.open(path, **query) == 200 and text in self.main.inner_text())

    def follow(self, name: str, within: Locator | None = None) -> None:
        with self.page.expect_navigation():
            (within or self.main).get_by_role("link", name=name, exact=True).first.click()

    def submit(self, button: str, **fields: object) -> None:
        for name, value in fields.items():
            control = self.page.locator(f"#{name}")
            if control.evaluate("control => control.tagName") == "SELECT":
                control.select_option(str(value))
            else:
                control.fill(str(value))
        with self.page.expect_navigation():
            self.page.get_by_role("button", name=button, exact=True).click()

    def shows(self, *texts: str) -> None:
        shown = self.main.inner_text()
        for text in texts:
            true(text in shown, f"{text!r} is missing from {shown[:400]!r}")
        equal(self.page.locator("#injected").count(), 0, "number of injected elements")

    def fits(self, name: str) -> None:
        """Check that the page fits a phone and a desktop. With $CONSOLE_SCREENSHOTS, save both in that directory."""
        for width in (375, 1280):
            self.page.set_viewport_size({"width": width, "height": 800})
            if directory := os.environ.get("CONSOLE_SCREENSHOTS"):
                self.page.screenshot(path=f"{directory}/{name}-{width}.png", full_page=True)
            equal(self.page.evaluate("document.documentElement.scrollWidth"), width, f"width of {name}")

    def keys(self) -> list[str]:
        return self.page.locator("td.key").all_inner_texts()

    def copy(self, button: Locator) -> str:
        """Click a button that copies, and return the text that a user could then paste."""
        button.click()
        expect(button).to_have_text("Copied")
        self.page.evaluate("document.onpaste = (event) => { window.pasted = event.clipboardData.getData('text/plain'); }; 0")
        self.page.keyboard.press("Control+V")
        return self.page.evaluate("window.pasted")

    def sign_in(self, user: str, password: str) -> None:
        self.open("/login")
        self.submit("Sign in", user=user, password=password)

    def request(self, method: str, target: str, body: str = "", **headers: str) -> tuple[int, str]:
        """Send a request with the session's cookie but without the browser. Return the status and the body."""
        cookies = "; ".join(f"{cookie['name']}={cookie['value']}" for cookie in self.page.context.cookies())
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=SECONDS)
        try:
            connection.request(method, target, body, {"Cookie": cookies, **headers})
            response = connection.getresponse()
            return response.status, response.read().decode(errors="replace")
        finally:
            connection.close()

    def post(self, path: str, **fields: object) -> int:
        return self.request("POST", path, urllib.parse.urlencode(fields), Origin=f"http://127.0.0.1:{self.port}")[0]

    def produce(self, topic: str, records: list[dict[str, Any]]) -> None:
        producer = Producer({**self.kafka, "enable.idempotence": True})
        for record in records:
            producer.produce(topic, **record)
        equal(producer.flush(SECONDS), 0, "number of unsent records")

    def committed(self, group: str, topic: str) -> int:
        consumer = Consumer({**self.kafka, "group.id": group})
        try:
            return consumer.committed([TopicPartition(topic, 0)], SECONDS)[0].offset
        finally:
            consumer.close()

    def topics(self) -> dict[str, Any]:
        return self.admin.list_topics(timeout=SECONDS).topics


def leave_hanging_transaction(port: int, topic: str) -> None:
    """Write a transactional batch that no coordinator knows. The broker's verification must be disabled."""
    def string(text: str) -> bytes:
        return struct.pack(">h", len(text)) + text.encode()

    record = b"\0\0\0" + varint(-1) + varint(1) + b"x\0"
    checked = struct.pack(">hiqqqhii", 0x10, 0, 1_000_000_000_000, 1_000_000_000_000, 777, 0, 0, 1) + varint(len(record)) + record
    batch = struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked
    request = (struct.pack(">hhi", 0, 7, 1) + string("console") + string("lost") + struct.pack(">hii", -1, 5000, 1)
               + string(topic) + struct.pack(">iii", 1, 0, len(batch)) + batch)
    with socket.create_connection(("127.0.0.1", port), SECONDS) as connection:
        connection.sendall(struct.pack(">i", len(request)) + request)
        connection.recv(4096)
