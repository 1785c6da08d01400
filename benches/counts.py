#!/usr/bin/env -S python3 -B
"""Counts what one HTTP write of 100 B costs each of some servers: release builds of pilgrimage, and benches/floor.

usage: benches/counts.py PROGRAM... [--topics N...] [--tools TOOL...] [--waves N] [--profiles DIR] [--storage DIR]

Needs Linux, Valgrind and strace. The method is in src/docs/verification.md.
"""

import argparse
import itertools
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from schemas import start

CONNECTIONS = 64
# A log uses the journal from its third write on.
WARM_UP_WRITES = 4
TIMEOUT_SECONDS = 120
# rustix asks prctl for the address of the vDSO, which Valgrind unmaps. Without prctl it reads /proc, which Valgrind emulates.
VALGRIND = ["strace", "-D", "-o/dev/null", "-etrace=prctl", "-einject=prctl:error=EINVAL", "valgrind", "-q"]
# The functions whose calls make up a row.
CALLS = {
    "Allocations": r"^mi_(malloc|zalloc|realloc)_aligned$",
    "Timers set": r"^tokio::runtime::time::.*::reregister$",
    "Task wake-ups": r"^tokio::runtime::task::waker::wake_by_(val|ref)$",
    "Task polls": r"^tokio::runtime::task::raw::poll$",
}
RESPONSE = r"^<hyper::proto::h1::role::Server as .*>::encode$"
SYSTEM_CALLS = {
    "System calls": r"total",
    "- on sockets": r"recvfrom|sendto|writev",
    "- to wait and wake": r"futex|epoll_p?wait|sched_yield",
    "- to flush": r"fsync|fdatasync",
}


class Run(NamedTuple):
    program: str
    topics: int
    waves: int
    storage: str | None
    # Where the tool writes.
    profile: Path

    def per_write(self, count: int) -> float:
        return count / (self.waves * CONNECTIONS)


def await_response(connection: socket.socket) -> None:
    response = b""
    while not response.endswith(b"}") and (piece := connection.recv(4096)):
        response += piece
    if not response.startswith(b"HTTP/1.1 200"):
        raise SystemExit(f"a write failed: {response.decode() or 'the connection was closed'}")


