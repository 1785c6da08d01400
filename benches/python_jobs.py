#!/usr/bin/env -S python3 -B
"""Measures jobs from their submission to their result in Python, beside arq on Valkey, which flushes every write too.

In `rate`, 32 callers each submit a job of 100 B and wait for its result, again and again; in `latency`, one does. A worker
in a second process runs 32 handlers, which return the job's value at once. Our client runs with its defaults, under asyncio
and in threads. `sentry` is threads with Sentry's default integrations, which patch `http.client`.
Every turn starts a new server. CPU times are for each job, without our worker's standby process.

arq's worker and callers poll, by default twice a second, which then decides its figures. `arq-polling` does so every millisecond.
"""

import json
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from harness import (
    ENVIRONMENT,
    REPOSITORY,
    Figures,
    Node,
    Parser,
    Server,
    compare,
    each_variant,
    percentile,
    run,
)
from jobs import line_of, process_cpu_seconds
from peers import valkey

LOAD = REPOSITORY / "benches/python_job_load"
CALLERS = {"rate": 32, "latency": 1}


@contextmanager
def started(python: str, *arguments: object) -> Iterator[subprocess.Popen[str]]:
    command = [python, "-B", *map(str, [LOAD / "round_trips.py", *arguments])]
    with subprocess.Popen(command, env=ENVIRONMENT | {"PYTHONPATH": str(REPOSITORY / "sdk/python/src")}, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def round_trips(server: Server, kind: str, python: str, callers: int, seconds: int) -> Figures:
    arguments = [kind, server.port, callers, seconds]
    with started(python, "worker", *arguments) as worker, started(python, "callers", *arguments) as calling:
        processes = {"Server": server.pid, "Callers": calling.pid, "Worker": worker.pid}
        line_of(calling)
        began, before = time.monotonic(), {name: process_cpu_seconds(pid) for name, pid in processes.items()}
        line = line_of(calling)
        elapsed = time.monotonic() - began
        used = {name: process_cpu_seconds(pid) - before[name] for name, pid in processes.items()}
    if not (latencies := json.loads(line)):
        raise SystemExit(f"no job of {kind} has ended")
    cpu = {f"{name} CPU, µs": 1e6 * total / len(latencies) for name, total in used.items()}
    return {"Jobs/s": len(latencies) / elapsed, "p50, ms": percentile(latencies, 50), "p99, ms": percentile(latencies, 99)} | cpu


def our_turn(build: str, kind: str, python: str, callers: int, seconds: int) -> Figures:
    with Node(build) as node:
        return round_trips(node, kind, python, callers, seconds)


def arq_turn(kind: str, python: str, callers: int, seconds: int) -> Figures:
    with valkey() as server:
        return round_trips(server, kind, python, callers, seconds)


def main() -> None:
    args = Parser(__doc__, seconds=5, cases=CALLERS, peers=["arq", "arq-polling"]).begin()
    python = run(REPOSITORY / ".ci/install-tools", LOAD).strip() + "/venv/bin/python"
    for case in args.cases:
        sides = each_variant(args.builds, ["asyncio", "sentry", "threads"], our_turn, python, CALLERS[case], args.seconds)
        sides |= {kind: partial(arq_turn, kind, python, CALLERS[case], args.seconds) for kind in args.beside}
        compare(case, sides, args.rounds)


if __name__ == "__main__":
    main()
