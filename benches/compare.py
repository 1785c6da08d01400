#!/usr/bin/env -S python3 -B
"""Compares the rate of durable writes with Valkey streams, another build or benches/floor, as ratios within one run.

usage: benches/compare.py PILGRIMAGE [CASE...] [--valkey DIR | --baseline OLDER | --floor FLOOR] [--rounds N] [--seconds S] [--storage DIR]

Every turn starts a new server on loopback, and the two sides alternate. Valkey runs with `appendfsync always`, so both
flush a write before they acknowledge it. The load comes from wrk and valkey-benchmark, which must be installed; Redis
can stand in for Valkey. The cases with three nodes and with a queue need --baseline. Linux only: it reads /proc.
"""

import argparse
import csv
import json
import os
import shutil
import socket
import statistics
import subprocess
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

from schemas import Node, start


class Case(NamedTuple):
    connections: int
    batch: int = 1
    size: int = 100
    topics: int = 1
    nodes: int = 1
    queue: bool = False

    def suits_valkey(self) -> bool:
        return self.nodes == 1 and not self.queue

    def suits_floor(self) -> bool:
        return self.suits_valkey() and self.batch == 1


class Turn(NamedTuple):
    records_per_second: float
    cpu_per_record: float


CASES = {
    "100-topics": Case(connections=64, topics=100),
    "single": Case(connections=64),
    "single-1KiB": Case(connections=64, size=1024),
    "one-connection": Case(connections=1),
    "list-100": Case(connections=8, batch=100),
    "list-1000": Case(connections=4, batch=1000, size=1024),
    "three-nodes": Case(connections=64, nodes=3),
    "three-nodes-100-topics": Case(connections=64, topics=100, nodes=3),
    "queue": Case(connections=16, queue=True),
}
# More messages than consumers take one by one in a second.
QUEUE_FILL_PER_SECOND = 50_000


def cpu_seconds(pid: int) -> float:
    """Of a process and its children."""
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    children = subprocess.run(["pgrep", "-P", str(pid)], stdout=subprocess.PIPE, check=False).stdout.split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK") + sum(cpu_seconds(int(child)) for child in children)


