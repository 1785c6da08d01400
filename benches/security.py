#!/usr/bin/env python3
"""Measures what authentication and TLS cost, as ratios within one run.

usage: benches/security.py PILGRIMAGE [--rounds N] [--seconds S] [--storage DIR]

Starts three nodes on loopback: an open one, one with authentication and 1,000 ACLs, and one with TLS.
`pilgrimage bench` then runs against each secured node and the open one in alternating order.
"""

import argparse
import json
import os
import statistics
import subprocess
import tempfile
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

Target = tuple[str, dict[str, str]]

SINGLE = ["produce", "--format=publish", "--record-size=100", "--batch=1", "--connections=64"]
BATCHES = ["produce", "--format=binary", "--record-size=1KiB", "--batch=1000", "--connections=4"]


@contextmanager
def node(program: str, storage: Path, *flags: str) -> Iterator[str]:
    """Runs a node and yields its URL."""
    command = [program, "start", f"--id=bench-{storage.name}", "--listen=0", f"--storage={storage}", "--log-level=warn"]
    with subprocess.Popen([*command, *flags], stdout=subprocess.PIPE, text=True) as process:
        try:
            console = next((line for line in process.stdout or [] if "Console" in line), None)
            if console is None:
                raise SystemExit(f"the node in {storage} did not start")
            yield console.split()[-1].rstrip("/")
        finally:
            process.terminate()


def call(method: str, url: str, body: dict[str, Any], token: str = "") -> Any:
    headers = {"content-type": "application/json", "authorization": f"Bearer {token}"}
    request = urllib.request.Request(url, json.dumps(body).encode(), headers, method=method)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
        return json.load(response)


def key_with_acls(url: str, password: str) -> str:
    """An API key of a user without roles, to whom all 1,000 ACLs apply."""
    admin = call("POST", f"{url}/v1/login", {"username": "admin", "password": password})["token"]
    call("PUT", f"{url}/v1/users/bench", {}, admin)
    names = [f"team-{n}" + "*" * (n % 2) for n in range(998)]
    for resource, name in [("cluster", "*"), ("topic", "*"), *(("topic", name) for name in names)]:
        rule = {"principal": "bench", "effect": "allow", "operations": ["all"], "resource": resource, "name": name}
        call("POST", f"{url}/v1/acls", rule, admin)
    return call("POST", f"{url}/v1/api-keys", {"user": "bench", "name": "bench"}, admin)["key"]


def rate(program: str, target: Target, load: list[str], seconds: float) -> float:
    url, env = target
    flags = [f"--url={url}", f"--duration={seconds}s", "--warmup=300ms", "--rounds=1", "--no-baseline", "--output=json"]
    output = subprocess.check_output([program, "bench", *load, *flags], env=os.environ | env)
    return json.loads(output)["rate"]["records_per_second"]


def compare(args: argparse.Namespace, title: str, plain: Target, secured: Target, load: list[str]) -> None:
    rates: list[list[float]] = [[], []]
    for turn in range(args.rounds):
        for side in (turn % 2, 1 - turn % 2):
            rates[side].append(rate(args.program, (plain, secured)[side], load, args.seconds))
    ratios = [with_it / without for without, with_it in zip(*rates, strict=True)]
    low, median, high = statistics.quantiles(ratios, n=4)
    without, with_it = map(statistics.median, rates)
    print(f"{title}: {without:,.0f} -> {with_it:,.0f} records/s, ratio {median:.2f} (quartiles {low:.2f}, {high:.2f})")


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures what authentication and TLS cost.")
    parser.add_argument("program", help="a release build of pilgrimage")
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--seconds", type=float, default=1.5, help="of each turn")
    parser.add_argument("--storage", help="a directory on the disk to measure")
    args = parser.parse_args()
    with ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=args.storage)))
        certs = root / "certs"
        subprocess.check_output([args.program, "tls", "init", f"--dir={certs}"])
        tls_flags = [f"--tls-cert={certs / 'server.pem'}", f"--tls-key={certs / 'server-key.pem'}"]
        plain = stack.enter_context(node(args.program, root / "open"))
        auth = stack.enter_context(node(args.program, root / "auth", "--auth"))
        tls = stack.enter_context(node(args.program, root / "tls", *tls_flags))
        key = key_with_acls(auth, (root / "auth" / "admin-password").read_text().strip())
        compare(args, "API key and 1,000 ACLs, single records", (plain, {}), (auth, {"PILGRIMAGE_TOKEN": key}), SINGLE)
        compare(args, "TLS, batches", (plain, {}), (tls, {"PILGRIMAGE_CA_FILE": str(certs / "ca.pem")}), BATCHES)


if __name__ == "__main__":
    main()
