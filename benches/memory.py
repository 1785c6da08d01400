#!/usr/bin/env python3
"""Measures the memory of an idle node, of idle readers and of idle partitions, and the cost of one more topic.

usage: benches/memory.py PILGRIMAGE [--only CASE] [--readers N] [--partitions N] [--topics N] [--storage DIR]

Each case starts its own node on loopback. Memory is the resident set (`VmRSS`), so this needs Linux.
"""

import argparse
import http.client
import json
import os
import resource
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

# Idle blocking threads exit after 10 s, and the allocator returns freed memory a moment later.
SETTLE_SECONDS = 13
# Topic creations that are timed on each of the two nodes.
SAMPLES = 200
# Connections that create the other topics, so that they share flushes.
WRITERS = 32


@dataclass
class Node:
    process: subprocess.Popen[str]
    connection: http.client.HTTPConnection

    def call(self, method: str, path: str, body: dict[str, Any]) -> None:
        self.connection.request(method, path, json.dumps(body), {"content-type": "application/json"})
        response = self.connection.getresponse()
        text = response.read().decode()
        if response.status >= http.HTTPStatus.MULTIPLE_CHOICES:
            raise SystemExit(f"{method} {path}: {response.status} {text}")

    def create_topic(self, name: str, partitions: int = 1) -> float:
        """Returns the seconds it took."""
        start = time.perf_counter()
        self.call("PUT", f"/v1/topics/{name}", {"partitions": partitions})
        return time.perf_counter() - start

    def create_topics(self, numbers: range) -> None:
        """Uses a connection of its own, so several threads may call it."""
        with closing(http.client.HTTPConnection(self.connection.host, self.connection.port, timeout=60)) as connection:
            for number in numbers:
                Node(self.process, connection).create_topic(f"topic-{number}")

    def cpu_seconds(self) -> float:
        user, system = Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()[11:13]
        return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")

    def report_memory(self, title: str) -> None:
        time.sleep(SETTLE_SECONDS)
        status = dict(line.split(":", 1) for line in Path(f"/proc/{self.process.pid}/status").read_text().splitlines())
        total, heap, peak = (int(status[field].split()[0]) / 1024 for field in ("VmRSS", "RssAnon", "VmHWM"))
        print(f"{title}: {total:.0f} MiB ({heap:.0f} anonymous, {total - heap:.0f} mapped files; peak {peak:.0f})")


@contextmanager
def start(program: str, storage: Path) -> Iterator[Node]:
    """Runs a node until the block ends."""
    command = [program, "start", f"--id=bench-{storage.name}", "--listen=0", f"--storage={storage}", "--log-level=warn"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            console = next((line for line in process.stdout or [] if "Console" in line), None)
            if console is None:
                raise SystemExit(f"the node in {storage} did not start")
            with closing(http.client.HTTPConnection(urlsplit(console.split()[-1]).netloc, timeout=60)) as connection:
                yield Node(process, connection)
        finally:
            process.terminate()


def idle(args: argparse.Namespace, storage: Path) -> None:
    with start(args.program, storage) as node:
        node.report_memory("An idle node")


def readers(args: argparse.Namespace, storage: Path) -> None:
    with start(args.program, storage) as node, ExitStack() as stack:
        node.create_topic("events")
        address = (node.connection.host, node.connection.port)
        streams = []
        for _ in range(args.readers):
            reader = stack.enter_context(socket.create_connection(address, timeout=60))
            reader.sendall(b"GET /v1/topics/events/records HTTP/1.1\r\nHost: localhost\r\n")
            reader.sendall(b"Accept: text/event-stream\r\n\r\n")
            streams.append(stack.enter_context(reader.makefile("rb")))
            if b" 200 " not in (status := streams[-1].readline()):
                raise SystemExit(f"reader {len(streams)} got {status!r}; is the limit of open files high enough?")
        # A reader that has received a record may hold buffers that a new one does not.
        node.call("POST", "/v1/topics/events/records", {"records": [{"value": "wake up"}]})
        if not all(any(b"wake up" in line for line in stream) for stream in streams):
            raise SystemExit("a reader did not receive the record")
        node.report_memory(f"{args.readers:,} idle SSE readers")


def partitions(args: argparse.Namespace, storage: Path) -> None:
    title = f"{args.partitions:,} idle partitions with a record each"
    with start(args.program, storage) as node:
        for first in range(0, args.partitions, 100):
            count = min(100, args.partitions - first)
            node.create_topic(f"topic-{first}", count)
            records = [{"partition": partition, "value": "x" * 100} for partition in range(count)]
            node.call("POST", f"/v1/topics/topic-{first}/records", {"records": records})
        node.report_memory(title)
        node.process.kill()
    killed = time.perf_counter()
    with start(args.program, storage) as node:
        node.report_memory(f"The same after kill -9, ready in {time.perf_counter() - killed:.1f} s")


def topics(args: argparse.Namespace, storage: Path) -> None:
    # An empty node and a full one take turns, so that a slow disk affects both alike.
    with start(args.program, storage / "empty") as empty, start(args.program, storage / "full") as full:
        with ThreadPoolExecutor(WRITERS) as pool:
            list(pool.map(full.create_topics, (range(n, args.topics - SAMPLES, WRITERS) for n in range(WRITERS))))
        before = (empty.cpu_seconds(), full.cpu_seconds())
        pairs = [(empty.create_topic(f"timed-{n}"), full.create_topic(f"timed-{n}")) for n in range(SAMPLES)]
        cpu = [(node.cpu_seconds() - used) / SAMPLES for node, used in zip((empty, full), before, strict=True)]
    latency = [statistics.median(times) for times in zip(*pairs, strict=True)]
    for measure, (first, last) in (("median latency", latency), ("CPU time", cpu)):
        times = f"{1000 * first:.2f} ms at first, {1000 * last:.2f} ms at {args.topics:,}"
        print(f"Creating a topic, {measure}: {times}, ratio {last / first:.2f}")


def main() -> None:
    cases = {case.__name__: case for case in (idle, readers, partitions, topics)}
    parser = argparse.ArgumentParser(description="Measures a node's memory and the cost of one more topic.")
    parser.add_argument("program", help="a release build of pilgrimage")
    parser.add_argument("--only", choices=cases, action="append", help="run this case; may be repeated")
    parser.add_argument("--readers", type=int, default=5000)
    parser.add_argument("--partitions", type=int, default=10000)
    parser.add_argument("--topics", type=int, default=5000)
    parser.add_argument("--storage", help="a directory on the disk to measure")
    args = parser.parse_args()
    _, open_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (open_files, open_files))
    with tempfile.TemporaryDirectory(dir=args.storage) as root:
        for name in args.only or cases:
            cases[name](args, Path(root) / name)


if __name__ == "__main__":
    main()
