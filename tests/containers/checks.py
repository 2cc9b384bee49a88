"""Prints the progress of a test, and compares text."""
import contextlib
import time
from collections.abc import Iterator


@contextlib.contextmanager
def check(behaviour: str) -> Iterator[None]:
    began = time.monotonic()
    print(f"{behaviour} ... ", end="")
    yield
    print(f"ok in {time.monotonic() - began:.0f} s")


def contains(text: str, *parts: str) -> None:
    for part in parts:
        assert part in text, f"{part!r} is not in:\n{text[-3000:]}"
