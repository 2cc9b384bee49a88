"""What each envelope stores, and that an invalid request stores nothing."""

import gzip
import json
import pathlib
import time
from concurrent.futures import ThreadPoolExecutor

from api import Node, b64, media_type, stored

import harness
from checks import check, equal, has, true

ORDER = {"type": "record", "name": "Order", "fields": [{"name": "item", "type": "string"}]}


def contents(node: Node, topic: str) -> list[tuple[bytes | None, bytes | None]]:
    return [(record.key(), record.value()) for record in stored(node.bootstrap, topic)]


def register(node: Node, file: str, text: str) -> None:
    pathlib.Path(file).write_text(text)
    node.milena("schemas register", file)


def envelopes(node: Node, v3: str) -> None:
    with check("version 2 stores JSON, binary and text records, with headers, timestamps and tombstones"):
        body = (
            '\ufeff{"records": [{"key": "caf\\u00e9", "value": {"z": 12345678901234567890.10, "a": ["x y"]}}, {"key": 1, "value": null}]}'
        )
        reply = node.call("POST /topics/two", body.encode(), Content_Type=media_type("json") + "; charset=utf-8").ok()
        equal(reply["offsets"][1], {"partition": 0, "offset": 1, "error_code": None, "error": None})
        node.produce("two/partitions/0", {"key": b64(b"\0\xff"), "value": ""}, form="binary").ok()
        node.produce(
            "two", {"value": "a\n", "timestamp": 5, "headers": [{"key": "h", "value": b64(b"\1")}, {"key": "h"}]}, form="text"
        ).ok()
        equal(
            contents(node, "two"),
            [('"café"'.encode(), b'{"z":12345678901234567890.10,"a":["x y"]}'), (b"1", None), (b"\0\xff", b""), (None, b"a\n")],
        )
        last = stored(node.bootstrap, "two")[-1]
        equal((last.timestamp()[1], last.headers()), (5, [("h", b"\1"), ("h", None)]))
        equal(node.produce("two?async=true", {"value": 1}).status, 204)

    with check("version 3 stores one record or several, also under Confluent Cloud's prefix"):
        record = {
            "key": {"type": "STRING", "data": "k"},
            "value": {"type": "JSON", "data": {"a": 1}},
            "partition_id": 0,
            "timestamp": "2026-01-31T12:00:00.5+01:00",
            "headers": [{"name": "h", "value": b64(b"v")}],
        }
        reply = node.call(f"POST /kafka{v3}/three/records", record).ok()
        equal(
            reply,
            {
                "error_code": 200,
                "cluster_id": v3.split("/")[3],
                "topic_name": "three",
                "partition_id": 0,
                "offset": 0,
                "timestamp": "2026-01-31T11:00:00.500Z",
                "key": {"type": "STRING", "size": 1},
                "value": {"type": "JSON", "size": 7},
            },
        )
        chunks = iter([b'{"value": {"type": "BINARY", "data": "AP8="}}\r\n{"key": {"type": "JSON", ', b'"data": 1}}'])
        equal([json.loads(line)["offset"] for line in node.call(f"POST {v3}/three/records", chunks).body.splitlines()], [1, 2])
        equal(contents(node, "three"), [(b"k", b'{"a":1}'), (None, b"\0\xff"), (b"1", None)])
        node.call("POST /v3/clusters/other/topics/three/records", record).fails(40400, v3.split("/")[3])

    with check("a plain POST stores its body, with the key and the headers that its URL names"):
        line = "POST /topics/hooks/raw?key_header=X-Id&header=X-Event&header=X-Absent&token=1"
        equal(node.call(line, b"\xff a=b", X_Id="7", X_Event="push", X_Other="no", Content_Type="x/y").ok()["offset"], 0)
        node.call("POST /topics/hooks/raw?key=a%20b+%FF", b"").ok()
        node.call("POST /topics/hooks/raw", gzip.compress(b"z" * 100_000), Content_Encoding="gzip").ok()
        equal(contents(node, "hooks"), [(b"7", b"\xff a=b"), (b"a b \xff", b""), (None, b"z" * 100_000)])
        equal(sorted(stored(node.bootstrap, "hooks")[0].headers()), [("content-type", b"x/y"), ("x-event", b"push")])
        node.call("POST /topics/hooks/raw?header=Authorization", b"").fails(40001, "credentials")
        node.call("POST /topics/hooks/raw", gzip.compress(bytes(20 << 20)), Content_Encoding="gzip").fails(41301)
        node.call("POST /topics/hooks/raw", gzip.compress(bytes(20 << 20))[:-4] + b"\1\0\0\0", Content_Encoding="gzip").fails(40001)

    with check("keys reach the same partitions as with Java's producer, also after partitions are added"):
        keys = [f"key-{number}-ü" for number in range(300)]
        node.milena("topics create keyed -p 2")
        node.produce("keyed", {"key": "first"}, form="text").ok()
        node.milena("topics --alter --topic keyed --partitions 7")
        node.produce("keyed", *({"key": key, "value": "http"} for key in keys), form="text").ok()
        options = ["--bootstrap-server", node.bootstrap, "--topic", "keyed", "--reader-property", "parse.key=true"]
        java = harness.kafka.java("org.apache.kafka.tools.ConsoleProducer", *options, options=["-Dfile.encoding=UTF-8"])
        harness.run(*java, stdin="".join(f"{key}\tjava\n" for key in keys))
        records = stored(node.bootstrap, "keyed")
        by_http, by_java = ({record.key(): record.partition() for record in records if record.value() == by} for by in (b"http", b"java"))
        equal((by_http, len(set(by_http.values()))), (by_java, 7))

    with check("a recreated topic gets the next records, and records without a key spread over its partitions"):
        node.milena("topics delete keyed --yes")
        node.milena("topics create keyed -p 3")
        equal({node.call("POST /topics/keyed/raw", bytes(10_000)).ok()["partition"] for _ in range(8)}, {0, 1, 2})


