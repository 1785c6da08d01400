#!/usr/bin/env -S python3 -B
"""Measures how late one worker gets delayed messages, on a node that it starts on loopback."""

import argparse
import random
import statistics
import tempfile
import time
from pathlib import Path

from push import Connection
from security import node

BATCH = 500


def measure(args: argparse.Namespace, api: Connection) -> None:
    """The messages fall due in random order, so those of one acquire are scattered over the log."""
    api.call("PUT", "queues/timers", {"latest_per_key": True} if args.latest_per_key else {})
    first = 1000 * (int(time.time()) + args.lead)
    times = [first + 1000 * n // args.rate for n in range(args.delays)]
    random.Random(0).shuffle(times)
    records = [{"key": str(n), "value": due, "headers": {"deliver-at": str(due)}} for n, due in enumerate(times)]
    for start in range(0, len(records), BATCH):
        api.call("POST", "topics/timers/records", records[start : start + BATCH])
    if 1000 * time.time() > first:
        raise SystemExit("the first message was due before the last was written: raise --lead")
    late: list[float] = []
    while len(late) < args.delays:
        messages = api.call("POST", "queues/timers/acquire", {"max": 1000, "wait": "5s"})["messages"]
        arrived = 1000 * time.time()
        late += [arrived - message["value"] for message in messages]
        api.call("POST", "queues/timers/acknowledge", {"accept": [message["token"] for message in messages]})
    cuts = statistics.quantiles(late, n=100, method="inclusive")
    print(f"{args.delays:,} delays, {args.rate:,} due per second (goal: p99 within 100 ms): p50 {cuts[49]:.0f} ms, p99 {cuts[98]:.0f} ms")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="a release build of pilgrimage")
    parser.add_argument("--delays", type=int, default=100_000)
    parser.add_argument("--rate", type=int, default=2_000, help="messages due per second")
    parser.add_argument("--lead", type=int, default=15, help="seconds until the first is due")
    parser.add_argument("--latest-per-key", action="store_true")
    parser.add_argument("--storage", help="a directory on the disk to measure")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=args.storage) as directory, node(args.program, Path(directory) / "node") as url:
        measure(args, Connection(url))


if __name__ == "__main__":
    main()
