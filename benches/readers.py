#!/usr/bin/env python3
"""Measures the time from a write to the page that waits for it, among many pages with browser tokens of different keys.

usage: benches/readers.py PILGRIMAGE [--readers N] [--rate N] [--batch N] [--seconds S] [--partitions N]
                          [--memory-limit SIZE] [--port PORT] [--storage DIR]

Starts one node on loopback. One epoll loop writes the records and reads all event streams, so this needs Linux. A record's
latency counts from the time at which it was due to be sent, and includes its flush. 10,000 readers need a hard limit of
20,000 open files.
"""

import argparse
import http.client
import json
import os
import random
import re
import resource
import select
import socket
import subprocess
import tempfile
import time
from collections import deque
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

WRITERS = 48
# Readers that connect at once.
WAVE = 100
WARMUP_SECONDS = 2
# How long the last records may take.
DRAIN_SECONDS = 10
SEQUENCE = re.compile(rb'"value":"(\d+)')
PADDING = "x" * 90


@dataclass
class Node:
    pid: int
    connection: http.client.HTTPConnection
    token: str = ""

    def call(self, method: str, path: str, body: dict[str, Any]) -> Any:
        headers = {"content-type": "application/json", "authorization": f"Bearer {self.token}"}
        self.connection.request(method, path, json.dumps(body), headers)
        response = self.connection.getresponse()
        text = response.read().decode()
        if response.status >= http.HTTPStatus.MULTIPLE_CHOICES:
            raise SystemExit(f"{method} {path}: {response.status} {text}")
        return json.loads(text)

    def connect(self) -> socket.socket:
        stream = socket.create_connection((self.connection.host, self.connection.port), timeout=60)
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return stream

    def cpu_seconds(self) -> float:
        user, system = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()[11:13]
        return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")

    def mebibytes(self, field: str) -> float:
        status = dict(line.split(":", 1) for line in Path(f"/proc/{self.pid}/status").read_text().splitlines())
        return int(status[field].split()[0]) / 1024


