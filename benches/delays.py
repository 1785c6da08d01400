#!/usr/bin/env -S python3 -B
"""Measures how late one worker gets delayed messages, or for how long a failover or a restart stops it. It starts its nodes on loopback."""

import argparse
import os
import random
import signal
import statistics
import tempfile
import time
from contextlib import suppress
from pathlib import Path

from push import Connection
from security import node
from slow_node import Node, cluster
from slow_node import node as killed_node

BATCH = 500
DAY_MS = 86_400_000


def load(args: argparse.Namespace, api: Connection, times: list[int], days: int = 1) -> None:
    """Writes messages with these due times, evenly spread among those pending for `days`, and waits until the queue has read them."""
    api.call("PUT", "queues/t", {"start": "latest"} | ({"latest_per_key": True} if args.latest_per_key else {}))
    total, later = len(times) + args.pending, 1000 * int(time.time()) + days * DAY_MS
    soon = {n * total // len(times): due for n, due in enumerate(times)}
    for start in range(0, total, BATCH):
        batch = ((n, soon.get(n) or later + n * 7919 % DAY_MS) for n in range(start, min(total, start + BATCH)))
        api.call("POST", "topics/t/records", [{"key": str(n), "value": due, "headers": {"deliver-at": str(due)}} for n, due in batch])
    drain(api, write_ready(api))


def write_ready(api: Connection) -> int:
    """Writes messages without a delay to every partition, and returns their number."""
    records = [{"key": f"ready-{n}", "value": 0} for n in range(100)]
    api.call("POST", "topics/t/records", records)
    return len(records)


def drain(api: Connection, count: int) -> None:
    deadline = time.monotonic() + 300
    while count > 0:
        if time.monotonic() > deadline:
            raise SystemExit(f"{count} messages were not delivered")
        # A request fails while the coordinator moves.
        with suppress(SystemExit):
            count -= len(receive(api))


def receive(api: Connection, wait: str = "5s") -> list[tuple[str, float]]:
    """Accepts the messages of one acquire, and returns the key of each and how late it was, in milliseconds."""
    messages = api.call("POST", "queues/t/acquire", {"max": 1000, "wait": wait})["messages"]
    arrived = 1000 * time.time()
    if messages:
        api.call("POST", "queues/t/acknowledge", {"accept": [message["token"] for message in messages]})
    return [(message["key"], arrived - message["value"]) for message in messages]


def load_delays(args: argparse.Namespace, api: Connection, days: int = 1) -> int:
    """Returns when the first message is due. They fall due in random order, so those of one acquire are scattered over the log."""
    first = 1000 * (int(time.time()) + args.lead)
    times = [first + 1000 * n // args.rate for n in range(args.delays)]
    random.Random(0).shuffle(times)
    load(args, api, times, days)
    if 1000 * time.time() > first:
        raise SystemExit("the first message was due before the last was read: raise --lead")
    return first


def measure_lateness(args: argparse.Namespace, api: Connection) -> None:
    load_delays(args, api)
    late: list[float] = []
    while len(late) < args.delays:
        late += [ms for _, ms in receive(api)]
    cuts = statistics.quantiles(late, n=100, method="inclusive")
    print(f"{args.delays:,} delays, {args.rate:,} due per second (goal: p99 within 100 ms): p50 {cuts[49]:.0f} ms, p99 {cuts[98]:.0f} ms")
    print(f"  among {args.pending:,} pending ones; the node's memory: {api.call('GET', 'node')['memory'] / 2**20:.0f} MiB")


def coordinates(one: Node) -> bool:
    """Only the queue's coordinator reports its counts."""
    connection = Connection(f"http://{one.address}").http
    connection.request("GET", "/metrics")
    return b"\npilgrimage_queue_messages{" in connection.getresponse().read()


def measure_failover(args: argparse.Namespace, nodes: list[Node]) -> None:
    """Kills the coordinator while messages are ready in every partition."""
    load(args, Connection(f"http://{nodes[0].address}"), [])
    victim = next(filter(coordinates, nodes))
    api = Connection(f"http://{next(it for it in nodes if it != victim).address}")
    ready = write_ready(api)
    os.kill(victim.pid, signal.SIGKILL)
    killed = time.monotonic()
    drain(api, ready)
    print(f"Failover with {args.pending:,} pending (goal: 5 s): deliveries resume after {time.monotonic() - killed:.1f} s")


def measure_restart(args: argparse.Namespace, storage: Path) -> None:
    """Kills the node just before the first message is due. The pending ones are due in a month."""
    with killed_node(args.program, storage) as first:
        api = Connection(f"http://{first.address}")
        api.call("PUT", "topics/t", {"retention_ms": 60 * DAY_MS})
        due = load_delays(args, api, days=30)
        while 1000 * time.time() < due - 500:
            if receive(api, "100ms"):
                raise SystemExit("a message came early")
    time.sleep(max(0, due / 1000 - time.time()))
    started = time.monotonic()
    with killed_node(args.program, storage) as second:
        ready, api = time.monotonic(), Connection(f"http://{second.address}")
        api.call("POST", "topics/t/records", [{"key": "new", "value": int(1000 * time.time())}])
        late: dict[str, float] = {}
        firsts: dict[bool, float] = {}
        while (messages := receive(api)) or len(late) <= args.delays:
            if time.monotonic() > ready + args.delays / args.rate + 300:
                raise SystemExit(f"only {len(late)} messages were delivered")
            for key, ms in messages:
                if key in late or ms < 0:
                    raise SystemExit(f"message {key} came twice or early")
                late[key] = ms
                firsts.setdefault(key == "new", time.monotonic() - ready)
    print(f"Restart with {args.pending:,} pending (goal: 2 s): ready after {ready - started:.1f} s")
    print(f"  from then on, the first due message after {firsts[False]:.2f} s, and a new one after {firsts[True]:.2f} s")
    print(f"  {len(late):,} came once and none early, the latest by {max(late.values()) / 1000:.1f} s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="a release build of pilgrimage")
    parser.add_argument("--delays", type=int, default=100_000)
    parser.add_argument("--pending", type=int, default=0, help="further messages, due in a day or two")
    parser.add_argument("--rate", type=int, default=2_000, help="messages due per second")
    parser.add_argument("--lead", type=int, default=15, help="seconds until the first is due")
    parser.add_argument("--latest-per-key", action="store_true")
    parser.add_argument("--failover", action="store_true", help="measure a failover among three nodes instead")
    parser.add_argument("--restart", action="store_true", help="measure a restart after a kill instead")
    parser.add_argument("--storage", help="a directory on the disk to measure")
    args = parser.parse_args()
    if args.failover:
        with cluster(args) as nodes:
            measure_failover(args, nodes)
        return
    with tempfile.TemporaryDirectory(dir=args.storage) as directory:
        if args.restart:
            measure_restart(args, Path(directory) / "node")
            return
        with node(args.program, Path(directory) / "node") as url:
            measure_lateness(args, Connection(url))


if __name__ == "__main__":
    main()
