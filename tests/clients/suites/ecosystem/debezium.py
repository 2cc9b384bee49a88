"""Debezium captures a PostgreSQL table with exactly-once delivery, while a broker and the Kafka Connect worker are killed."""
import atexit
import json
import os
import pathlib
import shutil
import tempfile

import harness
from checks import check, finish
from support import Cluster, announce, configure, eventually, jar_version, java, output_of, register, same_sequence, started

TOPIC = "shop.public.orders"
ROWS_PER_ROUND = 100
POSTGRES = pathlib.Path(os.environ["POSTGRES_BIN"])
DATABASE_PORT, REST_PORT = harness.free_port(), harness.free_port()
# The operation (None for a tombstone), the primary key and the new amount.
Change = tuple[str | None, int, int | None]
expected: list[Change] = []


def start_postgres() -> None:
    """Start a server in a directory of its own. PostgreSQL refuses to run as root, and other users cannot enter the suite's."""
    home = tempfile.mkdtemp(prefix="milena-clients-postgres-")
    atexit.register(shutil.rmtree, home)
    account = {}
    if os.geteuid() == 0:
        shutil.chown(home, "nobody")
        account = {"user": "nobody"}
    output_of(str(POSTGRES / "initdb"), "--no-sync", "--username=debezium", "--auth=trust", "data", cwd=home, **account)
    settings = f"-c listen_addresses=127.0.0.1 -c port={DATABASE_PORT} -c unix_socket_directories= -c wal_level=logical -c fsync=off"
    pg_ctl = [str(POSTGRES / "pg_ctl"), "--pgdata=data"]
    output_of(*pg_ctl, "start", "--log=postgres.log", f"--options={settings}", cwd=home, **account)
    atexit.register(output_of, *pg_ctl, "stop", "--mode=immediate", cwd=home, **account)


def sql(*statements: str) -> None:
    """Run each statement in its own transaction."""
    output_of(str(POSTGRES / "psql"), "--no-psqlrc", "--set=ON_ERROR_STOP=1",
              f"host=127.0.0.1 port={DATABASE_PORT} user=debezium dbname=postgres", input=";\n".join(statements))


def change_rows() -> None:
    """Insert new rows, update each, and delete every fifth."""
    statements = []
    first = max(key for _, key, _ in expected) + 1
    for key in range(first, first + ROWS_PER_ROUND):
        statements += [f"INSERT INTO orders VALUES ({key}, 1)", f"UPDATE orders SET amount = 2 WHERE id = {key}"]
        expected.extend([("c", key, 1), ("u", key, 2)])
        if key % 5 == 0:
            statements.append(f"DELETE FROM orders WHERE id = {key}")
            expected.extend([("d", key, None), (None, key, None)])
    sql(*statements)


def captured() -> list[Change]:
    changes = []
    for partition in server.read(TOPIC):
        for message in partition:
            event = json.loads(message.value() or "{}")
            changes.append((event.get("op"), json.loads(message.key())["id"], (event.get("after") or {}).get("amount")))
    return changes


def verify() -> None:
    eventually("the last change is captured", lambda: expected[-1] in captured(), program=worker)
    same_sequence(captured(), expected, "the changes")


def change_and_verify() -> None:
    change_rows()
    verify()


postgres_version = output_of(str(POSTGRES / "postgres"), "--version").split()[2]
announce("Debezium", f"{jar_version('debezium-connector-postgres')}, Connect {jar_version('connect-runtime')}, "
                     f"PostgreSQL {postgres_version.split('.')[0]}")
start_postgres()
sql("CREATE TABLE orders (id integer PRIMARY KEY, amount integer)",
    f"INSERT INTO orders SELECT id, 0 FROM generate_series(1, {ROWS_PER_ROUND}) AS id")
expected.extend(("r", key, 0) for key in range(1, ROWS_PER_ROUND + 1))
server = Cluster()
worker = started("worker", java("org.apache.kafka.connect.cli.ConnectDistributed",
                                configure("connect-worker.properties", {"8083": str(REST_PORT)})))

with check("captures a snapshot, then inserts, updates and deletes in order"):
    connector = pathlib.Path(configure("debezium-postgres.json", {"5432": str(DATABASE_PORT)})).read_bytes()
    eventually("the worker accepts the connector", lambda: register(REST_PORT, connector), program=worker)
    verify()
    change_and_verify()

with check("captures every change exactly once while a broker is killed"):
    change_rows()
    server.kill_leader(TOPIC, change_and_verify)

with check("captures every change exactly once while the worker is killed"):
    change_rows()
    worker.kill()
    worker.start()
    change_and_verify()

finish()
