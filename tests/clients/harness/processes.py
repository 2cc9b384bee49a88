"""A child process with a log file: its start, its signals, and its resource usage from /proc."""
import atexit
import os
import pathlib
import signal
import subprocess
import time
from collections.abc import Sequence
from typing import Any

from .waiting import RerunnableTimeout, WaitTimeout, wait_until


def proc_status(pid: int) -> dict[str, int]:
    """Return the numeric fields of /proc/PID/status. Sizes are in KiB."""
    rows = [line.split() for line in pathlib.Path(f"/proc/{pid}/status").read_text().splitlines()]
    return {row[0].rstrip(":"): int(row[1]) for row in rows if len(row) > 1 and row[1].isdigit()}


class Process:
    """A program that can be launched repeatedly. It is killed when this interpreter exits."""

    start_seconds: float = 120
    stop_seconds: float = 120
    # The interval between the readiness probes of a start.
    probe_seconds = 0.2

    def __init__(self, name: str, log: pathlib.Path) -> None:
        self.name = name
        self.log = log
        self.log_start = 0
        self.is_paused = False
        self.process: subprocess.Popen[Any] | None = None
        atexit.register(self.kill)

    def launch(self, command: Sequence[object], **options: Any) -> None:
        """Start the process without waiting. `options` are those of `subprocess.Popen`."""
        with open(self.log, "ab") as log:
            self.log_start = log.tell()
            options = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, **options}
            self.is_paused = False
            self.launched_at = time.perf_counter()
            self.process = subprocess.Popen([str(word) for word in command], **options)

    def is_ready(self) -> bool:
        """Probe the process once. A server overrides this method."""
        return True

    def wait_until_ready(self, seconds: float | None = None) -> None:
        """Wait for `is_ready`. It fails at once if the process exits, and kills the process at the deadline."""
        def probe() -> bool:
            is_ready = self.is_ready()
            if self.has_exited():
                raise RuntimeError(f"{self.name} exited with status {self.child.returncode}, see {self.log}: {self.output()[-400:]}")
            return is_ready
        try:
            wait_until(f"{self.name} is ready, see {self.log}", probe, seconds=seconds or self.start_seconds, every=self.probe_seconds,
                       raises=RerunnableTimeout)
        except WaitTimeout:
            self.kill()
            raise

    @property
    def child(self) -> subprocess.Popen[Any]:
        if self.process is None:
            raise RuntimeError(f"{self.name} has not been started")
        return self.process

    def output(self) -> str:
        """Return what the process has logged since its last start."""
        return self.log.read_bytes()[self.log_start:].decode(errors="replace")

    def has_exited(self) -> bool:
        return self.process is None or self.process.poll() is not None

    def stop(self, number: signal.Signals = signal.SIGTERM, seconds: float | None = None) -> float:
        """Send the signal, and return the milliseconds until the process exited. At the deadline, kill it and fail."""
        if self.has_exited():
            return 0.0
        began = time.perf_counter()
        self.child.send_signal(number)
        try:
            self.child.wait(seconds or self.stop_seconds)
        except subprocess.TimeoutExpired:
            self.kill()
            raise RuntimeError(f"{self.name} did not stop within {seconds or self.stop_seconds} s, see {self.log}") from None
        return (time.perf_counter() - began) * 1000

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def pause(self) -> None:
        self.child.send_signal(signal.SIGSTOP)
        self.is_paused = True

    def resume(self) -> None:
        self.child.send_signal(signal.SIGCONT)
        self.is_paused = False

    @property
    def proc_dir(self) -> pathlib.Path:
        return pathlib.Path(f"/proc/{self.child.pid}")

    def cpu_ns(self) -> int:
        """Return the user and system time of all threads, including exited ones. Linux derives the clock's id from the pid."""
        return time.clock_gettime_ns(~self.child.pid << 3 | 2)

    def user_and_system_ns(self) -> tuple[int, int]:
        """Return user and system time separately. The kernel reports them in ticks of 10 ms."""
        fields = (self.proc_dir / "stat").read_text().rpartition(")")[2].split()
        tick_ns = 1_000_000_000 // os.sysconf("SC_CLK_TCK")
        return int(fields[11]) * tick_ns, int(fields[12]) * tick_ns

    def resident_kib(self) -> int:
        return proc_status(self.child.pid)["VmRSS"]

    def anonymous_kib(self) -> int:
        return proc_status(self.child.pid)["RssAnon"]

    def open_files(self) -> int:
        return len(os.listdir(self.proc_dir / "fd"))
