"""Runs floods and workers together, and checks their progress and their record counts."""
import time
from collections.abc import Callable, Sequence

from checks import equal, true

from .deployment import Deployment
from .flood import Flood
from .workers import Worker

# Below the request timeout of 30 s, which would end a deadlock.
SILENCE_SECONDS_MAX = 20
WORKER_ROUNDS = 3
# Longer than replica.lag.time.max.ms and milena.frame.stall.ms.
SUSTAINED_SECONDS = 45


class Load:
    """Starts the workers, and then the floods. It fails on the first error of any of them."""

    def __init__(self, cluster: Deployment, floods: Sequence[Flood], workers: Sequence[Worker] = ()) -> None:
        self.cluster = cluster
        self.floods: Sequence[Flood] = ()
        self.workers = workers
        for worker in workers:
            worker.start()
        self.wait("every worker has completed its first round", lambda: all(worker.rounds for worker in workers))
        self.floods = floods
        for flood in floods:
            flood.start()

    def wait(self, what: str, condition: Callable[[], object], seconds: int = 60) -> None:
        def holds() -> object:
            self.check()
            return condition()
        self.cluster.wait(what, holds, seconds)

    def check(self) -> None:
        for flood in self.floods:
            state = f"{len(flood.responses)} requests to {flood.topic} were acknowledged, {flood.in_flight} are in flight"
            equal(dict(flood.errors), {}, f"{state}; the count of errors")
            true(not flood.in_flight or flood.silence() < SILENCE_SECONDS_MAX, f"no progress for {SILENCE_SECONDS_MAX} s: {state}")
        for worker in self.workers:
            true(worker.error is None, f"{worker.name} failed after {worker.rounds} rounds: {worker.error!r}")

    def advance(self, *requests: int, rounds: int = WORKER_ROUNDS) -> None:
        """Wait until each flood has this many more acknowledgements, and each worker has completed more rounds beside them."""
        flood_goals = [len(flood.responses) + count for flood, count in zip(self.floods, requests, strict=True)]
        worker_goals = [worker.rounds + rounds for worker in self.workers]
        for flood, goal in zip(self.floods, flood_goals, strict=True):
            self.wait(f"{goal} requests to {flood.topic} are acknowledged", lambda f=flood, g=goal: len(f.responses) >= g, 300)
        for worker, goal in zip(self.workers, worker_goals, strict=True):
            self.wait(f"{worker.name} completes {rounds} rounds under load", lambda w=worker, g=goal: w.rounds >= g)

    def sustain(self) -> None:
        """At full size, continue until the floods have outlasted the broker's timeouts, however fast the machine is."""
        end = max(flood.started for flood in self.floods) + self.cluster.size(0, SUSTAINED_SECONDS)
        self.wait("the load has lasted long enough", lambda: time.monotonic() >= end)

    def finish(self) -> None:
        """End the load, and check that exactly the acknowledged records are stored."""
        threads: list[Flood | Worker] = [*self.floods, *self.workers]
        for thread in threads:
            thread.end()
        self.wait("all requests have their responses", lambda: not any(thread.is_alive() for thread in threads))
        self.check()
        for flood in self.floods:
            self.cluster.check_records(flood.topic, len(flood.responses))
            self.cluster.note(f"{len(flood.responses)} requests to {flood.topic}, longest gap {flood.longest_gap():.1f} s")
        for worker in self.workers:
            worker.verify()
        if self.workers:
            self.cluster.note("rounds: " + ", ".join(f"{worker.name} {worker.rounds}" for worker in self.workers))
