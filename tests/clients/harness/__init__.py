"""The harness of the client suites and the benchmarks: waiting, ports, processes, commands, brokers and object stores.

It needs only the standard library, and is independent of the released package in python/. Its failures are RuntimeErrors.
"""
from . import kafka, releases, reruns, stores
from .brokers import Broker, Cluster, Kafka, Milena, Node, form, panics, start
from .commands import Result, milena, run
from .files import list_files
from .network import API_VERSIONS, CONSOLE, DIRECT, MONITORING, free_port, http, read_url
from .paths import CACHE, ROOT, milena_binary
from .processes import Process, proc_status
from .retries import retry_read
from .waiting import RerunnableTimeout, WaitTimeout, wait_for_value, wait_until

__all__ = [
    "API_VERSIONS", "CACHE", "CONSOLE", "DIRECT", "MONITORING", "ROOT", "Broker", "Cluster", "Kafka", "Milena", "Node", "Process",
    "RerunnableTimeout", "Result", "WaitTimeout", "form", "free_port", "http", "kafka", "list_files", "milena", "milena_binary", "panics",
    "proc_status", "read_url", "releases", "reruns", "retry_read", "run", "start", "stores", "wait_for_value", "wait_until",
]
