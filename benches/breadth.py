#!/usr/bin/env -S python3 -B
"""Runs each feature through each interface, with small and large values, and prints the CPU time for a record.

A gap between two interfaces, or between two sizes, is work that can be removed. `http` sends prepared bodies with Python's
`http.client`, and finds its way through responses without parsing their records, so it shows what the others could reach.

| Feature | Work |
|---|---|
| `write` | Writes all records with one key, in the interface's way for many |
| `publish` | Writes them one at a time |
| `read`, `group` | Reads them, alone or as the only member of a group |
| `queue` | Accepts them with eight handlers |
| `job` | Submits one job after another, and waits for its result, with the worker in the same process |
| `tasks` | Submits all as tasks, runs them with eight handlers in the same process, and reads their results |

A value is an array of small JSON objects, or random bytes. The clients' time leaves out their start, but that of the command
includes it. For `publish`, `job` and `tasks`, the command runs once for each record, and its jobs have a worker whose time is left out.
It takes a job's value as an argument, which must be JSON of at most 100 kB. Rust has no tasks. A task's argument is always JSON.
"""

import base64
import json
import os
import resource
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from harness import (
    REPOSITORY,
    Api,
    Figures,
    Node,
    Parser,
    Sides,
    compare,
    named,
    positive,
    program,
    run,
    scratch,
)

LOAD = REPOSITORY / "benches/breadth_load"
# The most records of each feature. All of them together have at most TOTAL_BYTES.
COUNTS = {"write": 100_000, "publish": 2000, "read": 100_000, "group": 100_000, "queue": 5000, "job": 1000, "tasks": 5000}
TOTAL_BYTES = 50_000_000
INTERFACES = ["http", "command", "python", "asyncio", "typescript", "rust"]
COMMAND_RUNS = 20
ARGUMENT_BYTES = 100_000
TOPIC = "records"

# Takes a node, a feature, a count, and a file with the value, whose suffix is its kind. Returns the client's CPU seconds.
Client = Callable[[Node, str, int, Path], float]


