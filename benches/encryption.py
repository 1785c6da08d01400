#!/usr/bin/env -S python3 -B
"""Measures what encryption at rest costs, as ratios within one run.

usage: benches/encryption.py PILGRIMAGE [--rounds N] [--seconds S] [--records N] [--storage DIR]

Starts two nodes on loopback, one of them with a master key. `pilgrimage bench` then runs against both in
alternating order. Memory is the resident memory of the nodes after each turn.
"""

import argparse
import json
import statistics
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path

from security import BATCHES, SINGLE, node

READS = ["consume", "--format=binary", "--record-size=1KiB", "--batch=1000", "--connections=1"]


def measure(program: str, url: str, load: list[str]) -> tuple[float, float]:
    """Records per second, and the node's memory in MiB."""
    flags = [f"--url={url}", "--warmup=300ms", "--rounds=1", "--no-baseline", "--output=json"]
    report = json.loads(subprocess.check_output([program, "bench", *load, *flags]))
    return report["rate"]["records_per_second"], report["node"]["memory_after"] / 2**20


def summary(plain: list[float], encrypted: list[float], unit: str) -> str:
    ratios = [with_it / without for without, with_it in zip(plain, encrypted, strict=True)]
    low, median, high = statistics.quantiles(ratios, n=4)
    without, with_it = statistics.median(plain), statistics.median(encrypted)
    return f"{without:,.0f} -> {with_it:,.0f} {unit}, ratio {median:.2f} (quartiles {low:.2f}, {high:.2f})"


def compare(args: argparse.Namespace, title: str, urls: list[str], load: list[str]) -> None:
    rates: list[list[float]] = [[], []]
    memory: list[list[float]] = [[], []]
    for turn in range(args.rounds):
        for side in (turn % 2, 1 - turn % 2):
            rate, resident = measure(args.program, urls[side], load)
            rates[side].append(rate)
            memory[side].append(resident)
    print(f"{title}: {summary(*rates, 'records/s')}")
    print(f"  memory (goal: at most 1.10): {summary(*memory, 'MiB')}")


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures what encryption at rest costs.")
    parser.add_argument("program", help="a release build of pilgrimage")
    parser.add_argument("--rounds", type=int, default=15, help="at least 2")
    parser.add_argument("--seconds", type=float, default=1.5, help="of each turn that produces")
    parser.add_argument("--records", type=int, default=500_000, help="of each turn that reads")
    parser.add_argument("--storage", help="a directory on the disk to measure")
    args = parser.parse_args()
    with ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=args.storage)))
        key = root / "master.key"
        subprocess.check_output([args.program, "keys", "generate", key])
        urls = [
            stack.enter_context(node(args.program, root / "plain")),
            stack.enter_context(node(args.program, root / "encrypted", f"--master-key-file={key}")),
        ]
        duration = f"--duration={args.seconds}s"
        compare(args, "Single records (goal: 0.90)", urls, [*SINGLE, duration])
        compare(args, "Batches (goal: 0.90)", urls, [*BATCHES, duration])
        compare(args, "Binary reads (goal: 0.60)", urls, [*READS, f"--records={args.records}"])


if __name__ == "__main__":
    main()