@contextmanager
def start(args: argparse.Namespace, storage: Path) -> Iterator[Node]:
    """Runs a node until the block ends."""
    command = [args.program, "start", "--id=bench-readers", f"--listen={args.port}", f"--storage={storage}", "--auth"]
    command += [f"--memory-limit={args.memory_limit}", "--log-level=warn"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            console = next((line for line in process.stdout or [] if "Console" in line), None)
            if console is None:
                raise SystemExit(f"the node in {storage} did not start")
            with closing(http.client.HTTPConnection(urlsplit(console.split()[-1]).netloc, timeout=60)) as connection:
                node = Node(process.pid, connection)
                login = {"username": "admin", "password": (storage / "admin-password").read_text().strip()}
                node.token = node.call("POST", "/v1/login", login)["token"]
                node.token = node.call("POST", "/v1/api-keys", {"user": "admin", "name": "bench"})["key"]
                yield node
        finally:
            process.terminate()


def open_readers(node: Node, count: int) -> list[socket.socket]:
    """An event stream for each of the keys 0 to `count`."""
    grants = ({"topic": "pages", "key": f"k{key}", "expires_in": "1h"} for key in range(count))
    tokens = [node.call("POST", "/v1/tokens", grant)["token"] for grant in grants]
    readers: list[socket.socket] = []
    for first in range(0, count, WAVE):
        for token in tokens[first : first + WAVE]:
            readers.append(node.connect())
            target = f"/v1/topics/pages/records?access_token={token}"
            readers[-1].sendall(f"GET {target} HTTP/1.1\r\nhost: localhost\r\naccept: text/event-stream\r\n\r\n".encode())
        for key in range(first, len(readers)):
            response = readers[key].recv(4096)
            if not response.startswith(b"HTTP/1.1 200"):
                raise SystemExit(f"reader {key} was refused: {response.decode()}")
    return readers


def measure(node: Node, readers: list[socket.socket], args: argparse.Namespace) -> list[float]:
    """Writes records of random keys at a fixed rate, and returns the seconds that each took to reach its reader."""
    total = int(args.rate * (WARMUP_SECONDS + args.seconds)) // args.batch * args.batch
    keys = random.choices(range(len(readers)), k=total)
    head = (
        "POST /v1/topics/pages/records HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n"
        f"authorization: Bearer {node.token}\r\ncontent-length: "
    )
    idle = deque(node.connect() for _ in range(WRITERS))
    streams = {stream.fileno(): stream for stream in [*readers, *idle]}
    key_of = {stream.fileno(): key for key, stream in enumerate(readers)}
    unparsed = dict.fromkeys(streams, b"")
    poller = select.epoll()
    for descriptor in streams:
        poller.register(descriptor, select.EPOLLIN)
    latencies: dict[int, float] = {}
    sent, began = 0, time.monotonic()

    def due(sequence: int) -> float:
        return began + sequence // args.batch * args.batch / args.rate

    while len(latencies) < total:
        now = time.monotonic()
        if due(total) + DRAIN_SECONDS < now:
            raise SystemExit(f"only {len(latencies):,} of {total:,} records arrived; {sent:,} were sent")
        while idle and sent < total and due(sent) <= now:
            records = (f'{{"key":"k{keys[n]}","value":"{n}{PADDING}"}}' for n in range(sent, sent + args.batch))
            body = f"[{','.join(records)}]"
            idle.popleft().sendall(f"{head}{len(body)}\r\n\r\n{body}".encode())
            sent += args.batch
        for descriptor, _ in poller.poll(max(due(sent) - now, 0) if idle and sent < total else 0.1):
            piece = os.read(descriptor, 65536)
            if not piece:
                raise SystemExit("the node closed a connection")
            data = unparsed[descriptor] + piece
            if descriptor in key_of:
                events, _, unparsed[descriptor] = data.rpartition(b"\n\n")
                for sequence in map(int, SEQUENCE.findall(events)):
                    if sequence in latencies or keys[sequence] != key_of[descriptor]:
                        raise SystemExit(f"record {sequence} arrived twice, or at another key's reader")
                    latencies[sequence] = time.monotonic() - due(sequence)
            elif not data.rstrip().endswith(b"}"):
                unparsed[descriptor] = data
            elif data.startswith(b"HTTP/1.1 2"):
                unparsed[descriptor] = b""
                idle.append(streams[descriptor])
            else:
                raise SystemExit(f"a write failed: {data.decode()}")
    return [seconds for sequence, seconds in latencies.items() if WARMUP_SECONDS * args.rate <= sequence]


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures the time from a write to its page.")
    parser.add_argument("program", help="a release build of pilgrimage")
    parser.add_argument("--readers", type=int, default=10_000)
    parser.add_argument("--rate", type=int, default=2_000, help="records a second")
    parser.add_argument("--batch", type=int, default=1, help="records a request")
    parser.add_argument("--seconds", type=float, default=30)
    parser.add_argument("--partitions", type=int, default=4)
    parser.add_argument("--memory-limit", default="512MiB")
    parser.add_argument("--port", type=int, default=0)
    parser.add_argument("--storage", help="a directory on the disk to measure")
    args = parser.parse_args()
    most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    with tempfile.TemporaryDirectory(dir=args.storage) as root, start(args, Path(root) / "data") as node:
        node.call("PUT", "/v1/topics/pages", {"partitions": args.partitions})
        before = node.mebibytes("RssAnon")
        readers = open_readers(node, args.readers)
        each = (node.mebibytes("RssAnon") - before) * 1024 / args.readers
        print(f"{args.readers:,} readers: {node.mebibytes('VmRSS'):.0f} MiB resident, {each:.1f} KiB each")
        cpu, own_cpu, began = node.cpu_seconds(), time.process_time(), time.monotonic()
        latencies = sorted(measure(node, readers, args))
        seconds = time.monotonic() - began
        cores, own_cores = (node.cpu_seconds() - cpu) / seconds, (time.process_time() - own_cpu) / seconds
        p50, p99, most = (1000 * latencies[int((len(latencies) - 1) * part)] for part in (0.5, 0.99, 1))
        print(f"{len(latencies):,} records at {args.rate:,} a second: p50 {p50:.1f} ms, p99 {p99:.1f} ms, max {most:.1f} ms")
        print(f"node: {cores:.2f} cores, at most {node.mebibytes('VmHWM'):.0f} MiB resident; client: {own_cores:.2f} cores")


if __name__ == "__main__":
    main()
