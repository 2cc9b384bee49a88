"""Scenarios with many acks=all producers at full speed. Transactions and offset commits must continue beside them."""
import collections
import time

from checks import equal, true
from confluent_kafka import Producer

from .deployment import BOUNDED, Deployment
from .flood import IN_FLIGHT_MAX, Flood
from .load import SILENCE_SECONDS_MAX, Load
from .memory import MIB
from .workers import GroupConsumer, Transactions

SMALL_BYTES = 16_000
LARGE_BYTES = 200_000
PAUSE_SECONDS = 1


def start_load(cluster: Deployment, *floods: tuple[str, int, int]) -> Load:
    """Start a flood for each (topic, producers, batch size), beside transactions and a consumer group.

    The controller leads the floods' partitions. It receives the whole load, and the other nodes can be paused without an election.
    """
    workers = [Transactions(cluster), GroupConsumer(cluster)]
    return Load(cluster, [Flood(cluster.create(topic, 6, BOUNDED, cluster.controller), producers, batch_bytes)
                          for topic, producers, batch_bytes in floods], workers)


def pause_followers(cluster: Deployment, load: Load, *requests: int) -> None:
    """Pause each follower in turn, so that the leader fills up with requests that wait for replication."""
    for follower in cluster.others * cluster.size(1, 3):
        follower.pause()
        try:
            time.sleep(PAUSE_SECONDS)
        finally:
            follower.resume()
        load.advance(*requests, rounds=1)


def small_requests(cluster: Deployment) -> None:
    """Hundreds of producers each keep five requests of 16 KB in flight."""
    cluster.start(memory_mib_max=cluster.size(256, 512))
    load = start_load(cluster, ("small", cluster.size(300, 2000), SMALL_BYTES))
    load.advance(cluster.size(6_000, 200_000))
    load.sustain()
    load.finish()


def large_requests(cluster: Deployment) -> None:
    """Producers keep more requests of 200 KB in flight than fit in the broker's memory."""
    cluster.limit_memory(256)
    cluster.start()
    load = start_load(cluster, ("large", cluster.size(300, 600), LARGE_BYTES))
    load.advance(cluster.size(1_500, 20_000), rounds=1)
    load.sustain()
    load.finish()


def paused_small(cluster: Deployment) -> None:
    """The followers pause while hundreds of producers send requests of 16 KB."""
    cluster.start(memory_mib_max=cluster.size(256, 512))
    producers = cluster.size(300, 2000)
    load = start_load(cluster, ("small", producers, SMALL_BYTES))
    pause_followers(cluster, load, 2 * IN_FLIGHT_MAX * producers)
    load.finish()


def paused_large(cluster: Deployment) -> None:
    """The followers pause while producers send more requests of 200 KB than fit in the broker's memory."""
    cluster.limit_memory(256)
    cluster.start()
    load = start_load(cluster, ("large", cluster.size(300, 600), LARGE_BYTES))
    pause_followers(cluster, load, cluster.size(500, 3000))
    load.finish()


def small_pool(cluster: Deployment) -> None:
    """Small and large requests compete for a queued.max.request.bytes of 2 MiB, also while the followers pause."""
    cluster.start(f"queued.max.request.bytes={2 * MIB}", f"socket.request.max.bytes={2 * MIB}", memory_mib_max=128)
    load = start_load(cluster, ("small", cluster.size(200, 1000), SMALL_BYTES), ("large", cluster.size(20, 100), LARGE_BYTES))
    requests = cluster.size(2_000, 20_000), cluster.size(200, 2_000)
    load.advance(*requests, rounds=1)
    pause_followers(cluster, load, *requests)
    load.sustain()
    load.finish()


def librdkafka(cluster: Deployment) -> None:
    """Eighty librdkafka producers with default settings write as fast as they can."""
    cluster.start(memory_mib_max=512)
    partitions = 60
    cluster.create("orders", partitions, BOUNDED, cluster.controller)
    load = Load(cluster, [], [Transactions(cluster), GroupConsumer(cluster)])
    reports: collections.Counter[str] = collections.Counter()
    producers = [Producer(cluster.client_config({"on_delivery": lambda error, _: reports.update([str(error or "delivered")])}))
                 for _ in range(80)]
    for producer in producers:
        producer.list_topics("orders", 30)
    value = bytes(1000)
    sent = 0
    for _ in range(cluster.size(1, 5)):
        for producer in producers:
            for number in range(3000):
                producer.produce("orders", value, partition=number % partitions)
            sent += 3000
        last_report = time.monotonic()
        while reports.total() < sent:
            if sum(producer.poll(0) for producer in producers):
                last_report = time.monotonic()
            silence = time.monotonic() - last_report
            true(silence < SILENCE_SECONDS_MAX, f"no progress for {SILENCE_SECONDS_MAX} s: {dict(reports)} of {sent}")
            time.sleep(0.01)
    equal(dict(reports), {"delivered": sent}, "the delivery reports")
    cluster.check_records("orders", sent)
    cluster.note(f"{sent} records")
    load.finish()
