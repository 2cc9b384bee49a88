"""pytest fixtures that give each test brokers of its own. Installing the package registers them."""

from __future__ import annotations

import sys
from collections.abc import Iterator

import pytest

from milena.cluster import Cluster


@pytest.fixture
def kafka_config() -> dict[str, object]:
    """The `server.properties` settings of `kafka` and `kafka_cluster`. Override this fixture to change them."""
    return {}


@pytest.fixture
def kafka(kafka_config: dict[str, object]) -> Iterator[Cluster]:
    """An empty in-memory broker."""
    yield from _run(1, kafka_config)


@pytest.fixture
def kafka_cluster(kafka_config: dict[str, object]) -> Iterator[Cluster]:
    """Three empty in-memory brokers."""
    yield from _run(3, kafka_config)


def _run(nodes: int, config: dict[str, object]) -> Iterator[Cluster]:
    with Cluster(nodes, config) as cluster:
        yield cluster
        # pytest shows this with a failed test.
        sys.stderr.write(cluster.log())
