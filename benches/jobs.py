#!/usr/bin/env -S python3 -B
"""Measures jobs from their submission to their result, beside BullMQ on Valkey, which flushes every write too.

In `rate`, 32 callers each submit a job of 100 B and wait for its result, again and again; in `latency`, one does. A worker
in a second process runs 32 handlers, which return the job's value at once. Each side uses its own client for Node.js. Ours
runs with its defaults, and with `fetch`. Every turn starts a new server. CPU times are for each job or call.

`tasks` is `rate` with a named task and its default options, beside plain jobs.

In `publish`, 32 callers in one process each store a record of 100 B, again and again. The peer is `XADD` with ioredis, the
client that BullMQ uses, on the same Valkey.

In `unique`, 32 callers submit a task under 10,000 names in turn, with a delay of an hour, while a worker waits. So each submit
replaces the waiting job of its name. BullMQ's deduplication does the same with `replace` and `extend`. In its default mode,
the side `bullmq-dropping`, it drops the new value and keeps the old job.

In `children`, a parent spawns 10,000 children, which return their number, and its `then` adds up their results. In BullMQ, the
caller adds them as a flow. The time is from the submit to that sum, after one such parent as a warm-up.

In `waiting`, callers wait for one job each on a node with a memory limit, and then all jobs get their results. With `client`,
they share one client for Node.js in one process. The other sides use raw connections: a caller has its own with HTTP/1.1, and
shares one with 199 others with HTTP/2. Such a caller is admitted unless the node refuses it, and is not retried. These sides
run for up to 10,000 callers, who need a hard limit of 20,000 open files.
"""

import json
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from harness import (
    ENVIRONMENT,
    REPOSITORY,
    VALUE,
    Figures,
    Node,
    Parser,
    Server,
    compare,
    each_variant,
    percentile,
    positive,
    program,
    run,
    scratch,
)
from peers import valkey

LOAD = REPOSITORY / "benches/job_load"
CALLERS = {"rate": 32, "latency": 1, "tasks": 32, "publish": 32, "unique": 32, "children": 1}
# What a case counts, and its processes. The last of them measures.
ROLES = {"publish": ("Calls", ["publishers"]), "unique": ("Submits", ["worker", "submitters"]), "children": ("Children", ["worker", "parent"])}
# The states in which a caller may find its job. Any but `done` means that its wait ran out first.
ADMITTED = {"done", "in_flight", "not_reached"}
BATCH = 1000
RAW_WAITERS_MAX = 10_000


