"""Runs the guide, as far as it needs no other server."""

import os
import pathlib
import re
import sys

import harness
from checks import check, equal, has


def run() -> None:
    node = harness.Milena(pathlib.Path("guide/broker").absolute())
    node.start()
    home = pathlib.Path("guide").absolute()
    (home / "milena").symlink_to(harness.milena_binary())
    environment = {
        "HOME": str(home),
        "PATH": f"{home}:{os.path.dirname(sys.executable)}:{os.environ['PATH']}",
        "MILENA_BOOTSTRAP_SERVER": node.bootstrap,
    }

    def execute(*command: str) -> str:
        return harness.run(*command, cwd=home, env=environment).stdout

    with check("the guide leads to a query, and its view has the latest row of each key"):
        # DuckDB would download them.
        execute("python3", "-c", "from duckdb_extensions import import_extension as add; add('avro'); add('iceberg')")
        text = (harness.ROOT / "docs/guides/tables.md").read_text().split("## A bucket")[0]
        commands = "".join(re.findall(r"```sh\n(.*?)```", text, re.DOTALL))
        has(execute("bash", "-ec", re.sub("pip install.*", "", commands)), "7.5", "2 equal")
        (view,) = re.findall(r"```sql\n(.*?)```", text, re.DOTALL)
        equal(
            execute("python3", "-c", f"import duckdb; duckdb.sql({view!r}); print(duckdb.sql('SELECT item FROM latest_sales').fetchall())"),
            "[('cake',)]\n",
        )
    node.stop()
