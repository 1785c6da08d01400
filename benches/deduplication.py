#!/usr/bin/env -S python3 -B
"""Compares two builds by their rates of single writes with idempotency keys and with sequence numbers. Needs wrk.

usage: benches/deduplication.py BEFORE AFTER [--rounds N] [--seconds S] [--partitions N] [--memory-limit SIZE] [--kinds KIND...]

Keys move to disk beyond 500,000 in a partition, so a round should be long enough to write more.
"""

import argparse
import statistics
import subprocess
import tempfile
from pathlib import Path

from push import Connection
from security import node

KINDS = ["keys", "sequences"]
# wrk discards its first request. Far more producers than connections keep each producer's batches in order.
SCRIPT = """
local count, producers, kind, partitions = -2, 1000, nil, nil
function init(args)
  wrk.method, wrk.body, kind, partitions = "POST", string.rep("x", 100), args[1], tonumber(args[2])
end
function request()
  count = count + 1
  if kind == "keys" then
    wrk.headers["idempotency-key"] = "key-" .. count
    return wrk.format()
  end
  local id = count % producers + 1
  wrk.headers["pilgrimage-producer-id"] = id
  wrk.headers["pilgrimage-producer-epoch"] = 0
  wrk.headers["pilgrimage-producer-sequence"] = math.floor(count / producers)
  return wrk.format(nil, wrk.path .. "?partition=" .. id % partitions)
end
function done(summary)
  print(summary.requests, summary.duration, summary.errors.status)
end
"""


def measure(args: argparse.Namespace, program: str, kind: str) -> float:
    """Writes per second on a new node."""
    flags = ["--memory-limit", args.memory_limit] if args.memory_limit else []
    with tempfile.TemporaryDirectory(dir=args.storage) as directory, node(program, Path(directory) / "node", *flags) as url:
        script = Path(directory) / "requests.lua"
        script.write_text(SCRIPT)
        Connection(url).call("PUT", "topics/events", {"partitions": args.partitions})
        target = [f"{url}/v1/topics/events/publish", "--", kind, str(args.partitions)]
        report = subprocess.check_output(["wrk", "-t1", "-c64", f"-d{args.seconds}s", f"-s{script}", *target], text=True)
        requests, microseconds, refused = map(int, report.splitlines()[-1].split())
        if refused:
            raise SystemExit(f"{program} refused {refused} of {requests} writes")
        return 1e6 * requests / microseconds


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures idempotent writes.")
    parser.add_argument("programs", nargs=2, help="two release builds of pilgrimage")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=60, help="of each side in each round")
    parser.add_argument("--partitions", type=int, default=1)
    parser.add_argument("--memory-limit")
    parser.add_argument("--kinds", nargs="+", choices=KINDS, default=KINDS)
    parser.add_argument("--storage", help="a directory on the disk to measure")
    args = parser.parse_args()
    for kind in args.kinds:
        rounds = [[measure(args, program, kind) for program in args.programs] for _ in range(args.rounds)]
        before, after = (statistics.median(side) for side in zip(*rounds, strict=True))
        print(f"{kind}: {before:,.0f}/s before, {after:,.0f}/s after; ratio {after / before:.2f}")


if __name__ == "__main__":
    main()
