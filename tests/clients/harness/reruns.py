"""The rerun policy and the summary of both runners.

A job is a suite or an overload scenario. If all its failures are timeouts, it is rerun once, alone, after the other jobs.
Only a `RerunnableTimeout` counts as a timeout. The text of a failure never decides.
"""
import concurrent.futures
import dataclasses
import pathlib
from collections.abc import Callable, Sequence

from .waiting import RerunnableTimeout

FAIL = "FAIL"
TIMEOUT = "TIME"
VERDICTS = ("ok", FAIL, TIMEOUT, "skip")


def verdict_of(error: BaseException) -> str:
    """Return TIMEOUT or FAIL. A timeout during the cleanup after another failure does not hide that failure."""
    if not isinstance(error, RerunnableTimeout):
        return FAIL
    earlier = (error.__cause__ or error).__context__
    return verdict_of(earlier) if earlier else TIMEOUT


@dataclasses.dataclass
class Attempt:
    """The results of one run of a job, as (verdict, text)."""

    name: str
    is_rerun: bool = False
    logs: pathlib.Path | None = None
    results: list[tuple[str, str]] = dataclasses.field(default_factory=list)

    def report(self, verdict: str, text: str) -> None:
        """Record and print a result. An empty verdict marks a remark, which is not counted."""
        if verdict == TIMEOUT and self.is_rerun:
            verdict = FAIL
        self.results.append((verdict, text))
        # A single write keeps the lines of concurrent jobs apart.
        print(f"{verdict:4} {self.name}: {text}\n", end="", flush=True)

    def texts(self, *verdicts: str) -> list[str]:
        return [text for verdict, text in self.results if verdict in verdicts]

    @property
    def failures(self) -> list[str]:
        return self.texts(FAIL, TIMEOUT)


def run_jobs(jobs: Sequence[tuple[str, Callable[[Attempt], None]]], concurrency: int = 1) -> list[Attempt]:
    """Run the named jobs and their reruns, print a summary line for each rerun, and return the last attempt of each job."""
    def attempt(index: int, is_rerun: bool = False) -> Attempt:
        name, run = jobs[index]
        outcome = Attempt(name, is_rerun)
        run(outcome)
        return outcome

    with concurrent.futures.ThreadPoolExecutor(concurrency) as pool:
        # Sequential jobs stay on the main thread, where they can fork and be interrupted.
        indexes = range(len(jobs))
        attempts = list(pool.map(attempt, indexes) if concurrency > 1 else map(attempt, indexes))
    timed_out = {index: first for index, first in enumerate(attempts) if first.texts(TIMEOUT) and not first.texts(FAIL)}
    for index, first in timed_out.items():
        first.report("", "it timed out, and is rerun alone")
        attempts[index] = attempt(index, is_rerun=True)
    for index, first in timed_out.items():
        result = "failed" if attempts[index].failures else "passed"
        print(f"rerun {first.name}: {result}; first failure (logs in {first.logs}): {first.failures[0]}")
    return attempts


def summarize(attempts: Sequence[Attempt], *, shows_skipped: bool = True) -> int:
    """Print the totals, and return the exit status."""
    def count(*verdicts: str) -> int:
        return sum(len(attempt.texts(*verdicts)) for attempt in attempts)

    failed = count(FAIL, TIMEOUT)
    print(f"{count('ok')} passed, {failed} failed" + (f", {count('skip')} skipped" if shows_skipped else ""))
    return 1 if failed else 0
