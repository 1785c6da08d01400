#!/usr/bin/env -S python3 -B
"""Compares single writes to three replicas with NATS JetStream or with another build, as ratios within one run.

usage: benches/nats.py PILGRIMAGE [--nats PROGRAM | --baseline OLDER] [--topics N...] [--rounds N] [--seconds S]
                       [--port FIRST] [--storage DIR] [--count]

Every turn starts a new cluster on loopback, and the sides alternate. The same client drives them all: its connections
are spread over the nodes, as by a load balancer, and each has one request in flight, for a random topic. NATS runs
twice: flushing every write, as Pilgrimage does, and with its default of a flush every two minutes. It needs
nats-server 2.10 or later. Linux only: it reads /proc. --count needs perf and root, and slows the servers down.
"""

import argparse
import json
import random
import re
import select
import shutil
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from compare import cpu_seconds
from schemas import Node

NODES = 3
CONNECTIONS = 64
VALUE = b"x" * 100
WARMUP_SECONDS = 0.5
TIMEOUT_SECONDS = 30
# The events of perf that make up a column.
COUNTS = {
    "Context switches": ["context-switches"],
    "System calls": ["raw_syscalls:sys_enter"],
    "Sends": ["syscalls:sys_enter_sendto", "syscalls:sys_enter_writev"],
    "Flushes": ["syscalls:sys_enter_fdatasync", "syscalls:sys_enter_fsync"],
}


class Turn(NamedTuple):
    records_per_second: float
    cpu_per_record: float
    p99: float
    # For each write, in the order of COUNTS; empty without --count.
    counts: list[float]


class Refused(Exception):
    """The server did not carry out a request."""


class Client:
    """A connection that has one request in flight at a time."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.buffer = b""

    def receive(self) -> None:
        piece = self.socket.recv(1 << 16)
        if not piece:
            raise ConnectionError("the server closed the connection")
        self.buffer += piece


class Http(Client):
    LENGTH = re.compile(rb"content-length: (\d+)")

    def publish(self, topic: bytes) -> None:
        head = b"POST /v1/topics/%s/publish HTTP/1.1\r\nhost: localhost\r\ncontent-type: text/plain\r\ncontent-length: %d"
        self.socket.sendall(head % (topic, len(VALUE)) + b"\r\n\r\n" + VALUE)

    def is_acknowledged(self) -> bool:
        self.receive()
        head, complete, body = self.buffer.partition(b"\r\n\r\n")
        length = self.LENGTH.search(head)
        if not complete or (length and len(body) < int(length[1])):
            return False
        self.buffer = b""
        if not head.startswith(b"HTTP/1.1 200"):
            raise Refused(body.decode())
        return True


class Nats(Client):
    def __init__(self, port: int) -> None:
        super().__init__(port)
        self.inbox = b"inbox.%d" % random.getrandbits(48)
        self.socket.sendall(b'CONNECT {"verbose":false}\r\nSUB %s 1\r\n' % self.inbox)

    def publish(self, topic: bytes, value: bytes = VALUE) -> None:
        self.socket.sendall(b"PUB %s %s %d\r\n%s\r\n" % (topic, self.inbox, len(value), value))

    def is_acknowledged(self) -> bool:
        self.receive()
        # Responses are JSON on one line, so they need not be told apart by their lengths.
        *lines, self.buffer = self.buffer.split(b"\r\n")
        if b"PING" in lines:
            self.socket.sendall(b"PONG\r\n")
        for line in lines:
            if line.startswith(b"-ERR") or b'"error"' in line:
                raise Refused(line.decode())
        return any(line.startswith(b"{") for line in lines)


class Cluster(NamedTuple):
    client: type[Http] | type[Nats]
    pids: list[int]


def retry(what: str, attempt: Callable[[], object]) -> None:
    """Calls `attempt` until it returns a true value."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        with suppress(OSError, Refused):
            if attempt():
                return
        time.sleep(0.1)
    raise SystemExit(f"timed out waiting for {what}")


@contextmanager
def running(*command: str) -> Iterator[int]:
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            yield process.pid
        finally:
            process.terminate()


