#!/usr/bin/env -S python3 -B
"""Measures push subscriptions: the delivery rate, the latency, the cost of idle subscriptions, and many filters on one topic.

usage: benches/push.py PILGRIMAGE [rate] [latency] [idle] [filters] [--rounds N] [--seconds S] [--subscriptions N] [--latest-per-key] [--storage DIR]

The rate needs wrk. Each measurement starts its own node on loopback. The receiver is a process of this script: an epoll loop
that reads each request whole and responds with 204.
"""

import argparse
import ctypes
import http.client
import itertools
import json
import multiprocessing
import os
import random
import re
import resource
import select
import shutil
import socket
import statistics
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any

from security import node

VALUE = "x" * 100
CONCURRENCY = 64
BACKLOG = 500_000
WARMUP_SECONDS = 0.3
LATENCY_SAMPLES = 500
IDLE_SUBSCRIPTIONS = 1000
IDLE_SECONDS = 8
FILTER_RATE = 2000
# Long enough to include the samples for health, and the positions that subscriptions store twice a minute.
FILTER_SECONDS = 30
FILTER_WRITES_PER_SECOND = 100
CONTENT_LENGTH = re.compile(rb"\r\n[Cc]ontent-[Ll]ength: *(\d+)")


class Receiver:
    """An HTTP endpoint in its own process. It shares its request count and the time of the last request."""

    def __init__(self) -> None:
        self.requests = multiprocessing.RawValue(ctypes.c_uint64)
        self.last_at = multiprocessing.RawValue(ctypes.c_double)
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=4096)
        self.url = f"http://127.0.0.1:{self.listener.getsockname()[1]}/"
        multiprocessing.get_context("fork").Process(target=self.serve, daemon=True).start()

    def serve(self) -> None:
        poll = select.epoll()
        poll.register(self.listener, select.EPOLLIN)
        unread: dict[int, bytes] = {}
        while True:
            for fd, _ in poll.poll():
                if fd not in unread:
                    accepted = self.listener.accept()[0].detach()
                    poll.register(accepted, select.EPOLLIN)
                    unread[accepted] = b""
                    continue
                try:
                    if not (data := os.read(fd, 65536)):
                        raise ConnectionError
                    data = unread[fd] + data
                    head, length = data.find(b"\r\n\r\n"), CONTENT_LENGTH.search(data)
                    if head < 0 or length is None or len(data) < head + 4 + int(length[1]):
                        unread[fd] = data
                        continue
                    unread[fd] = b""
                    self.last_at.value = time.monotonic()
                    self.requests.value += 1
                    os.write(fd, b"HTTP/1.1 204 No Content\r\n\r\n")
                except ConnectionError:
                    del unread[fd]
                    os.close(fd)

    def wait_for(self, requests: int) -> None:
        deadline = time.monotonic() + 30
        while self.requests.value < requests:
            if time.monotonic() > deadline:
                raise SystemExit(f"the receiver got {self.requests.value} of {requests} requests")
            time.sleep(0.005)