def prepare(node: Node, case: Case, seconds: int, directory: Path) -> list[str]:
    """Creates the topics, and returns the arguments of compare.lua."""
    record = {"value": "x" * case.size}
    for topic in range(case.topics):
        node.call("PUT", f"/v1/topics/t{topic}", {"partitions": 1, "replication_factor": case.nodes})
        node.call("POST", f"/v1/topics/t{topic}/records", {"records": [record]})
    if case.queue:
        for _ in range(seconds * QUEUE_FILL_PER_SECOND // 1000):
            node.call("POST", "/v1/topics/t0/records", {"records": [record] * 1000})
        node.call("POST", "/v1/queues/t0/acquire", {"max": 1})
        return ["queue"]
    body = directory / "body"
    if case.batch == 1:
        body.write_text(record["value"])
        return ["produce", str(case.topics), "publish", "text/plain", str(body)]
    body.write_text(json.dumps({"records": [record] * case.batch}, separators=(",", ":")))
    return ["produce", str(case.topics), "records", "application/json", str(body)]


def pilgrimage(program: str, case: Case, seconds: int, directory: Path) -> Turn:
    with start(program, directory / "node1", f"--nodes={case.nodes}") as node:
        arguments = prepare(node, case, seconds, directory)
        url = f"http://{node.address[0]}:{node.address[1]}"
        if case.nodes > 1:
            # With one topic this is its leader. With many, the node forwards about two thirds of the requests.
            url = max(node.call("GET", "/v1/cluster")["nodes"], key=lambda member: member["leads"])["url"]
        script = Path(__file__).with_suffix(".lua")
        load = ["wrk", "-t1", f"-c{case.connections}", f"-d{seconds}s", f"--script={script}", url, "--", *arguments]
        before = cpu_seconds(node.pid)
        output = subprocess.check_output(load, text=True)
        cpu = cpu_seconds(node.pid) - before
    count, elapsed, errors = map(float, output.split()[-3:])
    if errors or not count:
        raise SystemExit(f"requests to {program} failed:\n{output}")
    return Turn(count * case.batch / elapsed, cpu / (count * case.batch))


def find_valkey(directory: str | None) -> tuple[str, str]:
    """The server and its load generator."""
    for name in ("valkey", "redis"):
        server, benchmark = (shutil.which(f"{name}-{tool}", path=directory) for tool in ("server", "benchmark"))
        if server and benchmark:
            return server, benchmark
    raise SystemExit(f"valkey-server and valkey-benchmark are not in {directory or 'PATH'}: install them, or set --valkey")


def valkey(tools: tuple[str, str], case: Case, seconds: int, directory: Path) -> Turn:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = str(free.getsockname()[1])
    settings = ["--appendonly", "yes", "--appendfsync", "always", "--save", "", "--auto-aof-rewrite-percentage", "0"]
    command = [tools[0], "--bind", "127.0.0.1", "--port", port, "--dir", str(directory), *settings]

    def send(count: int) -> float:
        load = ["-p", port, "-n", str(count), "-c", str(case.connections), "-P", str(case.batch), "-r", str(case.topics)]
        add = ["XADD", "t__rand_int__", "*", "v", "x" * case.size]
        output = subprocess.check_output([tools[1], "-h", "127.0.0.1", *load, "--csv", *add], text=True)
        return float(list(csv.reader(output.splitlines()))[-1][1])

    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        try:
            if not any("Ready to accept connections" in line for line in server.stdout or []):
                raise SystemExit(f"{tools[0]} did not start")
            # The load generator takes a count, not a duration, so a short run estimates the count.
            in_flight = case.connections * case.batch
            count = in_flight * 8
            while count / (rate := send(count)) < 0.1:
                count *= 4
            count = max(1, round(rate * seconds / in_flight)) * in_flight
            before = cpu_seconds(server.pid)
            return Turn(send(count), (cpu_seconds(server.pid) - before) / count)
        finally:
            server.kill()


def compare(args: argparse.Namespace, name: str, sides: list[Callable[[Case, int, Path], Turn]]) -> None:
    turns: list[list[Turn]] = [[], []]
    for turn in range(args.rounds):
        for side in (turn % 2, 1 - turn % 2):
            with tempfile.TemporaryDirectory(dir=args.storage) as directory:
                turns[side].append(sides[side](CASES[name], args.seconds, Path(directory)))
    ratios = [ours.records_per_second / theirs.records_per_second for ours, theirs in zip(*turns, strict=True)]
    medians = [Turn(*map(statistics.median, zip(*side, strict=True))) for side in turns]
    cells = [f"{rate:,.0f} | {cpu * 1e6:.1f} µs" for rate, cpu in medians]
    print(f"| {name} | {' | '.join(cells)} | {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f}) |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description="Compares the rate of durable writes with Valkey, another build or the floor.")
    parser.add_argument("program", help="a release build of pilgrimage")
    parser.add_argument("cases", nargs="*", metavar="CASE", help=f"default: all that apply, of {', '.join(CASES)}")
    other = parser.add_mutually_exclusive_group()
    other.add_argument("--valkey", metavar="DIR", help="the directory of valkey-server and valkey-benchmark; default: PATH")
    other.add_argument("--baseline", metavar="OLDER", help="a build of pilgrimage to compare with, instead of Valkey")
    other.add_argument("--floor", help="a build of benches/floor to compare single writes with, instead of Valkey")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=2, help="of each turn")
    parser.add_argument("--storage", help="a directory on the disk to measure")
    args = parser.parse_intermixed_args()
    possible = [name for name, case in CASES.items() if args.baseline or (case.suits_floor() if args.floor else case.suits_valkey())]
    for name in args.cases:
        if name not in possible:
            parser.error(f"the case {name} needs --baseline" if name in CASES else f"there is no case {name}")
    if min(args.rounds, args.seconds) < 1:
        parser.error("--rounds and --seconds must be at least 1")
    server = args.baseline or args.floor
    for program in filter(None, ["wrk", "pgrep", args.program, server]):
        if not shutil.which(program):
            parser.error(f"cannot find the program {program}")
    theirs = partial(pilgrimage, server) if server else partial(valkey, find_valkey(args.valkey))
    title = "Baseline" if args.baseline else "Floor" if args.floor else "Valkey"
    print(f"| Case | Records/s | CPU per record | {title} | CPU per record | Ratio (range) |")
    print("|---|---|---|---|---|---|", flush=True)
    for name in args.cases or possible:
        compare(args, name, [partial(pilgrimage, args.program), theirs])


if __name__ == "__main__":
    main()
