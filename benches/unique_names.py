#!/usr/bin/env -S python3 -B
"""Measures the node's CPU time for each job of a backlog in which every job has a unique name of its own.

The time includes the submits, in lists of 1,000, and the acquires of 100 that drain the backlog afterwards.
`plain` is the largest backlog without names.
"""

from harness import (
    VALUE,
    Figures,
    Node,
    Parser,
    compare,
    each_variant,
    positive,
)
from sockets import Workers

BATCH = 1000


def turn(build: str, variant: str, most: int, memory_limit: str) -> Figures:
    count = most if variant == "plain" else int(variant)
    with Node(build, memory_limit=memory_limit, config="scrub_bytes_per_second = 0") as node:
        node.call("PUT", "/v1/queues/jobs", {})
        before = node.cpu_seconds()
        for first in range(0, count, BATCH):
            jobs = [{"value": VALUE, "headers": {"other" if variant == "plain" else "job-unique": f"doc-{n}"}} for n in range(first, min(first + BATCH, count))]
            node.call("POST", "/v1/queues/jobs/jobs", {"jobs": jobs})
        Workers(node.port, 1, 100).take(count)
        return {"Server CPU, µs": 1e6 * (node.cpu_seconds() - before) / count, "Peak memory, MiB": node.mebibytes("VmHWM")}


def main() -> None:
    parser = Parser(__doc__)
    parser.add_argument("--names", type=positive, nargs="+", default=[1_000_000, 100_000], help="default: %(default)s")
    parser.add_argument("--memory-limit", default="512MiB", help="default: %(default)s")
    args = parser.begin()
    compare("For each job", each_variant(args.builds, [*map(str, args.names), "plain"], turn, max(args.names), args.memory_limit), args.rounds)


if __name__ == "__main__":
    main()
