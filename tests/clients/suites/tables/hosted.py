"""A cluster writes tables by itself."""

import pathlib
import re

from engines import pyiceberg
from runbook import PLAIN, Site

import harness
from checks import check, equal, has, true
from harness import wait_for_value, wait_until

LAKE = pathlib.Path("hosted-lake").absolute()
SETTINGS = {
    "milena.tables.warehouse": str(LAKE),
    "milena.tables.commit.interval.ms": "300",
    "broker.session.timeout.ms": "3000",
    "log.initial.task.delay.ms": "3600000",
    "milena.http.listener": "127.0.0.1:0",
    "milena.console.listener": "127.0.0.1:0",
}


def wait_for_table(site: Site) -> None:
    def values() -> list[str]:
        has_table = (LAKE / "orders/metadata/version-hint.text").exists()
        return sorted(pyiceberg(str(LAKE / "orders"))["kafka_value"].to_pylist()) if has_table else []

    wait_for_value("the values in the table", values, sorted(site.values))


def page(node: harness.Node, service: str, path: str) -> str:
    return harness.read_url(re.findall(rf"{service}.* at (http://[\d.:]+)", node.output())[0] + path)


def writer(site: Site) -> harness.Node:
    return wait_until(
        "a broker writes the table",
        lambda: next(
            (
                node
                for node in site.nodes
                if not node.has_exited() and 'milena_table_rows_total{topic="orders"}' in page(node, "metrics", "/metrics")
            ),
            None,
        ),
    )


def configure(site: Site, setting: str, status: int = 0, user: str = "") -> str:
    return site.shell(f"{user} milena configs --alter --topic orders --add-config {setting}", status=status)


def run_cluster() -> None:
    site = Site("hosted", ["broker,controller"] * 3, SETTINGS)
    site.create_orders()
    with check("a topic key starts a table, whose lag is in the metrics and in each console"):
        site.produce(50)
        configure(site, "milena.table.enable=true")
        wait_for_table(site)
        wait_until("the lag is known", lambda: 'milena_table_lag_records{topic="orders"} 0' in page(writer(site), "metrics", "/metrics"))
        for node in site.nodes:
            has(page(node, "web console", "/topic?topic=orders"), "Iceberg table", "Running", str(LAKE / "orders"))

    with check("another broker continues the table after a kill, also in a new partition"):
        first = writer(site)
        site.produce(50, 1)
        first.kill()
        site.produce(50, 2)
        wait_for_table(site)
        first.start()
        site.shell("milena topics --alter --topic orders --partitions 4")
        site.produce(50, 3)
        wait_for_table(site)

    with check("a failed warehouse delays only the table, and health warns before retention overtakes it"):
        configure(site, "retention.bytes=3000")
        site.wait_until_healthy()
        data = LAKE / "orders/data"
        data.rename(LAKE / "away")
        data.touch()
        site.produce(200)
        site.wait_for(
            "milena cluster health", "the table of orders may be overtaken by retention: it lacks more than half of retention.bytes"
        )
        # The warning can precede the first attempt to write.
        wait_until("the write fails", lambda: 'milena_table_failing{topic="orders"} 1' in page(writer(site), "metrics", "/metrics"))
        has(page(writer(site), "metrics", "/metrics"), 'milena_table_lag_records{topic="orders"} 200')
        configure(site, "retention.ms=2000")
        site.wait_for("milena cluster health", "older than half of retention.ms")
        site.verify()

    with check("a gap stops the table with its offsets, until a key accepts it"):
        site.shell("milena delete-records --topic orders --partition 0 --offset 60")
        del site.values[200:210]
        data.unlink()
        (LAKE / "away").rename(data)
        site.wait_for("milena cluster health", "the table of orders has stopped: the offsets 50 to 59 of partition 0 were deleted")
        configure(site, "milena.table.skip.gaps=true")
        wait_for_table(site)
        site.wait_until_healthy()

    with check("deleting the topic leaves its table"):
        site.shell("milena topics delete orders --yes")
        wait_until(
            "no broker writes the table", lambda: all("milena_table_" not in page(node, "metrics", "/metrics") for node in site.nodes)
        )
        wait_for_table(site)
    site.end()


def run_with_logins() -> None:
    with check("only a user who may read a topic can export it, and the broker needs no ACL"):
        jaas = PLAIN.replace(";", ' user_eve="secret";')
        lake = pathlib.Path("guarded-lake").absolute()
        site = Site(
            "guarded",
            ["broker,controller"],
            {
                **SETTINGS,
                "milena.tables.warehouse": str(lake),
                "default.replication.factor": "1",
                "min.insync.replicas": "1",
                "milena.console.listener": "",
                "listener.name.plaintext.plain.sasl.jaas.config": jaas,
                "milena.registry.enable": "true",
                "milena.registry.listener": "127.0.0.1:0",
            },
            logins=True,
        )
        eve = "MILENA_SASL_USERNAME=eve"
        site.shell("milena topics create orders")
        schema = '{"type": "record", "name": "R", "fields": [{"name": "n", "type": "int"}]}'
        site.shell("cat > orders-value.avsc; milena schemas register orders-value.avsc", stdin=schema)
        site.shell("milena produce orders --value-schema", stdin='{"n": 7}\n')
        site.shell("milena acls --add --allow-principal User:eve --operation AlterConfigs --operation Create --topic '*'")
        has(configure(site, "milena.table.enable=true", 1, eve), "requires Read on the topic")
        has(site.shell(f"{eve} milena topics create other -c milena.table.enable=true", status=1), "requires Read on the topic")
        true(not (lake / "orders").exists(), "the topic is not exported")
        site.shell("milena acls --add --allow-principal User:eve --operation Read --topic orders")
        has(configure(site, "milena.table.columns=n:text", 1, eve), "has an unknown type")
        configure(site, "milena.table.enable=true", 0, eve)
        site.wait_for(f"milena tables verify orders --warehouse {lake}", "1 equal")
        equal(pyiceberg(str(lake / "orders"))["n"].to_pylist(), [7])
        site.end()


def run() -> None:
    run_cluster()
    run_with_logins()
