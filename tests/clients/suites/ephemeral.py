"""Runs the tests of the Python package and the examples for JUnit, Go and Node.js, which start `milena --ephemeral`."""
import os
import pathlib
import shutil
import subprocess
import sys

from checks import SERVER, Skip, check, finish, true

ROOT = pathlib.Path(__file__).resolve().parents[3]
JVM = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"


def run(source: str, *command: str, **variables: str) -> None:
    """Run a test command in a copy of a directory."""
    if SERVER != "milena":
        raise Skip("it starts a broker of its own")
    directory = shutil.copytree(ROOT / source, pathlib.Path(source).name)
    result = subprocess.run(command, cwd=directory, env={**os.environ, **variables}, capture_output=True, text=True,
                            timeout=600)
    print(result.stdout, result.stderr, file=sys.stderr)
    true(result.returncode == 0, (result.stdout + result.stderr)[-550:])


with check("the pytest fixtures start brokers and inject every fault"):
    run("python", sys.executable, "-m", "pytest", "-q", "-p", "milena.pytest_plugin", "tests", PYTHONPATH=".")

with check("the JUnit example"):
    run("examples/testing/java", "mvn", "-q", "-B", "test", f"-DargLine={JVM}", MAVEN_OPTS=JVM)

with check("the Go example"):
    run("examples/testing/go", "go", "test", "-count=1", "-vet=off")

with check("the Node.js example"):
    run("examples/testing/node", "node", "--test", "letters.test.js")

finish()
