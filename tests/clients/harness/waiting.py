"""Polls a condition until a deadline. A suite with its own deadline or interval binds them with `functools.partial`."""
import time
from collections.abc import Callable


class WaitTimeout(RuntimeError):
    """A condition did not hold before its deadline."""


class RerunnableTimeout(WaitTimeout):
    """A timeout that a lost record cannot cause, such as that of a server's start. It is the only failure that permits a rerun."""


def wait_until[T](what: str | Callable[[], object], condition: Callable[[], T | None], *, seconds: float = 120, every: float = 0.2,
                  raises: type[WaitTimeout] = WaitTimeout) -> T:
    """Return the first true result of `condition`. `what` describes it; a function can report the state at the deadline."""
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        if time.monotonic() >= deadline:
            raise raises(f"not within {seconds} s: {what() if callable(what) else what}")
        time.sleep(every)
    return result


def wait_for_value(what: str, read: Callable[[], object], expected: object, *, seconds: float = 120, every: float = 0.2) -> None:
    """Wait until `read` returns `expected`. A timeout reports the last value."""
    found: object = None

    def matches() -> bool:
        nonlocal found
        found = read()
        return found == expected
    wait_until(lambda: f"{what} is {found!r:.300}, expected {expected!r:.300}", matches, seconds=seconds, every=every)
