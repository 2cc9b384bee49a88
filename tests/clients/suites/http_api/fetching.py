"""Fetching without consumer state, and the offsets of groups."""

import contextlib
import socket
import time
from concurrent.futures import ThreadPoolExecutor

from api import Node, Reply, b64, media_type
from confluent_kafka import Consumer, Producer, TopicPartition

from checks import check, equal, true
from harness import wait_until


def run() -> None:
    node = Node("fetching", ["auto.create.topics.enable=false", "milena.http.api.memory.bytes=33554432"])
    node.start()
    client = {"bootstrap.servers": node.bootstrap, "log_level": 0}

    def fetch(topic: str, query: str = "", **headers: str) -> Reply:
        return node.call(f"GET /topics/{topic}/partitions/0/records?{query}", **headers)

    def page(topic: str, query: str, **headers: str) -> tuple[list[object], int]:
        reply = fetch(topic, query, **headers)
        return [record["value"] for record in reply.ok()], int(reply.headers["Milena-Next-Offset"])

    for topic in ("mixed", "ledger", "packed", "quiet"):
        node.milena("topics create", topic)

    with check("each format shows what it can, and never passes a record that it cannot show"):
        headers = [{"key": "h", "value": b64(b"v")}]
        node.produce("mixed", *({"value": b64(value), "headers": headers} for value in (b'{"a": 1}', b"text", b"\xff")), form="binary").ok()
        equal(page("mixed", ""), (['{"a": 1}', "text", {"base64": "/w=="}], 3))
        equal(page("mixed", "offset=0&timeout=1000&max_bytes=100000", Accept=media_type("json")), ([{"a": 1}], 1))
        fetch("mixed", "offset=1", Accept=media_type("json")).fails(40601, "the record at offset 1")
        equal(page("mixed", "offset=1", Accept=media_type("text")), (["text"], 2))
        equal(fetch("mixed", "offset=2", Accept=media_type("binary")).ok()[0]["headers"], headers)
        equal(page("mixed", "max_bytes=1"), (['{"a": 1}'], 1))

    with check("a wrong offset, topic or parameter is an error"):
        node.milena("delete-records --topic mixed --partition 0 --offset 1")
        for offset in (0, 4):
            reply = fetch("mixed", f"offset={offset}&timeout=30000")
            reply.fails(41601)
            equal((reply.json["beginning_offset"], reply.json["end_offset"]), (1, 3))
        equal(node.call("GET /topics/mixed/partitions/0/offsets").ok(), {"beginning_offset": 1, "end_offset": 3})
        node.call("POST /groups/late/offsets", {"offsets": [{"topic": "mixed", "partition": 0, "offset": 0}]}).ok()
        fetch("mixed", "group=late").fails(41601, "committed offset")
        fetch("absent").fails(40401)
        node.call("POST /topics/absent/raw", b"").fails(40401)
        fetch("mixed", "ofset=2").fails(40001, "ofset")

    with check("aborted and open transactions are hidden, and the next offset passes their markers"):
        producer = Producer({**client, "transactional.id": "ledger"})
        producer.init_transactions(60)
        for value, end in [
            ("lost", producer.abort_transaction),
            ("kept", producer.commit_transaction),
            ("lost", producer.abort_transaction),
            ("open", None),
        ]:
            producer.begin_transaction()
            producer.produce("ledger", value)
            producer.flush(60)
            if end:
                end(60)
        equal(page("ledger", "max_bytes=1"), (["kept"], 3))
        equal(page("ledger", "offset=3&timeout=200"), ([], 6))
        with ThreadPoolExecutor() as pool:
            waiting = pool.submit(page, "ledger", "offset=6&timeout=30000")
            producer.commit_transaction(60)
            equal(waiting.result(20)[0], ["open"])

    with check("a loop of fetches and commits reads each record of compressed batches once, and Kafka's consumers see its offsets"):
        producer = Producer({**client, "compression.type": "zstd", "linger.ms": 100})
        values = [f"{number:01000}" for number in range(3000)]
        for value in values:
            producer.produce("packed", value)
        producer.flush(60)
        read: list[object] = []
        while (found := page("packed", "group=a%2Fb&max_bytes=100000"))[0]:
            true(len(found[0]) < 100, "max_bytes limits the decompressed records")
            read += found[0]
            node.call("POST /groups/a%2Fb/offsets", {"offsets": [{"topic": "packed", "partition": 0, "offset": found[1]}]}).ok()
        equal(read, values)
        equal(
            node.call("GET /groups/a%2Fb/offsets").ok(), {"offsets": [{"topic": "packed", "partition": 0, "offset": 3000, "metadata": ""}]}
        )
        consumer = Consumer({**client, "group.id": "a/b"})
        equal(consumer.committed([TopicPartition("packed", 0)], 60)[0].offset, 3000)

    with check("a commit is refused for a group with members, and as a whole for an unknown partition"):
        offsets = [{"topic": "packed", "partition": index, "offset": 1} for index in (0, 1)]
        node.call("POST /groups/other/offsets", {"offsets": offsets}).fails(40402, "offsets[1]")
        node.call("POST /groups/other/offsets", {"offsets": [offsets[0], {**offsets[0], "metadata": "x" * 5000}]}).fails(
            41301, "offsets[1]"
        )
        equal(node.call("GET /groups/other/offsets").ok(), {"offsets": []})
        consumer.subscribe(["packed"])
        wait_until("the consumer has joined", lambda: consumer.poll(0.1) or consumer.assignment())
        node.call("POST /groups/a%2Fb/offsets", {"offsets": offsets[:1]}).fails(40903, "members")
        consumer.close()

    with check("large records reach concurrent readers, and readers that have stalled lose their memory"), ThreadPoolExecutor(8) as pool:
        node.milena("topics create large --config max.message.bytes=1000000")
        producer = Producer({**client, "compression.type": "zstd", "message.max.bytes": 20_000_000})
        producer.produce("large", bytes(1_400_000))
        equal(producer.flush(60), 0)
        equal(set(pool.map(lambda _: fetch("large").status, range(40))), {200})
        with contextlib.ExitStack() as stalled:
            for _ in range(4):
                caller = stalled.enter_context(socket.socket())
                caller.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
                caller.connect(("127.0.0.1", node.api_port))
                caller.sendall(b"GET /topics/large/partitions/0/records HTTP/1.1\r\n\r\n" * 20)
            time.sleep(1)
            wait_until("another reader is served", lambda: fetch("large").status == 200, seconds=30)

    with check("a batch above the memory for reads, and a deleted topic, end a fetch with their reasons"), ThreadPoolExecutor() as pool:
        node.milena("configs --alter --topic large --add-config max.message.bytes=10000000")
        producer = Producer({**client, "message.max.bytes": 20_000_000})
        producer.produce("large", bytes(7_000_000))
        equal(producer.flush(60), 0)
        fetch("large", "offset=1").fails(40601, "offset 1", "milena.http.api.memory.bytes")
        waiting_fetch = pool.submit(fetch, "large", "offset=2&timeout=30000")
        time.sleep(0.5)
        node.milena("topics --delete --topic large")
        waiting_fetch.result().fails(40401, "does not exist")

    with check("waiting fetches delay no write, get the next record, and cost few requests"), ThreadPoolExecutor(40) as pool:
        fetches = 'milena_request_seconds_count{api="Fetch"}'
        connections = node.metric("milena_connections ")
        before = node.metric(fetches)
        waiting = [pool.submit(page, "quiet", "offset=0&timeout=30000") for _ in range(40)]
        wait_until("all wait", lambda: node.metric("milena_connections ") >= connections + 35)
        node.call("POST /topics/quiet/raw", b"wake").ok()
        equal([future.result(20) for future in waiting], [(["wake"], 1)] * 40)
        true(80 <= node.metric(fetches) - before <= 200, f"{node.metric(fetches) - before} fetches")

    with check("a disconnect ends a wait, and so does a shutdown"), ThreadPoolExecutor() as pool:
        connections = node.metric("milena_connections ")
        callers = [socket.create_connection(("127.0.0.1", node.api_port)) for _ in range(60)]
        for caller in callers:
            caller.sendall(b"GET /topics/quiet/partitions/0/records?offset=1&timeout=30000 HTTP/1.1\r\n\r\n")
        wait_until("all wait", lambda: node.metric("milena_connections ") >= connections + 40)
        last = pool.submit(fetch, "quiet", "offset=1&timeout=30000")
        for caller in callers:
            caller.close()
        wait_until("their connections are closed", lambda: node.metric("milena_connections ") < connections, seconds=20)
        node.stop()
        last.result().fails(50301, "stopping")
