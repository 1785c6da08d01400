#!/usr/bin/env python3
"""Measures the time to load the ten records of one key from a large topic, and what such loads cost writers.

usage: benches/history.py PILGRIMAGE [--records N] [--loads N] [--partitions N] [--memory-limit SIZE] [--port PORT]
                          [--storage DIR]

Starts one node on loopback, and measures a topic with a tenth of the records, one with all of them, and that one again
after a restart. A load is an event stream with a browser token, on a new connection. The page cache stays warm.
"""

import argparse
import random
import tempfile
import time
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from http import HTTPStatus
from pathlib import Path

from readers import Node, start

HISTORY = 10
BATCH = 1000
FIRST_LOADS = 32
VALUE = "x" * 90
# Writes are compared with this many loads a second and with none.
LOAD_RATE = 20
WRITE_ROUNDS = 4


def write(node: Node, topic: str, keys: range) -> float:
    """Writes one record for each key, and returns the seconds that the request took."""
    body = "[" + ",".join(f'{{"key":"k{key}","value":"{VALUE}"}}' for key in keys) + "]"
    headers = {"content-type": "application/json", "authorization": f"Bearer {node.token}"}
    began = time.perf_counter()
    node.connection.request("POST", f"/v1/topics/{topic}/records", body.encode(), headers)
    response = node.connection.getresponse()
    text = response.read().decode()
    if response.status >= HTTPStatus.MULTIPLE_CHOICES:
        raise SystemExit(f"a write failed: {response.status} {text}")
    return time.perf_counter() - began


def grant(node: Node, topic: str, keys: int, count: int) -> list[str]:
    """The URLs of the histories of random keys."""
    grants = ({"topic": topic, "key": f"k{random.randrange(keys)}"} for _ in range(count))
    tokens = (node.call("POST", "/v1/tokens", body)["token"] for body in grants)
    return [f"/v1/topics/{topic}/records?from=-1h&access_token={token}" for token in tokens]


def load(node: Node, url: str) -> float:
    """The milliseconds until a page has its history."""
    began, text = time.perf_counter(), b""
    with node.connect() as stream:
        stream.sendall(f"GET {url} HTTP/1.1\r\nhost: localhost\r\naccept: text/event-stream\r\n\r\n".encode())
        while text.count(VALUE.encode()) < HISTORY:
            piece = stream.recv(65536)
            text += piece
            if not piece or not text.startswith(b"HTTP/1.1 200"):
                raise SystemExit(f"a load failed: {text!r}")
    return 1000 * (time.perf_counter() - began)


def measure(node: Node, title: str, urls: list[str]) -> float:
    """Prints the times of these loads, and returns their median."""
    times = sorted(load(node, url) for url in urls)
    median, p99 = times[len(times) // 2], times[len(times) * 99 // 100]
    print(f"{title}: p50 {median:.1f} ms, p99 {p99:.1f} ms, slowest {times[-1]:.1f} ms", flush=True)
    return median


def fill_and_measure(node: Node, topic: str, keys: int, args: argparse.Namespace) -> float:
    node.call("PUT", f"/v1/topics/{topic}", {"partitions": args.partitions})
    for _ in range(HISTORY):
        for first in range(0, keys, BATCH):
            write(node, topic, range(first, min(keys, first + BATCH)))
    with ThreadPoolExecutor(FIRST_LOADS) as pool:
        slowest = max(pool.map(partial(load, node), grant(node, topic, keys, FIRST_LOADS)))
    print(f"{keys * HISTORY:,} records: {FIRST_LOADS} first loads at once took {slowest:.0f} ms")
    return measure(node, "  later loads", grant(node, topic, keys, args.loads))


def write_rate(node: Node, topic: str, keys: int, loads: int) -> float:
    """Writes other keys for a second while this many pages load, and returns the records per second of request time."""
    urls, times, pending = grant(node, topic, keys, loads), list[float](), list[Future[float]]()
    with ThreadPoolExecutor(FIRST_LOADS) as pool:
        began = time.perf_counter()
        while (elapsed := time.perf_counter() - began) < 1:
            if len(pending) < elapsed * loads:
                pending.append(pool.submit(load, node, urls.pop()))
            times.append(write(node, topic, range(keys, keys + BATCH)))
    for loaded in pending:
        loaded.result()
    return BATCH * len(times) / sum(times)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("--records", type=int, default=10_000_000)
    parser.add_argument("--loads", type=int, default=500)
    parser.add_argument("--partitions", type=int, default=4)
    parser.add_argument("--memory-limit", default="512MiB")
    parser.add_argument("--port", type=int, default=0)
    parser.add_argument("--storage")
    args = parser.parse_args()
    keys = args.records // HISTORY
    with tempfile.TemporaryDirectory(dir=args.storage) as directory:
        storage = Path(directory) / "data"
        with start(args, storage) as node:
            small = fill_and_measure(node, "small", keys // 10, args)
            large = fill_and_measure(node, "large", keys, args)
            print(f"ten times the records take {large / small:.2f} times as long; peak {node.mebibytes('VmHWM'):.0f} MiB")
        with start(args, storage) as node:
            measure(node, "after a restart", grant(node, "large", keys, args.loads))
            alone, shared = 0.0, 0.0
            for _ in range(WRITE_ROUNDS):
                alone += write_rate(node, "small", keys, 0)
                shared += write_rate(node, "large", keys, LOAD_RATE)
            print(f"with {LOAD_RATE} loads a second, writes keep {shared / alone:.2f} of their rate")


if __name__ == "__main__":
    main()
