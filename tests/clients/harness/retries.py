"""Repeats a read of confluent-kafka after the retriable errors that librdkafka returns to its caller."""
import time
from collections.abc import Callable

from .waiting import RerunnableTimeout

# librdkafka sets its `retriable` flag only in the transactional API. It keeps a request at the broker that it chose, even if
# that broker has just been killed.
RETRIABLE = {"_TRANSPORT", "_TIMED_OUT", "_TIMED_OUT_QUEUE", "_WAIT_COORD", "NOT_COORDINATOR", "COORDINATOR_NOT_AVAILABLE",
             "COORDINATOR_LOAD_IN_PROGRESS"}


def is_retriable(error: Exception) -> bool:
    """Whether the exception carries a retriable KafkaError. The harness cannot import that class."""
    return any(hasattr(detail, "retriable") and (detail.retriable() or detail.name() in RETRIABLE) for detail in error.args)


def retry_read[T](read: Callable[[], T], *, seconds: float = 60) -> T:
    """Return the first result of a read of metadata or offsets. Never pass a write: it may take effect despite these errors."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            return read()
        except Exception as error:
            if not is_retriable(error):
                raise
            if time.monotonic() >= deadline:
                raise RerunnableTimeout(f"a read still fails after {seconds} s: {error}") from error
        time.sleep(0.1)
