"""Starts a container with Python's module."""
import sys

from testcontainers.community.kafka import KafkaContainer

variant, image = sys.argv[1:]
container = KafkaContainer(image)
with container.with_kraft() if variant == "kraft" else container:
    print("bootstrap", container.get_bootstrap_server(), flush=True)
    sys.stdin.read()
