"""Counts the records of a topic by key, in a store with a changelog: `changelog_applications.py quix|faust BROKERS`.

The group and its input topic have the name of the framework.
"""
import sys
from typing import Any


def quix(brokers: str) -> None:
    from quixstreams import Application

    def count(_: bytes, state: Any) -> None:
        state.set("count", state.get("count", 0) + 1)

    application = Application(brokers, consumer_group="quix", auto_offset_reset="earliest", commit_interval=1)
    application.dataframe(application.topic("quix", value_deserializer="bytes")).update(count, stateful=True)
    application.run()


def faust(brokers: str) -> None:
    from faust import App, Worker

    application = App("faust", broker=[f"kafka://{broker}" for broker in brokers.split(",")], web_enabled=False, topic_partitions=2,
                      topic_replication_factor=len(brokers.split(",")))
    counts = application.Table("counts", default=int)

    @application.agent(application.topic("faust", key_type=str, value_serializer="raw"), name="count")
    async def count(stream: Any) -> None:
        async for key, _ in stream.items():
            counts[key] += 1

    Worker(application, loglevel="info").execute_from_commandline()


{"quix": quix, "faust": faust}[sys.argv[1]](sys.argv[2])
