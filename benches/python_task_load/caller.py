"""Submits tasks in bulk or through a parent, and waits for their results. It prints an empty line after a warm-up, and then the seconds that both steps have taken.

usage: python caller.py MODULE FUNCTION COUNT BYTES SECONDS
"""

import json
import sys
import time
from importlib import import_module


def main() -> None:
    submit, count, size, seconds = getattr(import_module(sys.argv[1]), sys.argv[2]), *map(int, sys.argv[3:])
    # These take long enough to reach both processes, and leave no worker prepared for short tasks.
    submit([("", 0.2)] * 4)()
    calls = [(str(number).ljust(size, "x"), seconds) for number in range(count)]
    print(flush=True)
    began = time.perf_counter()
    wait = submit(calls)
    submitted = time.perf_counter()
    results = wait()
    ended = time.perf_counter()
    if results != [value for value, _ in calls]:
        raise SystemExit("the results are wrong")
    print(json.dumps([submitted - began, ended - began]), flush=True)
    # The benchmark still reads this process's CPU time.
    time.sleep(600)


if __name__ == "__main__":
    main()
