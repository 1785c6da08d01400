"""Restarts a node in other surroundings."""

from pathlib import Path

from harness import BINARY, Node


def restart(node: Node, *wrapper: str) -> None:
    """`wrapper` goes in front of the node's command, in place of an earlier one."""
    node.stop()
    node.command = [*wrapper, *node.command[node.command.index(BINARY) :]]
    node.start()


def restart_with_clock(node: Node, offset: str) -> None:
    library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
    restart(node, "env", f"LD_PRELOAD={library}", f"FAKETIME={offset}", "FAKETIME_DONT_FAKE_MONOTONIC=1", "NO_FAKE_STAT=1")