@contextmanager
def pilgrimage(program: str, ports: range, topics: list[bytes], directory: Path) -> Iterator[Cluster]:
    flags = [f"--nodes={NODES}", f"--listen={ports.start}", f"--peer-listen={ports.stop}", "--log-level=error"]
    with running(program, "start", "--id=bench-nats", f"--storage={directory / 'node1'}", *flags) as pid:
        retry("Pilgrimage to start", lambda: all(is_ready(port) for port in ports))
        node = Node(f"http://127.0.0.1:{ports.start}", pid)
        for topic in topics:
            node.call("PUT", f"/v1/topics/{topic.decode()}", {"partitions": 1, "replication_factor": NODES})
            node.call("POST", f"/v1/topics/{topic.decode()}/publish", "first")
        yield Cluster(Http, [pid])


def is_ready(port: int) -> bool:
    client = Http(port)
    with client.socket:
        client.socket.sendall(b"GET /readyz HTTP/1.1\r\nhost: localhost\r\n\r\n")
        return any(client.is_acknowledged() for _ in range(10))


def nats_request(port: int, subject: bytes, value: bytes) -> bool:
    client = Nats(port)
    with client.socket:
        # Until a stream has a leader, its requests get no response.
        client.socket.settimeout(1)
        client.publish(subject, value)
        return any(client.is_acknowledged() for _ in range(10))


def create_stream(port: int, name: bytes) -> None:
    stream = json.dumps({"name": name.decode(), "num_replicas": NODES, "storage": "file"}).encode()
    retry("NATS to create a stream", partial(nats_request, port, b"$JS.API.STREAM.CREATE." + name, stream))
    retry("a stream of NATS to take writes", partial(nats_request, port, name, b"first"))


@contextmanager
def nats(program: str, sync: str, ports: range, topics: list[bytes], directory: Path) -> Iterator[Cluster]:
    routes = [f"nats://127.0.0.1:{port + NODES}" for port in ports]
    with ExitStack() as stack:
        pids = []
        for port in ports:
            settings = {
                "server_name": f"node{port}",
                "listen": f"127.0.0.1:{port}",
                "log_file": str(directory / f"{port}.log"),
                "jetstream": {"store_dir": str(directory / str(port)), "sync_interval": sync},
                "cluster": {"name": "bench", "listen": f"127.0.0.1:{port + NODES}", "routes": routes},
            }
            file = directory / f"{port}.json"
            file.write_text(json.dumps(settings, indent=1))
            pids.append(stack.enter_context(running(program, "--config", str(file))))
        # Each stream takes a while to elect its leader.
        with ThreadPoolExecutor(20) as pool:
            list(pool.map(partial(create_stream, ports.start), topics))
        yield Cluster(Nats, pids)


def send_for(clients: list[Http | Nats], topics: list[bytes], seconds: float) -> list[float]:
    """Returns the latency of each write."""
    by_descriptor = {client.socket.fileno(): client for client in clients}
    deadline, latencies = time.monotonic() + seconds, []
    sent = dict.fromkeys(by_descriptor, time.monotonic())
    with select.epoll() as poll:
        for descriptor, client in by_descriptor.items():
            poll.register(descriptor, select.EPOLLIN)
            client.publish(random.choice(topics))
        while sent:
            events = poll.poll(TIMEOUT_SECONDS)
            if not events:
                raise SystemExit(f"{len(sent)} writes got no response")
            for descriptor, _ in events:
                client = by_descriptor[descriptor]
                if client.is_acknowledged():
                    now = time.monotonic()
                    latencies.append(now - sent.pop(descriptor))
                    if now < deadline:
                        sent[descriptor] = now
                        client.publish(random.choice(topics))
    return latencies