def value_of(kind: str, size: int) -> bytes:
    if kind == "bytes":
        return b"\xff" + os.urandom(size - 1)
    events = [{"id": n, "user": f"user-{n % 1000}", "city": "Zürich", "amount": n % 997 / 7, "paid": True} for n in range(max(size // 90, 1))]
    return json.dumps(events, ensure_ascii=False, separators=(",", ":")).encode()


def record_of(file: Path) -> dict[str, object]:
    value = file.read_bytes()
    return {"key": "k"} | ({"value": json.loads(value)} if file.suffix == ".json" else {"value_base64": base64.b64encode(value).decode()})


def run_load(command: list[object], variables: dict[str, str], node: Node, feature: str, count: int, file: Path) -> float:
    return float(run(*command, feature, node.url, count, file, **variables))


def answer_jobs(node: Node, count: int) -> None:
    api = Api(node.port)
    for _ in range(count):
        [job] = api.call("POST", f"/v1/queues/{TOPIC}/acquire", {"wait": "60s"})["messages"]
        result = {"token": job["token"], "id": "{topic}:{partition}:{offset}:{timestamp}".format(**job), "value": 1}
        api.call("POST", f"/v1/queues/{TOPIC}/acknowledge", {"complete": [result]})


def run_command(node: Node, feature: str, count: int, file: Path) -> float:
    lines, runs = node.directory / "input", count if feature in ("publish", "job", "tasks") else 1
    if feature in ("write", "publish"):
        lines.write_text(f"{json.dumps(record_of(file))}\n" * (count // runs))
    produce, submit = ["produce", TOPIC, "--format=ndjson", f"--file={lines}"], ["job", "submit", TOPIC, "--format=json", "--wait=1m"]
    arguments = {
        "write": produce,
        "publish": produce,
        "read": ["consume", f"--topic={TOPIC}", "--format=raw"],
        "group": ["consume", f"--topic={TOPIC}", "--format=raw", "--group=readers"],
        "queue": ["consume", "--format=raw", f"--group={TOPIC}", "--queue"],
        "job": submit,
        "tasks": [*submit, "--task=length"],
    }[feature]
    with ThreadPoolExecutor(1) as pool:
        if feature in ("job", "tasks"):
            arguments.append(f'{{"value":{file.read_text()}}}')
            pool.submit(answer_jobs, node, count)
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        for _ in range(runs):
            run("sh", "-c", 'exec "$@" >/dev/null', "sh", node.build, f"--url={node.url}", *arguments, HOME=str(node.directory))
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def count_for(interface: str, feature: str, count: int, file: Path) -> int:
    """How many of `count` records an interface runs: none if it lacks the feature."""
    match interface, feature:
        case "rust", "tasks":
            return 0
        case "command", "job" | "tasks" if file.suffix != ".json" or ARGUMENT_BYTES < file.stat().st_size:
            return 0
        case "command", "publish" | "job" | "tasks":
            return min(count, COMMAND_RUNS)
    return count


def turn(build: str, client: Client, feature: str, count: int, file: Path) -> Figures:
    with Node(build) as node:
        node.call("PUT", f"/v1/topics/{TOPIC}", {"partitions": 1, "max_record_bytes": 2**24})
        if feature in ("read", "group", "queue"):
            node.fill(TOPIC, [record_of(file)] * count, batch=min(max(10**6 // file.stat().st_size, 1), 1000))
        began, before = time.monotonic(), node.cpu_seconds()
        used = client(node, feature, count, file)
        figures = {"Client CPU, µs": used, "Node CPU, µs": node.cpu_seconds() - before, "Time with the start, µs": time.monotonic() - began}
    return {name: 1e6 * seconds / count for name, seconds in figures.items()}


def clients(names: list[str], project: Path, rust: str | None) -> dict[str, Client]:
    python = run(REPOSITORY / ".ci/install-tools", REPOSITORY / "benches/python_job_load").strip() + "/venv/bin/python"
    variables = {"PYTHONPATH": str(REPOSITORY / "sdk/python/src"), "PYTHONPYCACHEPREFIX": str(project / "pycache")}
    if "typescript" in names:
        run(REPOSITORY / "sdk/typescript/tests/install", project)
    commands: dict[str, list[object]] = {
        "http": [python, LOAD / "plain_http.py"],
        "python": [python, LOAD / "client.py", "blocking"],
        "asyncio": [python, LOAD / "client.py", "asyncio"],
        "typescript": ["node", LOAD / "client.mjs", project],
        "rust": [rust],
    }
    return {name: run_command if name == "command" else partial(run_load, commands[name], variables) for name in names if rust or name != "rust"}


def main() -> None:
    parser = Parser(__doc__, rounds=1, cases=COUNTS)
    parser.add_argument("--interfaces", nargs="+", choices=INTERFACES, default=INTERFACES, help="default: all")
    parser.add_argument("--sizes", type=positive, nargs="+", default=[100, 1_000_000], help="of a value, in bytes; default: %(default)s")
    parser.add_argument("--values", nargs="+", choices=["json", "bytes"], default=["json", "bytes"], help="default: both")
    parser.add_argument("--percent", type=positive, default=100, help="of the usual number of records; default: %(default)s")
    parser.add_argument("--rust", type=program, metavar="PROGRAM", help="the build of benches/breadth_load/client.rs; without it, Rust is left out")
    args = parser.begin()
    builds = named(args.builds)
    with scratch() as project:
        chosen = clients(args.interfaces, project, args.rust)
        for size in args.sizes:
            for kind in args.values:
                (file := project / f"value.{kind}").write_bytes(value_of(kind, size))
                for feature in (case for case in args.cases if (case, kind) != ("tasks", "bytes")):
                    count = max(min(COUNTS[feature], TOTAL_BYTES // size) * args.percent // 100, 1)
                    sides: Sides = {
                        name if len(builds) == 1 else f"{build_name}, {name}": partial(turn, build, client, feature, own, file)
                        for name, client in chosen.items()
                        for build_name, build in builds.items()
                        if (own := count_for(name, feature, count, file))
                    }
                    if sides:
                        compare(f"{feature}: {count:,} of {size:,} B, {kind}", sides, args.rounds, ratios=False)


if __name__ == "__main__":
    main()
