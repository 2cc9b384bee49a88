"""Many acks=all producers on raw sockets, driven by one thread. The overload suite and `benches/versus/saturation.py` use them.

Every request has one record and is never retried, so the number of acknowledgements equals the number of stored records.
"""
import collections
import contextlib
import select
import struct
import threading
import time
from collections.abc import Sequence
from typing import NamedTuple

import wire

IN_FLIGHT_MAX = 5
# The default request timeout of Kafka's clients.
TIMEOUT_MS = 30_000
API_VERSIONS = 18


class Target(NamedTuple):
    """A partition and the address of its leader."""

    address: str
    topic: str
    partition: int


class Response(NamedTuple):
    """The monotonic times of an acknowledged request."""

    sent: float
    received: float


class _Producer:
    """One connection, which repeats one request."""

    def __init__(self, target: Target, request: bytes) -> None:
        connection = wire.Connection(target.address)
        # Waiting for a response keeps the connections from overflowing the listener's backlog.
        connection.ask(API_VERSIONS, 0, b"")
        self.socket = connection.socket
        self.socket.setblocking(False)
        self.request = memoryview(request)
        # The size, the correlation id, one topic and one partition index precede the error code.
        self.error_position = 22 + len(target.topic)
        self.send_times: collections.deque[float] = collections.deque()
        self.unsent_bytes = 0
        self.received = b""
        self.is_blocked = False

    def write(self) -> None:
        with contextlib.suppress(BlockingIOError):
            while self.unsent_bytes:
                self.unsent_bytes -= self.socket.send(self.request[-self.unsent_bytes % len(self.request):])

    def read(self) -> list[int]:
        """Return the error codes of the responses that have arrived."""
        data = self.socket.recv(4096)
        if not data:
            raise ConnectionResetError
        self.received += data
        codes = []
        while len(self.received) >= 4 and len(self.received) >= (size := 4 + int.from_bytes(self.received[:4], "big")):
            codes.append(struct.unpack_from(">h", self.received, self.error_position)[0])
            self.received = self.received[size:]
        return codes


class Flood(threading.Thread):
    """Producers that each keep up to five requests in flight, from `start` until `end`.

    `rate` is the offered number of requests per second, or None for as many as possible. It may change at any time. A request that
    is due while every producer has five in flight is dropped, as by an application whose producer's buffer is full.
    """

    def __init__(self, targets: Sequence[Target], producers: int, batch_bytes: int, rate: float | None = None) -> None:
        super().__init__(daemon=True)
        self.topic = targets[0].topic
        self.rate = rate
        self.responses: list[Response] = []
        self.errors: collections.Counter[str] = collections.Counter()
        self.in_flight = 0
        self.is_ending = False
        batch = wire.record_batch(batch_bytes, int(time.time() * 1000))
        requests = [wire.produce_frame(target.topic, target.partition, batch, -1, TIMEOUT_MS) for target in targets]
        connected = [_Producer(targets[number % len(targets)], requests[number % len(targets)]) for number in range(producers)]
        self._producers = {producer.socket.fileno(): producer for producer in connected}
        # A producer appears once for each further request that it may send.
        self._free = collections.deque(connected * IN_FLIGHT_MAX)
        self._poll = select.epoll()
        for descriptor in self._producers:
            self._poll.register(descriptor, select.EPOLLIN)
        self.started = time.monotonic()

    def start(self) -> None:
        self.started = time.monotonic()
        super().start()

    def end(self) -> None:
        """Stop sending. The thread exits when every request has its response."""
        self.is_ending = True

    def silence(self) -> float:
        """Return the seconds since the last acknowledgement."""
        return time.monotonic() - (self.responses[-1].received if self.responses else self.started)

    def longest_gap(self) -> float:
        """Return the longest time without an acknowledgement, in seconds."""
        times = [self.started, *(response.received for response in self.responses)]
        return max((later - earlier for earlier, later in zip(times, times[1:], strict=False)), default=self.silence())

    def run(self) -> None:
        due = 0.0
        last = time.monotonic()
        while self.in_flight or not self.is_ending:
            now = time.monotonic()
            rate = self.rate
            due = len(self._free) if rate is None else due % 1 + (now - last) * rate
            last = now
            for _ in range(0 if self.is_ending else min(int(due), len(self._free))):
                self._send(self._free.popleft())
            for descriptor, events in self._poll.poll(0.05 if rate is None else 0.001):
                self._serve(self._producers[descriptor], events)
        for producer in self._producers.values():
            producer.socket.close()
        self._poll.close()

    def _send(self, producer: _Producer) -> None:
        if producer.socket.fileno() < 0:
            return
        producer.send_times.append(time.monotonic())
        producer.unsent_bytes += len(producer.request)
        self.in_flight += 1
        if not producer.is_blocked:
            self._serve(producer, select.EPOLLOUT)

    def _serve(self, producer: _Producer, events: int) -> None:
        try:
            if events & select.EPOLLOUT:
                producer.write()
                if producer.is_blocked != bool(producer.unsent_bytes):
                    producer.is_blocked = not producer.is_blocked
                    self._poll.modify(producer.socket, select.EPOLLIN | (select.EPOLLOUT if producer.is_blocked else 0))
            if events & ~select.EPOLLOUT:
                for code in producer.read():
                    self._complete(producer, code)
        except OSError:
            self.errors["connection closed"] += max(len(producer.send_times), 1)
            self.in_flight -= len(producer.send_times)
            producer.socket.close()

    def _complete(self, producer: _Producer, code: int) -> None:
        sent = producer.send_times.popleft()
        if code:
            self.errors[f"error {code}"] += 1
        else:
            self.responses.append(Response(sent, time.monotonic()))
        self.in_flight -= 1
        self._free.append(producer)
