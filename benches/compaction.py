#!/usr/bin/env -S python3 -B
"""Measures key compaction against its goals, as ratios within one run.

usage: benches/compaction.py PILGRIMAGE [--keys N...] [--rounds N] [--value-bytes N] [--baseline OLDER] [--storage DIR]

Starts a node on loopback, and writes each key twice to one partition, so that compaction removes half of every batch
and has to rewrite all segments. `--keys 1000000 10000000` shows how time and memory grow; it needs 5 GB of disk.
"""

import argparse
import http.client
import json
import os
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from security import BATCHES, SINGLE, compare, node

TOPIC = "/v1/topics/changelog"
MIB = 2**20
# Keys between the two records of a key.
DISTANCE = 10_000


def connect(url: str) -> http.client.HTTPConnection:
    return http.client.HTTPConnection(urlsplit(url).netloc)


def request(connection: http.client.HTTPConnection, method: str, path: str, body: object = None) -> Any:
    content = None if body is None else json.dumps(body).encode()
    connection.request(method, path, content, {"content-type": "application/json"})
    response = connection.getresponse()
    text = response.read()
    if response.status >= 300:
        raise SystemExit(f"{method} {path}: {response.status} {text.decode()}")
    return json.loads(text or "null")


def call(url: str, method: str, path: str, body: object = None) -> Any:
    with closing(connect(url)) as connection:
        return request(connection, method, path, body)


def lines(keys: int, value_bytes: int) -> Iterator[bytes]:
    """Chunks of `KEY=VALUE` lines, with keys of 16 bytes in no order."""
    value = b"v" * value_bytes
    previous: list[bytes] = []
    for start in range(0, keys, DISTANCE):
        numbers = range(start, min(keys, start + DISTANCE))
        current = [b"%016x=%s\n" % (n * 0x9E3779B97F4A7C15 % 2**64, value) for n in numbers]
        paired = min(len(previous), len(current))
        yield b"".join([*map(bytes.__add__, previous, current), *previous[paired:], *current[paired:]])
        previous = current
    yield b"".join(previous)


@contextmanager
def loaded(args: argparse.Namespace, url: str, keys: int) -> Iterator[int]:
    """Fills the topic and yields its size. It is not compacted yet, so no background run comes first."""
    call(url, "PUT", TOPIC, {"partitions": 1})
    command = [args.program, "produce", "changelog", f"--url={url}", "--key-separator==", "--batch=1000", "--quiet"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) as producer:
        assert producer.stdin is not None
        producer.stdin.writelines(lines(keys, args.value_bytes))
    if producer.returncode != 0:
        raise SystemExit("the records were not written")
    yield call(url, "GET", f"{TOPIC}/partitions")["partitions"][0]["bytes"]
    call(url, "DELETE", TOPIC)


def compact(url: str, keys: int) -> float:
    """Compacts the topic, and returns the seconds that this took."""
    started = time.perf_counter()
    call(url, "PATCH", TOPIC, {"cleanup": "compact"})
    call(url, "POST", f"{TOPIC}/compact")
    seconds = time.perf_counter() - started
    removed = call(url, "GET", TOPIC)["compaction"]["removed_records"]
    if removed < keys:
        raise SystemExit(f"compaction removed {removed} records instead of {keys}")
    return seconds


def compact_while(url: str, keys: int, sample: Callable[[], float]) -> tuple[float, list[float]]:
    """The seconds of a compaction, and the samples that were taken meanwhile."""
    with ThreadPoolExecutor(1) as pool:
        run = pool.submit(compact, url, keys)
        samples = [sample()]
        while not run.done():
            samples.append(sample())
        return run.result(), samples