class Connection:
    """A keep-alive connection to a node."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.http = http.client.HTTPConnection(url.removeprefix("http://"), timeout=30)

    def send(self, method: str, path: str, body: Any = None) -> None:
        data = None if body is None else json.dumps(body).encode()
        self.http.request(method, f"/v1/{path}", data, {"content-type": "application/json"})

    def receive(self) -> Any:
        response = self.http.getresponse()
        body = response.read()
        if response.status >= 300:
            raise SystemExit(f"the node responded with {response.status}: {body.decode()}")
        return json.loads(body or "null")

    def call(self, method: str, path: str, body: Any = None) -> Any:
        self.send(method, path, body)
        return self.receive()

    def cpu_seconds(self) -> float:
        return self.call("GET", "node")["cpu_seconds"]


def measure_rate(args: argparse.Namespace, api: Connection, receiver: Receiver, root: Path) -> None:
    """Compares the delivery of a backlog with wrk, in alternating rounds. The receiver counts both."""
    lines = f"{VALUE}\n".encode() * BACKLOG
    subprocess.run([args.program, "produce", "backlog", f"--url={api.url}", "-q"], input=lines, check=True)
    script = root / "post.lua"
    script.write_text(f'wrk.method = "POST"\nwrk.body = "{VALUE}"\n')
    cpu_per_delivery: list[float] = []

    def sample() -> tuple[float, float]:
        """Requests per second, and the node's CPU time for each."""
        receiver.wait_for(receiver.requests.value + 1)
        time.sleep(WARMUP_SECONDS)
        cpu, began, before = api.cpu_seconds(), time.monotonic(), receiver.requests.value
        time.sleep(args.seconds)
        requests = receiver.requests.value - before
        return requests / (time.monotonic() - began), (api.cpu_seconds() - cpu) / max(requests, 1)

    def with_wrk() -> float:
        command = ["wrk", "-t1", f"-c{CONCURRENCY}", "-d1h", f"-s{script}", receiver.url]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as wrk:
            try:
                return sample()[0]
            finally:
                wrk.kill()

    def with_subscription() -> float:
        api.call("PUT", "subscriptions/rate", {"topics": ["backlog"], "url": receiver.url, "concurrency": CONCURRENCY})
        rate, cpu = sample()
        state = api.call("GET", "subscriptions/rate")
        if state["failed"] or not state["backlog"]:
            raise SystemExit(f"deliveries failed, or the backlog ran out (lower --seconds): {state}")
        api.call("DELETE", "subscriptions/rate")
        cpu_per_delivery.append(cpu)
        return rate

    rates: list[list[float]] = [[], []]
    for turn in range(args.rounds):
        for side in (turn % 2, 1 - turn % 2):
            rates[side].append((with_wrk, with_subscription)[side]())
            time.sleep(WARMUP_SECONDS)
    low, median, high = statistics.quantiles([push / wrk for wrk, push in zip(*rates, strict=True)], n=4)
    wrk, push = map(statistics.median, rates)
    print(f"Rate (goal: 0.25): {push:,.0f} deliveries/s, wrk {wrk:,.0f}; ratio {median:.2f} (quartiles {low:.2f}, {high:.2f})")
    print(f"  the node's CPU time: {statistics.median(cpu_per_delivery) * 1e6:.0f} µs per delivery")


def measure_latency(_args: argparse.Namespace, api: Connection, receiver: Receiver, _root: Path) -> None:
    """Publishes alternately to a topic with a subscription and to one with a long poll."""
    api.call("PUT", "topics/polled")
    api.call("PUT", "subscriptions/latency", {"topics": ["pushed"], "url": receiver.url, "concurrency": CONCURRENCY})
    reader = Connection(api.url)
    polled: list[float] = []
    pushed: list[float] = []
    for offset in range(LATENCY_SAMPLES):
        reader.send("GET", f"topics/polled/partitions/0/records?from={offset}&wait=10s")
        time.sleep(0.005)
        began = time.monotonic()
        api.send("POST", "topics/polled/publish?partition=0", VALUE)
        select.select([reader.http.sock], [], [])
        polled.append(time.monotonic() - began)
        if len(reader.receive()["records"]) != 1:
            raise SystemExit("the reader did not get its record")
        api.receive()

        time.sleep(0.005)
        began, before = time.monotonic(), receiver.requests.value
        api.send("POST", "topics/pushed/publish?partition=0", VALUE)
        receiver.wait_for(before + 1)
        pushed.append(receiver.last_at.value - began)
        api.receive()
    poll, push = ([1000 * value for value in statistics.quantiles(times, n=100)] for times in (polled, pushed))
    print(f"Latency (goal: p50 within 2 ms): {push[49] - poll[49]:+.2f} ms")
    print(f"  delivery: p50 {push[49]:.2f} ms, p99 {push[98]:.2f} ms; waiting reader: p50 {poll[49]:.2f} ms, p99 {poll[98]:.2f} ms")


def measure_idle(_args: argparse.Namespace, api: Connection, receiver: Receiver, _root: Path) -> None:
    """Compares a node before and after it gets subscriptions that have each delivered one record."""

    def idle_cost() -> tuple[float, float]:
        time.sleep(2)
        began, cpu = time.monotonic(), api.cpu_seconds()
        time.sleep(IDLE_SECONDS)
        return api.call("GET", "node")["memory"] / 2**20, 100 * (api.cpu_seconds() - cpu) / (time.monotonic() - began)

    api.call("POST", "topics/idle/publish", VALUE)
    memory_before, cpu_before = idle_cost()
    before = receiver.requests.value
    for n in range(IDLE_SUBSCRIPTIONS):
        api.call("PUT", f"subscriptions/idle-{n}", {"topics": ["idle"], "url": receiver.url})
    receiver.wait_for(before + IDLE_SUBSCRIPTIONS)
    memory, cpu = idle_cost()
    print(f"{IDLE_SUBSCRIPTIONS:,} idle subscriptions (goal: 50 MiB, 2 %): {memory - memory_before:+.0f} MiB, {cpu - cpu_before:+.1f} % of a core")
    print(f"  without them: {memory_before:.0f} MiB, {cpu_before:.1f} %")


