"""Repeats a call of librdkafka's transactional API for as long as its error allows that."""
from collections.abc import Callable

from confluent_kafka import KafkaException


def retried(call: Callable[[], object]) -> None:
    while True:
        try:
            call()
            return
        except KafkaException as error:
            if not error.args[0].retriable():
                raise
