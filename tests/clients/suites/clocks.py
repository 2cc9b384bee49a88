"""Moves the wall clock of a running node with libfaketime."""
import pathlib

from harness import Node

FAKETIME = next(pathlib.Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))


def set_clock(node: Node, offset: str) -> None:
    """`offset` is relative to the real time, such as +30d."""
    node.data_dir.with_suffix(".new").write_text(offset)
    node.data_dir.with_suffix(".new").replace(node.data_dir.with_suffix(".clock"))


def control_clock(node: Node) -> None:
    """Let `set_clock` take effect from the node's next start."""
    set_clock(node, "+0")
    node.launcher = ("env", f"LD_PRELOAD={FAKETIME}", f"FAKETIME_TIMESTAMP_FILE={node.data_dir.with_suffix('.clock')}",
                     "FAKETIME_NO_CACHE=1", "FAKETIME_DONT_FAKE_MONOTONIC=1", "NO_FAKE_STAT=1")
