"""The faults of the unattended cluster. Each lasts for a `with` block, and ends without a command to the cluster."""
import contextlib
import dataclasses
import random
import shutil
from collections.abc import Callable, Iterator

from deployment import Deployment, log_dir

import harness
from certificates import DAY, issue
from clocks import set_clock
from harness import Node, wait_until
from volumes import MIB, cut_power, flip, take_bytes


@dataclasses.dataclass(frozen=True)
class Fault:
    name: str
    inject: Callable[[Deployment, Node], contextlib.AbstractContextManager[None]]
    # The kinds of problems, of which the health check must report one.
    kinds: tuple[str, ...]
    # Whether that problem must name the node.
    is_of_node: bool = True
    # Two faults of the same resource do not overlap.
    resource: str = ""


@contextlib.contextmanager
def full_disk(_: Deployment, node: Node) -> Iterator[None]:
    ballast = node.data_dir / "ballast"
    size = ballast.stat().st_size
    harness.run("fallocate", "--offset", size, "--length", shutil.disk_usage(node.data_dir).free - 20 * MIB, ballast)
    take_bytes(node.data_dir)
    yield
    harness.run("truncate", "-s", size, ballast)


@contextlib.contextmanager
def expiring_certificate(_: Deployment, node: Node) -> Iterator[None]:
    issue(node, 3600)
    yield
    issue(node, 100 * DAY)


@contextlib.contextmanager
def slow_links(deployment: Deployment, _: Node) -> Iterator[None]:
    deployment.links.round_trip = 0.7
    yield
    deployment.links.round_trip = 0


def wrong_clock(offset: str) -> Callable[[Deployment, Node], contextlib.AbstractContextManager[None]]:
    @contextlib.contextmanager
    def inject(_: Deployment, node: Node) -> Iterator[None]:
        set_clock(node, offset)
        yield
        set_clock(node, "+0")
    return inject


@contextlib.contextmanager
def stopped_store(deployment: Deployment, _: Node) -> Iterator[None]:
    deployment.store.kill()
    yield
    deployment.store.start()


@contextlib.contextmanager
def hanging_store(deployment: Deployment, _: Node) -> Iterator[None]:
    deployment.store.pause()
    yield
    deployment.store.resume()


@contextlib.contextmanager
def power_loss(_: Deployment, node: Node) -> Iterator[None]:
    cut_power(node)
    yield
    node.spawn()


@contextlib.contextmanager
def total_power_loss(deployment: Deployment, _: Node) -> Iterator[None]:
    cut_power(*deployment.nodes)
    yield
    for node in deployment.nodes:
        node.spawn()


@contextlib.contextmanager
def flipped_bit(node: Node, choices: random.Random) -> Iterator[None]:
    """Damage a record of `orders`. After the block, wait until the node has the record again."""
    segment = choices.choice(sorted(it for it in log_dir(node).glob("orders-*/*.log") if it.stat().st_size > 5000))
    intact = segment.read_bytes()
    position = intact.index(b" xxxxxxxxxx", choices.randrange(len(intact) // 2))
    record = intact[position - 6:position + 11]
    flip(segment, position + 5)
    # A power loss must not undo it.
    harness.run("sync", segment)
    yield

    def is_repaired() -> bool:
        with contextlib.suppress(FileNotFoundError):
            return any(record in it.read_bytes() for it in segment.parent.glob("*.log"))
        return False
    wait_until(f"{segment} is repaired", is_repaired, seconds=180, every=1)


FAULTS = [
    Fault("a full disk", full_disk, ("disk-full", "disk-stalled")),
    Fault("an expiring certificate", expiring_certificate, ("certificate-expiring",)),
    Fault("slow links", slow_links, ("quorum-slow",), is_of_node=False),
    Fault("a clock that is a month ahead", wrong_clock("+30d"), ("wrong-clock",), resource="clock"),
    Fault("a clock that is five hours behind", wrong_clock("-5h"), ("wrong-clock",), resource="clock"),
    Fault("a stopped object store", stopped_store, ("object-store",), is_of_node=False, resource="store"),
    Fault("a hanging object store", hanging_store, ("object-store",), is_of_node=False, resource="store"),
    Fault("a power loss", power_loss, ("broker-fenced", "broker-unresponsive"))]
TOTAL_POWER_LOSS = Fault("a power loss of all nodes", total_power_loss, ("unreachable",), is_of_node=False)
