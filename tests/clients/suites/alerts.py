"""Checks the shipped alert rules and the dashboard's queries with Prometheus' promtool."""
import json
import os
import pathlib
import re
import subprocess

from checks import check, finish, true

CONFIG = pathlib.Path(__file__).resolve().parents[3] / "config"


def promtool(*arguments: str) -> None:
    result = subprocess.run([os.environ["PROMTOOL"], *arguments], capture_output=True, text=True, timeout=60)
    true(result.returncode == 0, result.stdout + result.stderr)


with check("every alert rule has a test, and the tests pass"):
    tests = CONFIG / "prometheus-alerts.test.yaml"
    for name in re.findall(r"alert: (\w+)", (CONFIG / "prometheus-alerts.yaml").read_text()):
        true(f"alertname: {name}\n" in tests.read_text(), f"{name} has no test")
    promtool("test", "rules", str(tests))

with check("every query of the dashboard is valid PromQL"):
    panels = json.loads((CONFIG / "grafana-dashboard.json").read_text())["panels"]
    queries = [target["expr"] for panel in panels for target in panel.get("targets", [])]
    rules = [{"record": f"query_{n}", "expr": re.sub(r"\$__\w+", "1m", query)} for n, query in enumerate(queries)]
    pathlib.Path("queries.yaml").write_text(json.dumps({"groups": [{"name": "dashboard", "rules": rules}]}))
    promtool("check", "rules", "queries.yaml")

finish()