@contextmanager
def counting(pids: list[int], totals: list[int]) -> Iterator[None]:
    """Adds the COUNTS of these processes and their children to `totals`."""
    parents = ",".join(map(str, pids))
    children = subprocess.run(["pgrep", "-P", parents], stdout=subprocess.PIPE, text=True, check=False).stdout.split()
    events = ",".join(event for column in COUNTS.values() for event in column)
    # perf counts while its command runs. This one reports that it has started, and ends with its input.
    command = ["perf", "stat", "-x,", "--log-fd=1", "-e", events, "-p", ",".join([parents, *children]), "--", "sh", "-c", "echo; cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as perf:
        if not (perf.stdout and perf.stdout.readline()):
            raise SystemExit("perf stat did not start")
        yield
        counted = {event: int(count) for count, event in re.findall(r"(?m)^(\d+),,([^,]+)", perf.communicate()[0])}
    totals.extend(sum(counted[event] for event in column) for column in COUNTS.values())


def measure(cluster: Cluster, ports: range, topics: list[bytes], seconds: float, counts: bool) -> Turn:
    totals: list[int] = []
    with ExitStack() as stack:
        clients = [cluster.client(ports[index % NODES]) for index in range(CONNECTIONS)]
        for client in clients:
            stack.enter_context(client.socket)
            # With a timeout, Python polls before every call.
            client.socket.settimeout(None)
        send_for(clients, topics, WARMUP_SECONDS)
        if counts:
            stack.enter_context(counting(cluster.pids, totals))
        cpu, began = sum(map(cpu_seconds, cluster.pids)), time.monotonic()
        latencies = send_for(clients, topics, seconds)
        elapsed, cpu = time.monotonic() - began, sum(map(cpu_seconds, cluster.pids)) - cpu
    writes = len(latencies)
    return Turn(writes / elapsed, cpu / writes, statistics.quantiles(latencies, n=100)[-1], [total / writes for total in totals])


def compare(args: argparse.Namespace, count: int) -> None:
    sides = {"Pilgrimage": partial(pilgrimage, args.program)}
    if args.baseline:
        sides["Baseline"] = partial(pilgrimage, args.baseline)
    else:
        sides["NATS, flushed"] = partial(nats, args.nats, "always")
        sides["NATS, unflushed"] = partial(nats, args.nats, "2m")
    ports, topics = range(args.port, args.port + NODES), [b"t%d" % index for index in range(count)]
    turns: dict[str, list[Turn]] = {name: [] for name in sides}
    for turn in range(args.rounds):
        for name in reversed(sides) if turn % 2 else sides:
            with tempfile.TemporaryDirectory(dir=args.storage) as directory, sides[name](ports, topics, Path(directory)) as cluster:
                try:
                    turns[name].append(measure(cluster, ports, topics, args.seconds, args.count))
                except (Refused, OSError) as error:
                    raise SystemExit(f"a write to {name} failed: {error}") from error
    for name, results in turns.items():
        rate, cpu, p99, *counts = map(statistics.median, zip(*([*it[:3], *it.counts] for it in results), strict=True))
        ratios = [ours.records_per_second / theirs.records_per_second for ours, theirs in zip(turns["Pilgrimage"], results, strict=True)]
        ratio = "" if name == "Pilgrimage" else f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
        print(f"| {count} | {name} | {rate:,.0f} | {cpu * 1e6:.0f} µs | {p99 * 1e3:.0f} ms | {ratio} |", *(f"{it:.2f} |" for it in counts), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description="Compares single writes to three replicas with NATS JetStream or another build.")
    parser.add_argument("program", help="a release build of pilgrimage")
    other = parser.add_mutually_exclusive_group()
    other.add_argument("--nats", metavar="PROGRAM", default="nats-server", help="default: nats-server on the PATH")
    other.add_argument("--baseline", metavar="OLDER", help="a build of pilgrimage to compare with, instead of NATS")
    parser.add_argument("--topics", type=int, nargs="+", default=[100, 1], metavar="N")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=3, help="of each turn")
    parser.add_argument("--port", type=int, default=18080, metavar="FIRST", help=f"the first of {2 * NODES} free ports")
    parser.add_argument("--storage", help="a directory on the disk to measure")
    parser.add_argument("--count", action="store_true", help="also count the context switches and system calls of a write")
    args = parser.parse_args()
    if min(args.rounds, args.seconds, *args.topics) < 1:
        parser.error("--topics, --rounds and --seconds must be at least 1")
    for program in ["pgrep", args.program, args.baseline or args.nats, *["perf"] * args.count]:
        if not shutil.which(program):
            parser.error(f"cannot find the program {program}")
    if not args.baseline:
        version = subprocess.check_output([args.nats, "--version"], text=True).strip()
        if tuple(map(int, re.findall(r"\d+", version))) < (2, 10):
            parser.error(f"{version} cannot flush every write: install version 2.10 or later")
    # A server that is there already would get the load.
    for port in range(args.port, args.port + 2 * NODES):
        try:
            socket.create_server(("127.0.0.1", port)).close()
        except (OSError, OverflowError) as error:
            parser.error(f"cannot use port {port}, so set --port: {error}")
    header = ["Topics", "Server", "Records/s", "CPU per record", "p99", "Pilgrimage's ratio to it (range)", *(COUNTS if args.count else [])]
    print(f"| {' | '.join(header)} |\n|{'---|' * len(header)}", flush=True)
    for count in args.topics:
        compare(args, count)


if __name__ == "__main__":
    main()
