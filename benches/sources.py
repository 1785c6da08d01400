#!/usr/bin/env -S python3 -B
"""Compares the rate of a source with that of /publish with idempotency keys. Needs wrk.

usage: benches/sources.py PILGRIMAGE [--rounds N] [--seconds S] [--bytes N] [--storage DIR]

The source has GitHub's scheme, which does not sign the event's id. The node verifies every request, but wrk need not sign each.
"""

import argparse
import hmac
import json
import statistics
import subprocess
import tempfile
from pathlib import Path

from push import Connection
from security import node

SECRET = "benchmark"
CONNECTIONS = 64
SCRIPT = """
local count, id_header = 0, nil
function init(args)
  wrk.method, wrk.body, id_header = "POST", args[1], args[2]
  wrk.headers["content-type"] = "application/json"
end
function request()
  count = count + 1
  wrk.headers[id_header] = "event-" .. count
  return wrk.format()
end
function done(summary)
  print(summary.requests, summary.duration, summary.errors.status)
end
"""


def measure(args: argparse.Namespace, through_source: bool) -> float:
    """Requests per second on a new node, so that no side inherits the other's idempotency keys."""
    body = json.dumps({"type": "paid", "data": "x" * args.bytes})
    with tempfile.TemporaryDirectory(dir=args.storage) as directory, node(args.program, Path(directory) / "sources") as url:
        api, script = Connection(url), Path(directory) / "requests.lua"
        script.write_text(SCRIPT)
        api.call("PUT", "topics/events", {"partitions": 1})
        target = [f"{url}/v1/topics/events/publish", "--", body, "idempotency-key"]
        if through_source:
            api.call("PUT", "sources/events", {"topic": "events", "verify": "github", "secrets": [SECRET]})
            signature = hmac.digest(SECRET.encode(), body.encode(), "sha256").hex()
            target = [f"-Hx-hub-signature-256: sha256={signature}", f"{url}/v1/hooks/events", "--", body, "x-github-delivery"]
        report = subprocess.check_output(["wrk", "-t1", f"-c{CONNECTIONS}", f"-d{args.seconds}s", f"-s{script}", *target], text=True)
        requests, microseconds, refused = map(int, report.splitlines()[-1].split())
        stored = Connection(url).call("GET", "topics/events/partitions")["partitions"][0]["high_watermark"]
        if refused or stored < requests:
            raise SystemExit(f"of {requests} requests, {refused} were refused and {stored} stored")
        return 1e6 * requests / microseconds


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures sources.")
    parser.add_argument("program", help="a release build of pilgrimage")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=2, help="of each side in each round")
    parser.add_argument("--bytes", type=int, default=1000, help="of the data in an event")
    parser.add_argument("--storage", help="a directory on the disk to measure")
    args = parser.parse_args()
    rounds = [(measure(args, False), measure(args, True)) for _ in range(args.rounds)]
    publish, source = (statistics.median(side) for side in zip(*rounds, strict=True))
    print(f"/publish with idempotency keys: {publish:,.0f}/s; a source: {source:,.0f}/s; ratio {source / publish:.2f} (goal: 0.8)")


if __name__ == "__main__":
    main()