def rejections(node: Node) -> None:
    node.milena("topics create strict -p 4 --config cleanup.policy=compact --config max.message.bytes=1000")
    valid = [{"key": number, "value": "x" * 100} for number in range(40)]
    with check("invalid input names the record and the field, and stores nothing"):
        for record, code, message in [
            ({"value": 1}, 42209, "records[40].key: the topic is compacted"),
            ({"key": 1, "vaule": 1}, 42206, "records[40].vaule: this field is unknown"),
            ({"key": 1, "partition": 4}, 40402, "records[40].partition: the topic strict has no partition 4"),
            ({"key": 1, "partition": "0"}, 42206, "records[40].partition: expected an integer"),
            ({"key": 1, "timestamp": int(time.time() + 86400) * 1000}, 42209, "records[40].timestamp"),
            ({"key": 1, "value": "x" * 1000}, 41301, "records[40]: it needs"),
            ({"key": 1, "headers": [{"key": "h", "value": "*"}]}, 42206, "records[40].headers[0].value: expected Base64"),
        ]:
            node.produce("strict", *valid, record).fails(code, message)
        node.produce("strict", *valid, value_schema_id=1).fails(42206, "avro")
        node.call("POST /topics/strict", {"records": valid}, Content_Type="application/json").fails(41501, "/raw")
        twice = b'{"records": [{"key": 1}], "records": [{"key": 2}]}'
        node.call("POST /topics/strict", twice, Content_Type="application/vnd.kafka.json.v1+json").fails(42206, "twice")
        node.produce("unborn").fails(42206, "at least one")
        equal((contents(node, "strict"), "unborn" in node.call("GET /topics").ok()), ([], False))

    with check("concurrent requests stay below a small max.message.bytes, and an invalid one fails no other"):
        with ThreadPoolExecutor(16) as pool:
            statuses = list(pool.map(lambda number: node.produce("strict", *valid, *[{"value": 1}] * (number % 2)).status, range(64)))
        equal((statuses, len(contents(node, "strict"))), ([200, 422] * 32, 32 * 40))

    with check("a web page, an internal topic and the stateful routes are refused with their reasons"):
        node.call("POST /topics/hooks/raw", b"x", Origin="http://page.test").fails(40301, "web pages")
        node.call("GET /topics", Host="rebound.test").fails(40301, "milena.console.hosts")
        node.call("POST /topics/__consumer_offsets/raw?key=k", b"x").fails(42209)
        node.call("POST /consumers/billing", {}).fails(50101, "records?group=", "/groups/GROUP/offsets")
        equal(node.call("DELETE /topics/hooks").headers["Allow"], "GET, HEAD, POST")


