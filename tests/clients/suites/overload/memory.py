"""Limits a broker's memory with a cgroup, and measures its peak."""
import contextlib
import threading
import time
from collections.abc import Sequence

import harness
from harness.cgroups import Cgroup

MIB = 1 << 20


class MemoryCgroup(Cgroup):
    def __init__(self, name: str, limit_bytes: int) -> None:
        super().__init__("memory", name, {"memory.limit_in_bytes": limit_bytes}, {"memory.max": limit_bytes})
        swap, self.events = ("memory.swappiness", "memory.oom_control") if self.is_version_1 else ("memory.swap.max", "memory.events")
        if (self.path / swap).exists():
            (self.path / swap).write_text("0")

    def oom_kills(self) -> int:
        return int(dict(line.split() for line in (self.path / self.events).read_text().splitlines())["oom_kill"])


class PeakMemory(threading.Thread):
    """Tracks the highest anonymous RSS of any of the nodes.

    Sampling can miss a short peak. The kernel's peak RSS does not, but it includes file pages, so their maximum is subtracted.
    """

    def __init__(self, nodes: Sequence[harness.Broker]) -> None:
        super().__init__(daemon=True)
        self.nodes = nodes
        self.peak_kib = 0
        self.file_kib: dict[int, int] = {}

    def run(self) -> None:
        while True:
            self.sample()
            time.sleep(0.05)

    def sample(self) -> float:
        """Read the current values, and return the peak so far in MiB."""
        for pid in [node.process.pid for node in self.nodes if node.process and node.process.returncode is None]:
            # A process that has exited has no status file, or one without these fields.
            with contextlib.suppress(OSError, KeyError):
                kib = harness.proc_status(pid)
                self.file_kib[pid] = max(self.file_kib.get(pid, 0), kib["RssFile"])
                self.peak_kib = max(self.peak_kib, kib["RssAnon"], kib["VmHWM"] - self.file_kib[pid])
        return self.peak_kib / 1024
