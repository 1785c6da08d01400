"""Submits tasks in bulk or through a parent, and waits for their results. It prints an empty line after a warm-up, and then the seconds that both steps have taken.

With `round_trip`, it runs one task after another, and the first figure is their median time.

usage: python caller.py MODULE FUNCTION COUNT BYTES SECONDS
"""

import json
import statistics
import sys
import time
from collections.abc import Callable
from importlib import import_module

Calls = list[tuple[str, int]]


def in_bulk(submit: Callable[[Calls], Callable[[], list[str]]], calls: Calls) -> tuple[float, list[str]]:
    began = time.perf_counter()
    wait = submit(calls)
    return time.perf_counter() - began, wait()


def one_by_one(round_trip: Callable[[str, int], str], calls: Calls) -> tuple[float, list[str]]:
    times, results = [], []
    for call in calls:
        began = time.perf_counter()
        results.append(round_trip(*call))
        times.append(time.perf_counter() - began)
    return statistics.median(times), results


def main() -> None:
    module, function, count, size, seconds = import_module(sys.argv[1]), sys.argv[2], *map(int, sys.argv[3:])
    is_lone = function == "round_trip"
    # These take long enough to reach both processes, and leave no worker prepared for short tasks.
    getattr(module, "submit" if is_lone else function)([("", 0.2)] * 4)()
    calls = [(str(number).ljust(size, "x"), seconds) for number in range(count)]
    print(flush=True)
    began = time.perf_counter()
    first, results = (one_by_one if is_lone else in_bulk)(getattr(module, function), calls)
    ended = time.perf_counter()
    if results != [value for value, _ in calls]:
        raise SystemExit("the results are wrong")
    print(json.dumps([first, ended - began]), flush=True)
    # The benchmark still reads this process's CPU time.
    time.sleep(600)


if __name__ == "__main__":
    main()
