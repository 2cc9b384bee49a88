"""Limits a broker's memory with a cgroup, and measures its peak."""
import contextlib
import pathlib
import threading
import time
from collections.abc import Sequence

import harness

MIB = 1 << 20
CGROUPS = pathlib.Path("/sys/fs/cgroup")


class MemoryCgroup:
    """A memory cgroup of version 1 or 2. It is a child of this process's cgroup, so the limits of that one still apply."""

    def __init__(self, name: str, limit_bytes: int) -> None:
        """Create the cgroup. Raises OSError if that is not permitted, or if the memory controller is not delegated."""
        own = dict(line.split(":", 2)[1:] for line in pathlib.Path("/proc/self/cgroup").read_text().splitlines())
        if "memory" in own:
            self.path = CGROUPS / "memory" / own["memory"].lstrip("/") / name
            limit, swap, self.events = "memory.limit_in_bytes", "memory.swappiness", "memory.oom_control"
        else:
            self.path = CGROUPS / own.get("", "").lstrip("/") / name
            limit, swap, self.events = "memory.max", "memory.swap.max", "memory.events"
        self.path.mkdir()
        try:
            # The mode `r+` creates no file, so this fails in a directory that is not a cgroup.
            with open(self.path / limit, "r+") as file:
                file.write(str(limit_bytes))
            if (self.path / swap).exists():
                (self.path / swap).write_text("0")
        except OSError:
            self.remove()
            raise

    def launcher(self) -> tuple[str, ...]:
        """Return a command that enters the cgroup and executes its arguments."""
        return "sh", "-c", 'echo $$ >"$0" && exec "$@"', str(self.path / "cgroup.procs")

    def oom_kills(self) -> int:
        return int(dict(line.split() for line in (self.path / self.events).read_text().splitlines())["oom_kill"])

    def remove(self) -> None:
        self.path.rmdir()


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
