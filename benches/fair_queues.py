#!/usr/bin/env -S python3 -B
"""Compares a fair queue with a plain one by the node's CPU time and the bytes that it reads for each job of a backlog.

usage: benches/fair_queues.py PROGRAM [--jobs N] [--keys N] [--order random|cyclic|grouped] [--memory-limit SIZE]

With `grouped`, the jobs of each key are adjacent in the log. Linux only: it reads /proc.
"""

import argparse
import random
import statistics
import tempfile
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

from compare import cpu_seconds
from push import Connection
from slow_node import node

VALUE = "x" * 100


def keys(args: argparse.Namespace) -> Iterator[int]:
    """The key of each job, in the order of the log."""
    if args.order == "cyclic":
        return (job % args.keys for job in range(args.jobs))
    if args.order == "grouped":
        return (job * args.keys // args.jobs for job in range(args.jobs))
    generator = random.Random(1)
    return (generator.randrange(args.keys) for _ in range(args.jobs))


def bytes_read(pid: int) -> int:
    return int(Path(f"/proc/{pid}/io").read_text().split()[1])


def drain(connection: Connection, args: argparse.Namespace) -> None:
    done = 0
    tokens: list[str] = []
    while done < args.jobs:
        request = {"max": args.max, "wait": "20s", "lock": "10m", "acknowledge": {"accept": tokens}}
        tokens = [it["token"] for it in connection.call("POST", "queues/jobs/acquire", request)["messages"]]
        if not tokens:
            raise SystemExit(f"the queue stopped after {done:,} jobs")
        done += len(tokens)


def measure(args: argparse.Namespace, kind: str) -> tuple[float, float]:
    """The microseconds of CPU time and the bytes read for each job, on a new node."""
    flags = ["--memory-limit", args.memory_limit] if args.memory_limit else []
    with tempfile.TemporaryDirectory(dir=args.storage) as directory:
        config = Path(directory) / "node.toml"
        config.write_text("scrub_bytes_per_second = 0")
        with node(args.program, Path(directory) / "node", f"--config={config}", *flags) as (pid, address, _):
            connection = Connection(f"http://{address}")
            connection.call("PUT", "topics/jobs", {"partitions": args.partitions})
            connection.call("PUT", "queues/jobs", {"fair": kind == "fair"})
            jobs = ({"key": str(key), "value": VALUE} for key in keys(args))
            while batch := list(islice(jobs, args.batch)):
                connection.call("POST", "topics/jobs/records", batch)
            seconds, read = cpu_seconds(pid), bytes_read(pid)
            drain(connection, args)
            return 1e6 * (cpu_seconds(pid) - seconds) / args.jobs, (bytes_read(pid) - read) / args.jobs


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures what a job of a fair queue costs.")
    parser.add_argument("program", help="a release build of pilgrimage")
    parser.add_argument("--jobs", type=int, default=200_000)
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--order", choices=["random", "cyclic", "grouped"], default="random")
    parser.add_argument("--batch", type=int, default=1000, help="jobs in each write")
    parser.add_argument("--max", type=int, default=100, help="jobs in each acquire")
    parser.add_argument("--partitions", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--memory-limit")
    parser.add_argument("--storage", help="a directory on the disk to measure")
    args = parser.parse_args()
    rounds = [{kind: measure(args, kind) for kind in ("plain", "fair")} for _ in range(args.rounds)]
    cpu: dict[str, float] = {}
    for kind in rounds[0]:
        cpu[kind], read = (statistics.median(column) for column in zip(*(it[kind] for it in rounds), strict=True))
        print(f"{kind}: {cpu[kind]:.1f} µs of CPU and {read:,.0f} bytes read for each job")
    print(f"ratio of CPU: {cpu['fair'] / cpu['plain']:.2f}")


if __name__ == "__main__":
    main()