@contextmanager
def started(*arguments: object) -> Iterator[subprocess.Popen[str]]:
    command = [program("node"), *map(str, [LOAD / "round_trips.mjs", *arguments])]
    with subprocess.Popen(command, env=ENVIRONMENT, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def process_cpu_seconds(pid: int) -> float:
    """As `Server.cpu_seconds`, for any process."""
    return time.clock_gettime(~pid << 3 | 2)


def line_of(process: subprocess.Popen[str]) -> str:
    if not (process.stdout and (line := process.stdout.readline())):
        raise SystemExit("the callers have failed")
    return line


def round_trips(server: Server, kind: str, project: Path, case: str, seconds: int, count: int) -> Figures:
    unit, roles = ROLES.get(case, ("Jobs", ["worker", "callers"]))
    with ExitStack() as stack:
        clients = {role: stack.enter_context(started(role, kind, project, server.port, CALLERS[case], seconds, count)) for role in roles}
        processes = {"Server": server.pid} | {role.title(): client.pid for role, client in clients.items()}
        calling = clients[roles[-1]]
        line_of(calling)
        began, before = time.monotonic(), {name: process_cpu_seconds(pid) for name, pid in processes.items()}
        line = line_of(calling)
        elapsed = time.monotonic() - began
        used = {name: process_cpu_seconds(pid) - before[name] for name, pid in processes.items()}
    if not (latencies := json.loads(line)):
        raise SystemExit(f"no call of {kind} has ended")
    done = count if case == "children" else len(latencies)
    cpu = {f"{name} CPU, µs": 1e6 * total / done for name, total in used.items()}
    if case == "children":
        return {f"{unit}/s": 1000 * done / latencies[0], "Time, ms": latencies[0]} | cpu
    return {f"{unit}/s": done / elapsed, "p50, ms": percentile(latencies, 50), "p99, ms": percentile(latencies, 99)} | cpu


def our_turn(build: str, kind: str, project: Path, case: str, seconds: int, count: int) -> Figures:
    with Node(build) as node:
        return round_trips(node, kind, project, case, seconds, count)


def bullmq_turn(kind: str, case: str, seconds: int, count: int) -> Figures:
    project = Path(run(REPOSITORY / ".ci/install-tools", LOAD).strip())
    with valkey() as server:
        return round_trips(server, kind, project, case, seconds, count)


def raw_outcomes(node: Node, protocol: str, waiters: int) -> dict[str, int]:
    batches = ([{"value": VALUE}] * min(BATCH, waiters - first) for first in range(0, waiters, BATCH))
    jobs = (job for batch in batches for job in node.call("POST", "/v1/topics/jobs/records", batch)["records"])
    file = node.directory / "paths.json"
    file.write_text(json.dumps(["/v1/queues/jobs/jobs/jobs:{partition}:{offset}:{timestamp}?wait=60s".format(**job) for job in jobs]))
    return json.loads(run("node", LOAD / "waiters.mjs", protocol, node.url, file))


def waiting_turn(build: str, side: str, project: Path, waiters: int, memory_limit: str) -> Figures:
    with Node(build, memory_limit=memory_limit) as node:
        node.call("PUT", "/v1/topics/jobs.results", {})
        node.call("PUT", "/v1/queues/jobs", {})
        if side == "client":
            found = json.loads(run("node", LOAD / "client_waiters.mjs", project, node.url, waiters))
            outcomes = found["counts"]
            more = {"Refusals that outlasted retries": found["retried"], "Time to finish, s": found["seconds"], "Client's peak memory, MiB": found["mebibytes"]}
        else:
            outcomes, more = raw_outcomes(node, side, waiters), {}
        for refusal in sorted(outcomes.keys() - ADMITTED):
            print(f"With {side}, {outcomes[refusal]:,} callers got: {refusal}\n")
        admitted = sum(outcomes.get(state, 0) for state in ADMITTED)
        return {"Admitted": admitted, "Got their result": outcomes.get("done", 0), "Peak memory, MiB": node.mebibytes("VmHWM")} | more


def main() -> None:
    parser = Parser(__doc__, seconds=5, cases=[*CALLERS, "waiting"], peers=["bullmq"])
    parser.add_argument("--waiters", type=positive, nargs="+", default=[10_000, 100_000], help="the callers of `waiting`; default: %(default)s")
    parser.add_argument("--memory-limit", default="512MiB", help="the node's in `waiting`; default: %(default)s")
    parser.add_argument("--names", type=positive, default=10_000, help="those of `unique`; default: %(default)s")
    parser.add_argument("--children", type=positive, default=10_000, help="those of the parent in `children`; default: %(default)s")
    args = parser.begin()
    with scratch() as project:
        run(REPOSITORY / "sdk/typescript/tests/install", project)
        for case in args.cases:
            if case == "waiting":
                for waiters in args.waiters:
                    variants = ["client", "HTTP/1.1", "HTTP/2"] if waiters <= RAW_WAITERS_MAX else ["client"]
                    compare(f"{waiters:,} waiting", each_variant(args.builds, variants, waiting_turn, project, waiters, args.memory_limit), args.rounds)
            elif case == "tasks":
                compare(case, each_variant(args.builds, ["tasks", "defaults"], our_turn, project, case, args.seconds, 0), args.rounds)
            elif case in ("unique", "children"):
                count, kinds = (args.names, ["bullmq", "bullmq-dropping"]) if case == "unique" else (args.children, ["bullmq"])
                sides = each_variant(args.builds, ["tasks"], our_turn, project, case, args.seconds, count)
                sides |= {kind: partial(bullmq_turn, kind, case, args.seconds, count) for kind in kinds if args.beside}
                compare(case, sides, args.rounds)
            else:
                sides = each_variant(args.builds, ["defaults", "fetch"], our_turn, project, case, args.seconds, 0)
                sides |= {"ioredis" if case == "publish" else name: partial(bullmq_turn, name, case, args.seconds, 0) for name in args.beside}
                compare(case, sides, args.rounds)


if __name__ == "__main__":
    main()
