"""An in-memory Apache Kafka-compatible broker for tests.

    with milena.Cluster() as kafka:
        producer = Producer({"bootstrap.servers": kafka.bootstrap_servers})

With pytest, the fixtures `kafka` and `kafka_cluster` provide the same.
"""

from milena.cluster import Cluster, MilenaError, find_binary

__all__ = ["Cluster", "MilenaError", "find_binary"]
