import json
import os
import subprocess
import sys
from contextlib import contextmanager
from time import monotonic, sleep

from probe import tasks

TIMEOUT = 120
MANAGE = ["-m", "django", "work"]


def environment(settings):
    return {**os.environ, "WORKER_SETTINGS": json.dumps(settings)}


@contextmanager
def worker(*arguments, **settings):
    """Stops it gracefully, so that it leaves no acquire behind for the next test."""
    with subprocess.Popen([sys.executable, *arguments], env=environment(settings)) as process:
        try:
            yield process
            process.terminate()
            assert process.wait(TIMEOUT) == 0
        finally:
            process.kill()


def two_jobs_of_one_thread():
    """Returns their surroundings. A worker may use its few threads in turn."""
    seen = {}
    while (last := tasks.surroundings.submit().result(TIMEOUT))["thread"] not in seen:
        seen[last["thread"]] = last
        assert len(seen) < 100
    return seen[last["thread"]], last


def finished(result):
    deadline = monotonic() + TIMEOUT
    while not result.is_finished:
        assert monotonic() < deadline, result
        sleep(0.05)
        result.refresh()
    return result
