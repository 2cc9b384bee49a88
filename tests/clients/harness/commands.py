"""Runs a command to its end, and checks its exit status."""
import os
import subprocess
from typing import Any, NamedTuple

from .paths import milena_binary


class Result(NamedTuple):
    returncode: int
    stdout: str
    stderr: str

    @property
    def text(self) -> str:
        return self.stdout + self.stderr


def run(*command: object, status: int | None = 0, stdin: str | None = None, seconds: float | None = 60, **options: Any) -> Result:
    """Run a command, and check its exit status unless `status` is None. `options` are those of `subprocess.run`."""
    program, *arguments = map(str, command)
    options |= {"stdin": subprocess.DEVNULL} if stdin is None else {"input": stdin}
    done = subprocess.run([program, *arguments], capture_output=True, text=True, timeout=seconds, check=False, **options)
    result = Result(done.returncode, done.stdout, done.stderr)
    if status not in (None, result.returncode):
        line = " ".join([os.path.basename(program), *arguments])
        raise RuntimeError(f"`{line:.100}` exited with {result.returncode}, expected {status}: {result.text.strip()[-420:]}")
    return result


def milena(*arguments: object, status: int | None = 0, stdin: str | None = None, seconds: float | None = 60) -> Result:
    return run(milena_binary(), *arguments, status=status, stdin=stdin, seconds=seconds)
