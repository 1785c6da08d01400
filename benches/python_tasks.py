#!/usr/bin/env -S python3 -B
"""Measures tasks in Python, beside Celery on Valkey, which flushes every write too.

Each side has two worker processes that run one task at a time, and keeps the results. One thread submits the tasks in bulk,
with `submit_many` or a `group`, and then reads every result. A task returns its argument.
`short` has 2,000 tasks of 100 B, `large` 100 of 1 MB, and `long` 10 that take a second, so that two a second is the limit.
In `children`, it submits one parent, which spawns 10,000 tasks of 10 B, or in Celery replaces itself with a chord. The last step
reads every result, and returns them. The time is from that submit to that result.
In `latency`, it submits 500 tasks of 100 B one at a time, and waits for each result.

Every turn starts a new server. CPU times are for each task. Memory is the PSS of all the worker's processes at the end.
"""

import json
import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from harness import (
    ENVIRONMENT,
    REPOSITORY,
    Figures,
    Node,
    Parser,
    Server,
    compare,
    each_build,
    run,
)
from jobs import line_of, process_cpu_seconds
from peers import valkey

LOAD = REPOSITORY / "benches/python_task_load"
# The number of tasks, their bytes, and the seconds that each takes.
CASES = {"short": (2000, 100, 0), "large": (100, 1_000_000, 0), "long": (10, 100, 1), "children": (10_000, 10, 0), "latency": (500, 100, 0)}
FUNCTIONS = {"children": "spawn", "latency": "round_trip"}
WORKERS = {
    "on_pilgrimage": ["-m", "pilgrimage", "work", "on_pilgrimage:app", "--processes", "2"],
    "on_celery": ["-m", "celery", "--app", "on_celery", "worker", "--concurrency", "2"],
}


@contextmanager
def started(command: list[str], server: Server, stdout: int | None = None) -> Iterator[subprocess.Popen[str]]:
    # Both sides load compiled modules, as an installed package does.
    variables = {"PYTHONPATH": str(REPOSITORY / "sdk/python/src"), "PORT": str(server.port), "PYTHONPYCACHEPREFIX": str(server.directory / "pycache"), "PYTHONDONTWRITEBYTECODE": ""}
    with open(server.directory / "clients.log", "a") as log:
        process = subprocess.Popen(command, cwd=LOAD, env=ENVIRONMENT | variables, stdout=stdout or log, stderr=None if stdout else log, text=True, start_new_session=True)
    with process:
        try:
            yield process
        finally:
            os.killpg(process.pid, signal.SIGKILL)


def descendants(pid: int) -> list[int]:
    children = [int(child) for file in Path(f"/proc/{pid}/task").glob("*/children") for child in file.read_text().split()]
    return children + [found for child in children for found in descendants(child)]


def pss_mebibytes(pid: int) -> float:
    return int(Path(f"/proc/{pid}/smaps_rollup").read_text().split("\nPss:")[1].split()[0]) / 1024


def turn(start_server: Callable[[], Server], module: str, python: str, case: str) -> Figures:
    count, command = CASES[case][0], [python, "caller.py", module, FUNCTIONS.get(case, "submit"), *map(str, CASES[case])]
    with start_server() as server:
        # The compiler's memory must not count.
        with started([python, "-c", f"import {module}"], server) as compiler:
            os.waitid(os.P_PID, compiler.pid, os.WEXITED | os.WNOWAIT)
        with started([python, *WORKERS[module]], server) as worker, started(command, server, subprocess.PIPE) as caller:
            line_of(caller)
            children = descendants(worker.pid)
            processes = {"Server": [server.pid], "Caller": [caller.pid], "Parent": [worker.pid], "Children": children}
            before = {name: sum(map(process_cpu_seconds, pids)) for name, pids in processes.items()}
            first, whole = json.loads(line_of(caller))
            cpu = {f"{name} CPU, µs": 1e6 * (sum(map(process_cpu_seconds, pids)) - before[name]) / count for name, pids in processes.items()}
            # The caller shares libraries with the worker, and would lower its PSS.
            caller.kill()
            os.waitid(os.P_PID, caller.pid, os.WEXITED | os.WNOWAIT)
            memory = sum(map(pss_mebibytes, [worker.pid, *children]))
    own = {"children": {}, "latency": {"p50, ms": 1000 * first}}.get(case, {"Submitted/s": count / first})
    return own | {"Tasks/s": count / whole, "Worker's memory, MiB": memory} | cpu


def our_turn(build: str, python: str, case: str) -> Figures:
    return turn(partial(Node, build), "on_pilgrimage", python, case)


def main() -> None:
    args = Parser(__doc__, cases=CASES, peers=["celery"]).begin()
    python = run(REPOSITORY / ".ci/install-tools", LOAD).strip() + "/venv/bin/python"
    for case in args.cases:
        sides = each_build(args.builds, our_turn, python, case)
        sides |= {peer: partial(turn, valkey, "on_celery", python, case) for peer in args.beside}
        compare(case, sides, args.rounds)


if __name__ == "__main__":
    main()
