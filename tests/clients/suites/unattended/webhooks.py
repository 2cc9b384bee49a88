"""A producer that uses the HTTP API, and the check that each of its statuses was true."""
import collections
import contextlib
import http.client

from deployment import Deployment

from applications import Application, read_topic
from checks import equal, true

TOPIC = "webhooks"
PARTITIONS = 3
STORED, UNKNOWN = 200, 504


class Webhooks(Application):
    """Posts each number once, through the next broker."""

    def __init__(self, deployment: Deployment, name: str, pause_seconds: float) -> None:
        self.deployment = deployment
        # A request without a response has the status UNKNOWN.
        self.statuses: dict[bytes, int] = {}
        self.stored = 0
        super().__init__(name, pause_seconds)

    def progress(self) -> int:
        return self.stored

    def run(self) -> None:
        for number in self.rounds():
            value = f"{self.name} {number}"
            status = UNKNOWN
            with contextlib.suppress(OSError, http.client.HTTPException):
                port = self.deployment.http_ports[number % 3]
                status, body = self.deployment.request(port, "POST", f"/topics/{TOPIC}/raw?key={number}", value)
                true(status in (STORED, UNKNOWN, 429, 503), f"a request has failed with {body}")
            self.statuses[value.encode()] = status
            self.stored += status == STORED


def verify(deployment: Deployment, producers: list[Webhooks]) -> None:
    copies = collections.Counter(read_topic(deployment.client("shop"), TOPIC, PARTITIONS).values())
    statuses = {value: status for producer in producers for value, status in producer.statuses.items()}
    print(f"the statuses of the HTTP API: {dict(collections.Counter(statuses.values()))}", flush=True)
    allowed = {STORED: [1], UNKNOWN: [0, 1]}
    untrue = [(value, statuses.get(value), copies[value]) for value in statuses.keys() | copies.keys()
              if copies[value] not in allowed.get(statuses.get(value, 0), [0])]
    equal(untrue[:3], [], f"of {len(untrue)} values whose status does not match their number of copies")