def disk_rate(directory: Path, size: int) -> float:
    """Bytes per second of sequential writes with one flush at the end."""
    block, blocks = os.urandom(MIB), max(1, size // MIB)
    with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
        started = time.perf_counter()
        for _ in range(blocks):
            file.write(block)
        os.fdatasync(file.fileno())
        return blocks * MIB / (time.perf_counter() - started)


def throughput(args: argparse.Namespace, root: Path, keys: int) -> float:
    """Prints rate and memory for a number of keys, and returns the seconds per key."""
    with node(args.program, root / f"keys-{keys}") as url:

        def memory() -> float:
            time.sleep(0.05)
            return float(call(url, "GET", "/v1/node")["memory"])

        rounds = []
        for _ in range(args.rounds):
            with loaded(args, url, keys) as size:
                disk, before = disk_rate(root, size), memory()
                seconds, samples = compact_while(url, keys, memory)
                rounds.append((seconds, size / seconds, disk, size / seconds / disk, max(samples) - before))
    seconds, rate, disk, ratio, _ = map(statistics.median, zip(*rounds, strict=True))
    print(f"{keys:,} keys, {size / 1e6:,.0f} MB: {seconds:.2f} s, {rate / 1e6:,.0f} MB/s; disk {disk / 1e6:,.0f} MB/s")
    print(f"  ratio to disk (goal: 0.50): {ratio:.2f}")
    print(f"  added memory (the index has at most 64 MiB): {max(each[-1] for each in rounds) / MIB:.0f} MiB")
    return float(seconds) / keys


def latency(args: argparse.Namespace, root: Path, keys: int) -> None:
    """Compares the latency of single writes to the same partition, before and during compaction."""
    idle: list[float] = []
    busy: list[float] = []
    with node(args.program, root / "latency") as url, closing(connect(url)) as connection:

        def write() -> float:
            time.sleep(0.001)
            started = time.perf_counter()
            request(connection, "POST", f"{TOPIC}/publish?key=probe", "v" * 100)
            return (time.perf_counter() - started) * 1e3

        for _ in range(args.rounds):
            with loaded(args, url, keys):
                connection.close()
                idle += [write() for _ in range(1000)]
                busy += compact_while(url, keys, write)[1]
    without, during = (statistics.quantiles(samples, n=100, method="inclusive") for samples in (idle, busy))
    print(f"Produce latency, {len(idle):,} writes without compaction and {len(busy):,} during it:")
    print(f"  p50 {without[49]:.2f} -> {during[49]:.2f} ms, maximum {max(idle):.0f} -> {max(busy):.0f} ms")
    print(f"  p99 {without[98]:.2f} -> {during[98]:.2f} ms, ratio (goal: at most 2) {during[98] / without[98]:.2f}")


def other_topics(args: argparse.Namespace, root: Path) -> None:
    """Compares a topic that is not compacted, on a node that has a compacted one, with an older build."""
    turns = argparse.Namespace(program=args.program, rounds=5, seconds=1)
    with node(args.baseline, root / "older") as older, node(args.program, root / "newer") as newer:
        call(newer, "PUT", TOPIC, {"cleanup": "compact"})
        compare(turns, "Other topics, single records (goal: 1.00)", (older, {}), (newer, {}), SINGLE)
        compare(turns, "Other topics, batches (goal: 1.00)", (older, {}), (newer, {}), BATCHES)


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures key compaction against its goals.")
    parser.add_argument("program", help="a release build of pilgrimage")
    parser.add_argument("--keys", type=int, nargs="+", default=[1_000_000, 2_500_000], help="numbers of keys")
    parser.add_argument("--rounds", type=int, default=1, help="of each measurement")
    parser.add_argument("--value-bytes", type=int, default=100)
    parser.add_argument("--no-latency", action="store_true", help="skip the latency of writes")
    parser.add_argument("--baseline", help="a build without compaction, to compare other topics with")
    parser.add_argument("--storage", help="a directory on the disk to measure")
    args = parser.parse_args()
    if min(*args.keys, args.rounds, args.value_bytes) < 1:
        parser.error("--keys, --rounds and --value-bytes must be at least 1")
    sizes = sorted(set(args.keys))
    with tempfile.TemporaryDirectory(dir=args.storage) as directory:
        root = Path(directory)
        per_key = [throughput(args, root, keys) for keys in sizes]
        for keys, seconds in zip(sizes[1:], per_key[1:], strict=True):
            print(f"Time per key, {keys:,} against {sizes[0]:,} keys (goal: 1.00): {seconds / per_key[0]:.2f}")
        if not args.no_latency:
            latency(args, root, sizes[0])
        if args.baseline:
            other_topics(args, root)


if __name__ == "__main__":
    main()
