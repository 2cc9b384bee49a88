"""Counts how often running brokers call functions of their binary, with the kernel's uprobes. It needs root, x86-64 and binutils."""
import ctypes
import os
import pathlib
import re
import struct
import subprocess
from collections.abc import Sequence

import harness

PERF_EVENT_OPEN = 298
PERF_FLAG_FD_CLOEXEC = 8
ATTRIBUTE_BYTES = 72
UPROBE_TYPE = pathlib.Path("/sys/bus/event_source/devices/uprobe/type")
# The threads that run actors.
ARBITERS = ("milena", "actix")


def file_positions(binary: str, pattern: str) -> set[int]:
    """Return where the functions whose names match start in the file."""
    symbols = subprocess.check_output(["nm", "--demangle", binary], text=True)
    sections = subprocess.check_output(["objdump", "--section-headers", binary], text=True)
    [(address, position)] = re.findall(r" \.text +\w+ +(\w+) +\w+ +(\w+)", sections)
    found = re.findall(rf"^(\w+) [tT] (?:{pattern})$", symbols, re.MULTILINE)
    return {int(start, 16) - int(address, 16) + int(position, 16) for start in found}


def open_counter(binary: str, position: int, thread: int) -> int:
    path = ctypes.create_string_buffer(os.fsencode(binary))
    attribute = struct.pack("II48xQQ", int(UPROBE_TYPE.read_text()), ATTRIBUTE_BYTES, ctypes.addressof(path), position)
    descriptor = ctypes.CDLL(None, use_errno=True).syscall(PERF_EVENT_OPEN, attribute, thread, -1, -1, PERF_FLAG_FD_CLOEXEC)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), f"cannot set a uprobe: {os.strerror(ctypes.get_errno())}")
    return int(descriptor)


class CallCounter:
    """The calls of the functions whose names match a pattern, on the arbiters of some nodes."""

    def __init__(self, nodes: Sequence[harness.Broker], pattern: str) -> None:
        binary = str(harness.milena_binary())
        positions = file_positions(binary, pattern)
        if not positions:
            raise OSError(f"{binary} has no function {pattern}; use a release build")
        threads = [thread for node in nodes for thread in (node.proc_dir / "task").iterdir()
                   if (thread / "comm").read_text().startswith(ARBITERS)]
        self.counters = [open_counter(binary, position, int(thread.name)) for thread in threads for position in positions]

    def total(self) -> int:
        return sum(struct.unpack("Q", os.read(counter, 8))[0] for counter in self.counters)

    def close(self) -> None:
        for counter in self.counters:
            os.close(counter)
