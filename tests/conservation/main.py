"""Plays random sequences of operations against real nodes, and checks what guarantees.md promises."""

import argparse
import random
import re
import signal
import sys
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from harness import BINARY, ROOT
from model.rules import Rule
from operations.registry import OPERATIONS
from player import play, shrink
from sequence import Step, generate, parse


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/conservation/run", description=__doc__)
    source = parser.add_mutually_exclusive_group(required=True)
    source.add_argument("--seeds", type=int, nargs="+", help="play these seeds; multiples of 4 run on three nodes, and those that end in 2 on small disks")
    source.add_argument("--minutes", type=float, help="play fresh seeds for this long")
    source.add_argument("--replay", type=Path, nargs="+", metavar="FILE", help="play the steps that a failure printed")
    parser.add_argument("--shrink", type=float, default=300, metavar="SECONDS", help="time for shortening each failure (default: 300)")
    parser.add_argument("--keep-going", action="store_true", help="continue after a failure")
    parser.add_argument("--complete", action="store_true", help="fail unless all operations and rare paths have run that need the seeds' number of nodes")
    return parser.parse_args()


def fresh_seeds(minutes: float) -> Iterator[int]:
    deadline = time.monotonic() + 60 * minutes
    while time.monotonic() < deadline:
        yield random.SystemRandom().randrange(10**9)


def chosen_sequences(options: argparse.Namespace) -> Iterator[tuple[str, list[Step]]]:
    if options.replay:
        return ((str(file), parse(file.read_text())) for file in options.replay)
    seeds = options.seeds or fresh_seeds(options.minutes)
    return ((f"seed {seed}", generate(seed)) for seed in seeds)


def required(sizes: set[int]) -> list[str]:
    """What runs on clusters of these sizes must reach. One node must reach whatever needs no more."""
    operations = [name for name, it in OPERATIONS.items() if it.needs.get("nodes", 1) in sizes]
    variants = (ROOT / "crates/core/src/tuning.rs").read_text().split("pub enum RarePath {")[1].split("}")[0]
    return operations + (re.findall(r"^ +(\w+),$", variants, re.MULTILINE) if 1 in sizes else [])


def main() -> None:
    options = parse_options()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    guarantees = " ".join((ROOT / "src/docs/guarantees.md").read_text().split())
    if missing := [rule.value for rule in Rule if rule.value not in guarantees]:
        sys.exit(f"the model makes exceptions that guarantees.md does not state: {missing}")
    exceptions = guarantees.split(" ## Exceptions ")[1].split(" ## ")[0].split(" - ")[1:]
    if unchecked := [it for it in exceptions if not any(it.startswith(rule.value) for rule in Rule)]:
        sys.exit(f"guarantees.md states exceptions that the model has no rule for: {unchecked}")

    has_failed, reached, sizes = False, Counter(), set()
    for name, steps in chosen_sequences(options):
        began = time.monotonic()
        sizes.add(steps[0].arguments.get("nodes", 1))
        if not (failure := play(steps, reached)):
            print(f"{name}: passed {len(steps) - 1} steps in {time.monotonic() - began:.0f} s")
            continue
        has_failed = True
        print(f"{name}: FAILED after {len(failure.steps) - 1} steps and {time.monotonic() - began:.0f} s: {failure.message}")
        if options.shrink:
            failure = shrink(failure, options.shrink)
            print(f"Shortened to {len(failure.steps) - 1} steps: {failure.message}", *failure.steps, sep="\n    ")
        print(f"Replay: PILGRIMAGE_BIN={BINARY} tests/conservation/run --replay {failure.directory}/steps")
        if not options.keep_going:
            break
    counts = sorted((reached[it], it) for it in required(sizes))
    if options.complete and not has_failed:
        print("Reached:", ", ".join(f"{name} {count}" for count, name in counts))
        if missing := [name for count, name in counts if not count]:
            sys.exit(f"these never ran: {', '.join(missing)}")
    sys.exit(has_failed)


if __name__ == "__main__":
    main()
