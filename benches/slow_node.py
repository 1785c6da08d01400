#!/usr/bin/env -S python3 -B
"""Measures writes to three nodes on loopback while the disk of one is slow, and while it hangs.

strace delays that node's flushes, so this needs root. Each measurement has a new cluster, and its slow node is the
controller and leads a third of the partitions.
"""

import argparse
import http.client
import json
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from security import call

PARTITIONS = 6
INTERVAL = 0.02


class Node(NamedTuple):
    pid: int
    address: str
    peers: str


class Write(NamedTuple):
    """A record that was sent until it was acknowledged. Times are seconds."""

    start: float
    duration: float


@contextmanager
def node(program: str, storage: Path, *flags: str) -> Iterator[Node]:
    command = [program, "start", f"--id=bench-{storage.name}", "--listen=0", f"--storage={storage}", "--log-level=error"]
    with subprocess.Popen([*command, *flags], stdout=subprocess.PIPE, text=True) as process:
        try:
            lines = (line.split()[-1] for line in process.stdout or [] if line.split()[:1] in (["Console"], ["Peers"]))
            yield Node(process.pid, next(lines).split("/")[2], next(lines))
        finally:
            process.kill()


@contextmanager
def cluster(args: argparse.Namespace) -> Iterator[list[Node]]:
    with tempfile.TemporaryDirectory(dir=args.storage) as directory, ExitStack() as stack:
        first = stack.enter_context(node(args.program, Path(directory) / "0"))
        join = [f"--join={first.peers}", f"--cluster-secret-file={directory}/0/cluster.key"]
        nodes = [first, *(stack.enter_context(node(args.program, Path(directory) / name, *join)) for name in "12")]
        while sum(it["voter"] for it in status(first)["nodes"]) < len(nodes):
            time.sleep(0.1)
        call("PUT", f"http://{first.address}/v1/topics/t", {"partitions": PARTITIONS, "replication_factor": 3})
        write(nodes[1], 2)
        yield nodes


def status(at: Node) -> dict[str, list[dict[str, bool]]]:
    connection = http.client.HTTPConnection(at.address)
    connection.request("GET", "/v1/cluster")
    return json.load(connection.getresponse())


@contextmanager
def flushes_take(slow: Node, milliseconds: int) -> Iterator[None]:
    delay = f"inject=fdatasync,fsync:delay_exit={milliseconds}ms"
    command = ["strace", "-f", "--quiet=all", "-o/dev/null", "-etrace=fdatasync,fsync", f"-e{delay}", f"-p{slow.pid}"]
    with subprocess.Popen(command) as strace:
        try:
            yield
        finally:
            strace.kill()


def write(through: Node, seconds: float) -> list[Write]:
    """Writes to each partition in a thread of its own, with a pause after each record."""
    began = time.monotonic()

    def produce(partition: int) -> list[Write]:
        connection, writes = http.client.HTTPConnection(through.address, timeout=30), []
        while (start := time.monotonic()) < began + seconds:
            while True:
                connection.request("POST", f"/v1/topics/t/publish?partition={partition}", b"x" * 100)
                response = connection.getresponse()
                response.read()
                if response.status == http.HTTPStatus.OK:
                    break
                if time.monotonic() > start + 60:
                    raise SystemExit(f"partition {partition} refuses writes with {response.status}")
            writes.append(Write(start - began, time.monotonic() - start))
            time.sleep(INTERVAL)
        return writes

    with ThreadPoolExecutor(PARTITIONS) as pool:
        return [each for writes in pool.map(produce, range(PARTITIONS)) for each in writes]


def p99(writes: list[Write]) -> float:
    return statistics.quantiles([it.duration for it in writes], n=100, method="inclusive")[98]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="a release build of pilgrimage")
    parser.add_argument("--flush-ms", type=int, default=100, help="how long a flush of the slow disk takes")
    parser.add_argument("--seconds", type=float, default=10, help="for how long each p99 is measured")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--storage", help="a directory on the disk to measure")
    args = parser.parse_args()
    for _ in range(args.rounds):
        with cluster(args) as nodes:
            healthy = p99(write(nodes[1], args.seconds))
            with flushes_take(nodes[0], args.flush_ms):
                slow = p99([it for it in write(nodes[1], 10 + args.seconds) if it.start >= 10])
        print(f"slow disk: p99 is {1000 * slow:.1f} ms after 10 s, {slow / healthy:.2f} times the healthy cluster's")
        with cluster(args) as nodes, flushes_take(nodes[0], 600_000):
            print(f"hung disk: the longest write takes {max(it.duration for it in write(nodes[1], 8)):.2f} s")


if __name__ == "__main__":
    main()