def measure_filters(args: argparse.Namespace, api: Connection, receiver: Receiver, _root: Path) -> None:
    """Offers records for random customers at a steady rate, to one subscription for each: first to 10, then to all."""
    customers, orders = random.Random(0), itertools.count()

    def record(customer: int) -> dict[str, Any]:
        if args.latest_per_key:
            return {"key": f"order-{next(orders)}", "value": VALUE, "headers": {"customer": f"c{customer}"}}
        return {"key": f"c{customer}", "value": VALUE}

    def subscribe(customer: int) -> None:
        wanted = {"header": f"customer:c{customer}"} if args.latest_per_key else {"key": f"c{customer}"}
        settings = {"topics": ["events"], "url": receiver.url, "filter": wanted, "start": "latest", "latest_per_key": args.latest_per_key}
        api.call("PUT", f"subscriptions/c{customer}", settings)
        if args.latest_per_key:
            reminder = record(customer)
            reminder["headers"]["deliver-after"] = "1h"
            api.call("POST", "topics/events/records", {"records": [reminder]})

    def offer(subscriptions: int, seconds: int) -> tuple[float, float, float]:
        """Deliveries per second, the node's CPU time for each, and how long the last one came after its write."""
        size, writes = FILTER_RATE // FILTER_WRITES_PER_SECOND, seconds * FILTER_WRITES_PER_SECOND
        cpu, began, before = api.cpu_seconds(), time.monotonic(), receiver.requests.value
        for n in range(writes):
            time.sleep(max(0, began + n / FILTER_WRITES_PER_SECOND - time.monotonic()))
            records = [record(customers.randrange(subscriptions)) for _ in range(size)]
            api.call("POST", "topics/events/records", {"records": records})
        written, count = time.monotonic(), size * writes
        while receiver.requests.value < before + count:
            receiver.wait_for(receiver.requests.value + 1)
        ended = receiver.last_at.value
        return count / (ended - began), (api.cpu_seconds() - cpu) / count, max(0, ended - written)

    created, costs = 0, []
    for subscriptions, seconds in [(10, 5), (args.subscriptions, FILTER_SECONDS)]:
        for n in range(created, subscriptions):
            subscribe(n)
        created = subscriptions
        rate, cpu, late = offer(subscriptions, seconds)
        costs.append(cpu)
        print(f"{subscriptions:,} filters (goal: {FILTER_RATE:,}/s): {rate:,.0f} deliveries/s, the last {late * 1000:,.0f} ms after its write")
        print(f"  the node's CPU time: {cpu * 1e6:.0f} µs per record; its memory: {api.call('GET', 'node')['memory'] / 2**20:.0f} MiB")
    print(f"  a record costs {costs[1] / costs[0]:.1f} times as much among {created:,} as among 10")


def main() -> None:
    measurements = {"rate": measure_rate, "latency": measure_latency, "idle": measure_idle, "filters": measure_filters}
    parser = argparse.ArgumentParser(description="Measures push subscriptions.")
    parser.add_argument("program", help="a release build of pilgrimage")
    parser.add_argument("only", nargs="*", help="rate, latency, idle or filters; by default all")
    parser.add_argument("--rounds", type=int, default=5, help="of the rate; at least 2")
    parser.add_argument("--seconds", type=float, default=1.5, help="of each turn")
    parser.add_argument("--subscriptions", type=int, default=10_000, help="that filter one topic; at least 10")
    parser.add_argument("--latest-per-key", action="store_true", help="they filter by a header instead of the key, and each has a pending reminder")
    parser.add_argument("--storage", help="a directory on the disk to measure")
    args = parser.parse_args()
    if not measurements.keys() >= set(args.only) or args.rounds < 2 or args.subscriptions < 10:
        parser.error("the measurements are rate, latency, idle and filters; --rounds is at least 2, and --subscriptions at least 10")
    if "rate" in (args.only or measurements) and shutil.which("wrk") is None:
        parser.error("wrk is not installed")
    # The receiver has a connection for each idle subscription.
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    receiver = Receiver()
    for name in args.only or measurements:
        with tempfile.TemporaryDirectory(dir=args.storage) as directory, node(args.program, Path(directory) / name) as url:
            measurements[name](args, Connection(url), receiver, Path(directory))


if __name__ == "__main__":
    main()
