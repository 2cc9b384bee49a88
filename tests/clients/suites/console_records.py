"""The flows of the console's record browser. Each creates its own topic."""
import csv
import json
import struct
import time
from typing import Any

import harness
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
        site.page.get_by_role("button", name="Export").click()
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


def records_of(site: Site, topic: str, count: int) -> list[Any]:
    consumer = Consumer({**site.kafka, "group.id": "unused", "enable.auto.commit": False})
    try:
        consumer.assign([TopicPartition(topic, index, 0) for index in site.topics()[topic].partitions])
        return consumer.consume(count, SECONDS)
    finally:
        consumer.close()


def repair(site: Site) -> None:
    """Follows docs/guides/repairing-records.md, on orders that librdkafka has placed."""
    orders = [(4, "paid", 3), (7, "failed", 8), (4, "failed", -4), (4, "paid", 2), (9, "failed", 1)]
    create(site, "purchases", [{"key": f"customer-{customer}", "value": json.dumps({"zip": "01067", "status": status, "total": total})}
                               for customer, status, total in orders], 3)
    poison = next(record for record in records_of(site, "purchases", 5) if b"-4" in record.value())
    consumer = Consumer({**site.kafka, "group.id": "invoicing"})
    positions = [poison.offset() if index == poison.partition() else 0 for index in range(3)]
    consumer.commit(offsets=[TopicPartition("purchases", index, offset) for index, offset in enumerate(positions)], asynchronous=False)

    site.submit("Show", field="statsu = failed")
    site.shows("No record has the field “statsu”")
    site.open("/topic/records", topic="purchases", latest="on", field="status = failed", fields="total")
    equal(sorted(site.page.locator("td.value").all_inner_texts()), ['{"total":1}', '{"total":8}'], "the orders that are still failed")
    site.open("/topic/records", topic="purchases")
    site.page.locator("#field").fill("key = customer-4 and status = failed")
    site.page.get_by_role("button", name="Count").click()
    expect(site.page.locator("#status")).to_have_text("1 of 5 records match.")
    site.page.locator("#format").select_option("csv")
    with site.page.expect_download() as download:
        site.page.get_by_role("button", name="Export").click()
    rows = list(csv.DictReader(download.value.path().read_text(encoding="utf-8-sig").splitlines()))
    equal([(row["%key"], row["zip"], row["total"]) for row in rows], [("customer-4", "'01067", "-4")], "the export of a typed filter")
    site.submit("Show")
    site.fits("filtered-records")
    site.page.locator("td.value").click()
    site.follow("Send again")
    site.submit("Produce", value='{"total": 4}')
    site.shows(f"Partition {poison.partition()}")

    site.open("/group", group="invoicing")
    site.follow(str(poison.offset()), site.rows.nth(poison.partition()))
    site.shows('"total": -4')
    site.follow("Skip in a group")
    site.shows("Reads this record next")
    site.fits("skip")
    site.follow("Skip")
    site.submit("Reset offsets")
    positions[poison.partition()] += 1
    committed = consumer.committed([TopicPartition("purchases", index) for index in range(3)], SECONDS)
    consumer.close()
    equal([partition.offset for partition in committed], positions, "the committed offsets")


def keys_keep_their_partitions(site: Site) -> None:
    keys = [f"customer-{number}" for number in range(4)]
    for topic, partitions in [("seven", 7), ("seven-copy", 7), ("five", 5), ("five-copy", 5)]:
        create(site, topic, [] if topic.endswith("copy") else [{"key": key, "value": "x"} for key in keys], partitions)
    for record in records_of(site, "seven", 4):
        for destination in ("seven-copy", "five-copy"):
            site.open("/topic/produce", topic="seven", source=f"{record.partition()}.{record.offset()}")
            site.submit("Produce", destination=destination)
    for topic in ("seven", "five"):
        original, copy = ({record.key(): record.partition() for record in records_of(site, name, 4)} for name in (topic, f"{topic}-copy"))
        equal(copy, original, f"the partitions of the copies in {topic}")
    # Later checks expect the topic `orders` among the first that a problem names.
    for deletion in site.admin.delete_topics(["seven", "seven-copy", "five", "five-copy"]).values():
        deletion.result()


def dead_letters(site: Site) -> None:
    trace = "java.lang.IllegalStateException: <img id=injected>\n" + "\tat com.example.Invoicing.run(Invoicing.java:42)\n" * 80
    headers = [("kafka_dlt-original-topic", b"parcels"), ("kafka_dlt-original-partition", struct.pack(">i", 2)),
               ("kafka_dlt-original-offset", struct.pack(">q", 4711)), ("kafka_dlt-exception-stacktrace", trace.encode())]
    create(site, "parcels", [], 3)
    create(site, "parcels-dlt", [{"key": "k", "value": "v", "headers": headers}])
    site.open("/topic/record", topic="parcels-dlt", partition=0, offset=0)
    equal(site.page.locator(".headers dd").all_inner_texts(), ["parcels", "2", "4711", trace], "the headers")
    site.fits("dead-letter")
    site.follow("Send again")
    site.submit("Produce")
    equal([record.partition() for record in records_of(site, "parcels", 1)], [2], "the partition of the returned letter")

    site.produce("parcels-dlt", [{"value": json.dumps({"weight": weight}), "headers": headers} for weight in range(10)] + [{"value": '{"weight": 99}'}])
    site.open("/topic/records", topic="parcels-dlt", field="weight >= 6")
    site.follow("Send them back")
    site.shows("Every group that reads the original topic", "its headers name no original topic")
    equal(site.rows.all_inner_texts(), ["parcels\t4"], "the preview")
    site.fits("redrive")
    site.submit("Send back", field="")
    site.shows("nothing was sent")
    site.submit("Preview", field="weight >= 6")
    site.submit("Send back", rate=100)
    site.open_until("The run is complete", "/topic/redrive/progress", topic="parcels-dlt")
    equal([json.loads(record.value())["weight"] for record in records_of(site, "parcels", 5)[1:]], [6, 7, 8, 9], "the returned letters")
    site.open("/topic/redrive", topic="parcels-dlt", field="weight >= 6")
    site.shows("No letters", "sent before, and are left out: 4")


def scheduled_records(site: Site) -> None:
    config = {"milena.share.scheduled": "true", "message.timestamp.after.max.ms": "3600000"}
    site.admin.create_topics([NewTopic("reminders", 1, config=config)])["reminders"].result()
    site.open_until("Delay", "/topic/produce", topic="reminders")
    site.submit("Produce", value="later", delay="2h")
    site.shows("accepts delays of up to 1 h")
    site.submit("Produce", delay="30m")
    login = [f"-X{key}={value}" for key, value in site.kafka.items() if key != "log_level"]
    harness.milena("share-groups", "reset-offsets", "reminding", "-t", "reminders", "--to-earliest", "--execute", *login)
    equal(harness.milena("share-consume", "reminders", "-g", "reminding", "--timeout-ms", "3s", *login, status=None).stdout, "", "the delivered records")
    site.open_until("0 in backoff, 1 scheduled; next due", "/group", group="reminding")
    site.fits("waiting-records")
    harness.milena("share-groups", "delete", "reminding", *login)


FLOWS = [filters, uneven_partitions, expanded_rows, send_again, transaction_status, repair, keys_keep_their_partitions, dead_letters,
         scheduled_records]
