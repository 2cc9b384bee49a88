"""A thousand callers with large, slow or endless requests, beside the Kafka clients of a node with 128 MiB."""

import asyncio
import collections
import contextlib
import gzip
import json
import resource
import threading
import time
from collections.abc import Awaitable, Callable

from api import Node, media_type, stored
from confluent_kafka import Producer

import harness
from checks import check, equal, true
from harness import wait_until

MEMORY = 128 << 20
CALLERS = 1000
SECONDS = 10
Caller = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]
statuses: collections.Counter[bytes] = collections.Counter()


def post(path: str, body: bytes, *headers: str) -> bytes:
    return "\r\n".join([f"POST {path} HTTP/1.1", f"Content-Length: {len(body)}", *headers, "", ""]).encode() + body


def sending(request: bytes, reads: bool = True) -> Caller:
    async def call(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        view = memoryview(request)
        for start in range(0, len(view), 1 << 16):
            writer.write(view[start : start + (1 << 16)])
            await writer.drain()
        statuses[(await reader.readline())[9:12]] += 1
        while not reads:
            await asyncio.sleep(1)

    return call


def endless(chunk: bytes, pause: float) -> Caller:
    async def call(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"POST /topics/heap/raw HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n")
        while True:
            writer.write(b"%x\r\n%s\r\n" % (len(chunk), chunk))
            await writer.drain()
            await asyncio.sleep(pause)

    return call


async def swarm(node: Node, kinds: list[Caller], addresses: int) -> None:
    async def repeat(number: int) -> None:
        while True:
            with contextlib.suppress(OSError):
                source = (f"127.0.{1 + number % addresses // 250}.{1 + number % addresses % 250}", 0)
                reader, writer = await asyncio.open_connection("127.0.0.1", node.api_port, local_addr=source)
                try:
                    await kinds[number % len(kinds)](reader, writer)
                finally:
                    writer.transport.abort()
            await asyncio.sleep(0.2)

    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(asyncio.gather(*map(repeat, range(CALLERS))), SECONDS)


def run() -> None:
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    # With the audit log, each address needs its own clients.
    node = Node("crowd", [f"milena.memory.bytes={MEMORY}", "milena.audit.events=read,write", "milena.audit.file=audit.log"])
    node.start()
    node.milena("topics create heap --config retention.bytes=50000000 --config segment.bytes=10000000")
    node.milena("topics create wide -p 500")
    node.milena("topics create quiet")
    for topic in ["large"] * 8:
        node.call(f"POST /topics/{topic}/raw", b"\1" * 1_000_000).ok()
    as_json = f"Content-Type: {media_type('json')}"
    many = json.dumps({"records": [{"key": number} for number in range(8000)]}).encode()
    fetch = "GET /topics/{}/partitions/0/records?offset=0&timeout=30000&max_bytes=99999999 HTTP/1.1\r\n\r\n"
    waiting = sending(fetch.format("quiet").encode())
    loads = {
        "large writes": [
            sending(post("/topics/heap/raw", bytes(1_000_000))),
            sending(post("/topics/wide", many, as_json), reads=False),
            sending(post("/topics/heap/raw", gzip.compress(bytes(1_000_000)), "Content-Encoding: gzip")),
        ],
        "endless uploads": [endless(b"x", 0.3), endless(bytes(20_000), 0.3), endless(bytes(1 << 16), 0.01)],
        "waiting and unread fetches": [sending(fetch.format("large").encode(), reads=False), waiting],
        "their own addresses": [sending(post("/topics/heap/raw", b"x")), waiting],
    }
    producer = Producer({"bootstrap.servers": node.bootstrap, "linger.ms": 0})
    acknowledged = []
    for name, kinds in loads.items():
        with check(f"a thousand callers with {name} leave the node serving its Kafka clients"):
            thread = threading.Thread(target=asyncio.run, args=[swarm(node, kinds, CALLERS if "addresses" in name else 10)])
            served = statuses[b"200"]
            thread.start()
            peak = 0
            while thread.is_alive():
                producer.produce("beside", b"v", on_delivery=lambda error, _: acknowledged.append(error))
                equal(producer.flush(20), 0, "the number of unacknowledged records")
                peak = max(peak, node.anonymous_kib() << 10)
                time.sleep(0.05)
            print(f"{name}: {peak >> 20} MiB, {dict(statuses)}")
            true(peak < MEMORY * 3 // 4, f"the node has used {peak >> 20} MiB")
            true(statuses[b"200"] > served or name == "endless uploads", "some requests are served")

    with check("overload gets the status 429 and a notice, and the API recovers"):
        true({b"200", b"429"} <= set(statuses) <= {b"200", b"429", b""}, str(statuses))
        equal((set(acknowledged), len(stored(node.bootstrap, "beside"))), ({None}, len(acknowledged)))
        true(
            "milena.http.api.memory.bytes" in harness.milena("cluster", "health", "-b", node.bootstrap, status=None).text, "health names it"
        )
        wait_until("only the clients hold memory", lambda: 0 < node.metric('milena_memory_pool_used_bytes{pool="http"}') < 4 << 20)
        wait_until("a write is served", lambda: node.call("POST /topics/quiet/raw", b"x").status == 200)
        equal(len(node.call("GET /topics/large/partitions/0/records").ok()), 1)
    node.stop()