@contextmanager
def warm_server(run: Run, *wrapper: str) -> Iterator[tuple[str, Callable[[int], None]]]:
    """Yields its process id, and a function that sends waves of one request on each connection."""
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=run.storage)))
        node = stack.enter_context(start(run.program, directory / f"counts{os.getpid()}", wrapper=wrapper))
        for topic in range(run.topics):
            node.call("PUT", f"/v1/topics/t{topic}", {"partitions": 1})
        connections = [stack.enter_context(socket.create_connection(node.address, TIMEOUT_SECONDS)) for _ in range(CONNECTIONS)]
        rest = f"host: 127.0.0.1:{node.address[1]}\r\ncontent-type: text/plain\r\ncontent-length: 100\r\n\r\n{'x' * 100}"
        requests = itertools.cycle(f"POST /v1/topics/t{topic}/publish HTTP/1.1\r\n{rest}".encode() for topic in range(run.topics))

        def send(waves: int) -> None:
            for _ in range(waves):
                for connection in connections:
                    connection.sendall(next(requests))
                for connection in connections:
                    await_response(connection)

        send(WARM_UP_WRITES * (1 + run.topics // CONNECTIONS))
        yield str(node.pid), send


def callgrind(run: Run) -> dict[str, float]:
    options = ["--instr-atstart=no", "--compress-strings=no", "--separate-recs=1", f"--callgrind-out-file={run.profile}"]
    with warm_server(run, *VALGRIND, "--tool=callgrind", *options) as (pid, send):
        for state, waves in (("on", run.waves), ("off", 0)):
            command = ["vgdb", f"--pid={pid}", "--max-invoke-ms=0", "instrumentation", state]
            with subprocess.Popen(command, stderr=subprocess.DEVNULL) as control:
                # Under strace, only a busy server notices the command.
                while control.poll() is None:
                    send(1)
            if control.returncode:
                raise SystemExit(f"{' '.join(command)} failed")
            send(waves)
    profile = run.profile.read_text()
    calls: Counter[str] = Counter()
    for function, count in re.findall(r"^cfn=(.*)\ncalls=(\d+)", profile, re.MULTILINE):
        calls[function] += int(count)

    def calls_of(pattern: str) -> int:
        return sum(count for function, count in calls.items() if re.search(pattern, function))

    if not (responses := calls_of(RESPONSE)):
        raise SystemExit(f"the profile of {run.program} shows no responses; the build must keep its function names")
    rows = {"Instructions": int(profile.rsplit("totals:", 1)[1])} | {row: calls_of(pattern) for row, pattern in CALLS.items()}
    return {row: count / responses for row, count in rows.items()}


def dhat(run: Run) -> dict[str, float]:
    """DHAT counts from start to exit, so a run without load is subtracted."""

    def copied(waves: int) -> int:
        with warm_server(run, *VALGRIND, "--tool=dhat", "--mode=copy", "--num-callers=3", f"--dhat-out-file={run.profile}") as (_, send):
            send(waves)
        return sum(point["tb"] for point in json.loads(run.profile.read_text())["pps"])

    idle = copied(0)
    return {"Bytes copied": run.per_write(copied(run.waves) - idle)}


def strace(run: Run) -> dict[str, float]:
    with warm_server(run) as (pid, send):
        command = ["strace", "-f", "-c", "-Ucalls,name", f"-o{run.profile}", f"-p{pid}"]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as tracer:
            try:
                if not any("attached" in line for line in tracer.stderr or []):
                    raise SystemExit("strace cannot attach to the server; it needs root, or kernel.yama.ptrace_scope=0")
                send(run.waves)
            finally:
                tracer.send_signal(signal.SIGINT)
                tracer.communicate()
    calls = re.findall(r"^ *(\d+) (\w+)$", run.profile.read_text(), re.MULTILINE)
    return {row: run.per_write(sum(int(n) for n, name in calls if re.fullmatch(pattern, name))) for row, pattern in SYSTEM_CALLS.items()}


TOOLS = {"callgrind": callgrind, "dhat": dhat, "strace": strace}


def print_table(args: argparse.Namespace, topics: int, profiles: Path) -> None:
    names = [Path(program).name for program in args.programs]
    print(f"\n| Per write, topics: {topics} | {' | '.join(names)} |\n|---|{'---|' * len(names)}", flush=True)
    for tool in args.tools:
        columns = [
            TOOLS[tool](Run(program, topics, args.waves, args.storage, profiles / f"{tool}-{topics}-{column}-{names[column]}"))
            for column, program in enumerate(args.programs)
        ]
        for row in columns[0]:
            values = (column[row] for column in columns)
            cells = (f"{value:,.0f}" if value >= 100 else f"{value:.2f}" for value in values)
            print(f"| {row} | {' | '.join(cells)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description="Counts what one HTTP write costs.")
    parser.add_argument("programs", nargs="+", metavar="PROGRAM", help="a release build of pilgrimage or of benches/floor")
    parser.add_argument("--topics", nargs="+", type=int, default=[1, 100])
    parser.add_argument("--tools", nargs="+", choices=TOOLS, default=list(TOOLS))
    parser.add_argument("--waves", type=int, default=200, help=f"of {CONNECTIONS} requests each")
    parser.add_argument("--profiles", metavar="DIR", help="keeps the tools' output there, for callgrind_annotate and DHAT's viewer")
    parser.add_argument("--storage", metavar="DIR", help="where the servers keep their data")
    args = parser.parse_args()
    if min(args.waves, *args.topics) < 1:
        parser.error("--waves and --topics must be at least 1")
    for program in ["valgrind", "vgdb", "strace", *args.programs]:
        if not shutil.which(program):
            parser.error(f"cannot find the program {program}")
    with tempfile.TemporaryDirectory() as scratch:
        profiles = Path(args.profiles or scratch)
        profiles.mkdir(parents=True, exist_ok=True)
        for topics in args.topics:
            print_table(args, topics, profiles)


if __name__ == "__main__":
    main()
