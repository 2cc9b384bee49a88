"""The flows of the console's record browser. Each creates its own topic."""
import json
import time
from typing import Any

from checks import equal
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import NewTopic
from console_site import SECONDS, Site
from playwright.sync_api import expect


def create(site: Site, topic: str, records: list[dict[str, Any]], partitions: int = 1) -> None:
    site.admin.create_topics([NewTopic(topic, partitions)])[topic].result()
    site.produce(topic, records)
    site.open_until("Live tail", "/topic/records", topic=topic)


def filters(site: Site) -> None:
    values = [{"id": 2**53 + n, "customer": {"name": name}, "total": 10**n} for n, name in enumerate(["Müller", "Müller", "Muller"])]
    create(site, "invoices", [{"key": str(n), "value": json.dumps(value, ensure_ascii=n == 0), "headers": {"source": ["web", "app"][n % 2]}}
                              for n, value in enumerate(values)])
    for fields, expected in [({"q": "MÜLLER"}, "10"), ({"field": f"id = {2**53 + 1}"}, "1"), ({"field": "total>9"}, "21"),
                             ({"header": "source=web"}, "20"), ({"header": "source=web", "field": "customer.name=Müller"}, "0")]:
        site.submit("Show", **{"q": "", "field": "", "header": "", **fields})
        equal(site.keys(), list(expected), f"keys for {fields}")
    with site.page.expect_download() as download:
        site.page.get_by_role("link", name="Export").click()
    equal(json.loads(download.value.path().read_text())["key"], "0", "the exported key")
    site.submit("Show", field="total => 1")
    site.shows("is not a condition")


def uneven_partitions(site: Site) -> None:
    def records(partition: int, key: str, count: int, age_hours: int = 0) -> list[dict[str, Any]]:
        return [{"partition": partition, "key": key, "value": "", "timestamp": int(time.time() - 3600 * age_hours) * 1000}] * count

    create(site, "uneven", records(2, "first", 1, 3) + records(1, "old match", 60, 2) + records(0, "new match", 1) + records(0, "other", 70), 3)
    site.submit("Show", q="match")
    equal(site.keys()[0], "new match", "the newest match")
    site.open("/topic/records", topic="uneven", **{"from": "oldest"})
    site.produce("uneven", records(2, "late", 1, 1))
    site.follow("Newer records")
    equal(site.keys()[10:13], ["old match", "late", "new match"], "the keys around a record that arrived between two pages")


def expanded_rows(site: Site) -> None:
    value = '{"text": "a\u202eb <img id=injected>",  "id": 12345678901234567890123}'
    create(site, "letters", [{"key": f"k{n}", "value": value, "headers": {"trace": f"id-{n}."}} for n in range(51)])
    details = site.page.locator(".details")
    site.page.locator("td.value").first.click()
    expect(details).to_contain_text("id-50.")
    site.shows('"id": 12345678901234567890123')
    site.fits("expanded-row")
    equal(site.copy(details.locator(".copy").last), value, "the copied value")
    equal(json.loads(site.copy(details.locator(".copy").first))["headers"], [["trace", "id-50."]], "the copied headers")
    details.get_by_role("link", name="Hex").first.click()
    expect(details).to_contain_text("6b 35 30")
    details.get_by_role("link", name="Next").click()
    expect(details).to_contain_text("id-49.")
    site.page.keyboard.press("Escape")
    site.page.get_by_role("button", name="Details").last.press("Enter")
    for key, reached in [("k", 2), ("j", 1), ("j", 0), ("k", 1)]:
        site.page.keyboard.press(key)
        expect(details).to_contain_text(f"id-{reached}.")


def send_again(site: Site) -> None:
    records = [(None, None, None), (b"", b"", [("a", None), ("a", b"")]), (b"\xff", b"\0\xfe", [("b=c", b" \xff")]),
               (b"a\nb", b"\r\none\r\n", [("d", b"x\ny")]), (b" k ", b"one\rtwo\n", [("e", b" x")]),
               ("ký".encode(), '\n\ufeff</textarea>&amp;\x1b\x85 '.encode(), [("f", b"x=y"), ("f", b"")]), (b"k", b'{"a": 1.50}', None)]
    create(site, "replayed", [])
    create(site, "failed", [{"key": key, "value": value, "headers": headers} for key, value, headers in records])
    for offset in range(len(records)):
        site.open("/topic/record", topic="failed", partition=0, offset=offset)
        site.follow("Send again")
        site.submit("Produce", destination="replayed")
        site.shows("Record produced")
    site.follow("Send again")
    site.fits("send-again")
    site.submit("Produce", key="", value="{")
    site.shows("not valid JSON")
    site.submit("Produce", value="{}")
    consumer = Consumer({**site.kafka, "group.id": "unused", "enable.auto.commit": False})
    try:
        consumer.assign([TopicPartition("replayed", 0, 0)])
        copies = [(it.key(), it.value(), it.headers()) for it in consumer.consume(len(records) + 1, SECONDS)]
    finally:
        consumer.close()
    equal(copies, [*records, (None, b"{}", None)], "the copies")


def transaction_status(site: Site) -> None:
    def begin(producer: Producer, key: str) -> Producer:
        producer.begin_transaction()
        producer.produce("payments", key=key, value="x")
        equal(producer.flush(SECONDS), 0, "number of unsent records")
        return producer

    create(site, "payments", [])
    first, second = (Producer({**site.kafka, "transactional.id": name}) for name in ("first", "second"))
    for producer in (first, second):
        producer.init_transactions(SECONDS)
    begin(first, "aborted").abort_transaction(SECONDS)
    begin(first, "committed").commit_transaction(SECONDS)
    begin(first, "open")
    begin(second, "aborted later").abort_transaction(SECONDS)
    begin(second, "also open")
    site.open("/topic/record", topic="payments", partition=0, offset=0)
    site.shows("Aborted")
    site.fits("aborted-record")
    for link, text in [("Previous", "the first record"), ("Next", "Offset 2"), ("Next", "Uncommitted"), ("Previous", "Offset 2")]:
        site.follow(link)
        site.shows(text)
    site.open("/topic/records", topic="payments", committed="on")
    equal(site.keys(), ["committed"], "the committed keys")
    site.open("/topic/records", topic="payments")
    values = site.page.locator("td.value")
    expect(values).to_have_text(["Uncommitted x", "Held back x", "Uncommitted x", "x", "Aborted x"])
    site.fits("transaction-status")
    site.page.get_by_role("button", name="Live tail").click()
    site.produce("payments", [{"value": "plain"}])
    expect(values.first).to_have_text("Held back plain")
    first.commit_transaction(SECONDS)
    second.abort_transaction(SECONDS)
    expect(values).to_have_text(["plain", "Aborted x", "Aborted x", "x", "x", "Aborted x"])


FLOWS = [filters, uneven_partitions, expanded_rows, send_again, transaction_status]