def schemas(node: Node, v3: str) -> None:
    register(node, "orders-value.avsc", json.dumps(ORDER))
    register(node, "notes-value.proto", 'syntax = "proto3"; message Note { string text = 1; }')
    with check("registered schemas encode records by id, by text, by version and by default"):
        equal(node.produce("orders", {"value": {"item": "a"}}, {}, form="avro", value_schema_id=1).ok()["value_schema_id"], 1)
        node.produce("orders", {"value": {"item": "b"}}, form="avro", value_schema=json.dumps(ORDER, indent=2)).ok()
        reply = node.call(f"POST {v3}/orders/records", {"key": {"type": "STRING", "data": "k"}, "value": {"data": {"item": "c"}}}).ok()
        equal(reply["value"], {"type": "AVRO", "subject": "orders-value", "schema_id": 1, "schema_version": 1, "size": 7})
        equal([value for _, value in contents(node, "orders")], [b"\0\0\0\0\1\2a", None, b"\0\0\0\0\1\2b", b"\0\0\0\0\1\2c"])
        node.call(f"POST {v3}/notes/records", {"value": {"schema_version": 1, "data": {"text": "t"}}}).ok()
        equal(contents(node, "notes"), [(None, b"\0\0\0\0\2\0\n\1t")])
        fetched = node.call("GET /topics/orders/partitions/0/records?offset=3", Accept=media_type("avro")).ok()
        equal((fetched[0]["key"], fetched[0]["value"]), ("k", {"item": "c"}))

    with check("a new version is used at once for a record that needs it"):
        node.call(f"POST {v3}/orders/records", {"value": {"data": {"item": "d"}}}).ok()
        register(node, "orders-value.avsc", json.dumps({**ORDER, "fields": [*ORDER["fields"], {"name": "n", "type": "int", "default": 0}]}))
        equal(node.call(f"POST {v3}/orders/records", {"value": {"data": {"item": "e", "n": 1}}}).ok()["value"]["schema_version"], 2)

    with check("producing registers no schema, and a topic's validation rejects the whole request"):
        before = len(contents(node, "orders"))
        good = {"value": {"item": "a"}}
        node.produce("orders", good, {"value": {"item": 1}}, form="avro", value_schema_id=1).fails(42203, "records[1].value", "item")
        node.produce("orders", good, form="avro").fails(42202, "value_schema_id")
        node.produce("orders", good, form="avro", value_schema_id=99).fails(42205, "99")
        node.produce("orders", good, form="protobuf", value_schema_id=1).fails(42205, "is Avro")
        node.produce("orders", {"value": "a"}, form="avro", value_schema='"string"').fails(42205, "register it first")
        node.milena("configs --alter --topic orders --add-config confluent.value.schema.validation=true")
        node.milena("topics --alter --topic orders --partitions 2")
        records = [{"value": b64(b"\0\0\0\0\1\2a"), "partition": 0}, {"value": b64(b"\0\0\0\0\2\0"), "partition": 1}]
        node.produce("orders", *records, form="binary").fails(42209, "records[1]: the schema 2")
        equal(len(contents(node, "orders")), before)


def run() -> None:
    node = Node("formats", ["milena.registry.enable=true"])
    node.start()
    v3 = f"/v3/clusters/{node.call('GET /v3/clusters').ok()['data'][0]['cluster_id']}/topics"
    envelopes(node, v3)
    rejections(node)
    schemas(node, v3)
    with check("topics are described, and the metrics count the responses"):
        topic = node.call("GET /topics/strict").ok()
        equal(topic["configs"]["max.message.bytes"], "1000")
        equal(topic["partitions"][3], {"partition": 3, "leader": 1, "replicas": [{"broker": 1, "leader": True, "in_sync": True}]})
        node.call("GET /topics/absent/partitions").fails(40401)
        true(node.metric('milena_http_api_requests_total{operation="produce",status="422"}') >= 32, "the metric counts the rejections")
        has(node.output(), f"HTTP API at {node.url}")
    node.stop()
