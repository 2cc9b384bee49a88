"""Checks the shipped alert rules with Prometheus' promtool."""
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

finish()
