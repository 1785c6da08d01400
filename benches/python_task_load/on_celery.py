"""The app of benches/python_tasks.py on Celery, with its default settings."""

import os
import time
from collections.abc import Callable

from celery import Celery, Task, chord, group

URL = f"redis://127.0.0.1:{os.environ['PORT']}"
app = Celery(broker=URL, backend=URL)


@app.task
def echo(value: str, seconds: float) -> str:
    if seconds:
        time.sleep(seconds)
    return value


@app.task(bind=True)
def parent(self: Task, calls: list[tuple[str, float]]) -> None:
    raise self.replace(chord((echo.s(*call) for call in calls), gather.s()))


@app.task
def gather(values: list[str]) -> list[str]:
    return values


def spawn(calls: list[tuple[str, float]]) -> Callable[[], list[str]]:
    """As `submit`, through a parent."""
    result = parent.delay(calls)
    return lambda: result.get(timeout=600)


def submit(calls: list[tuple[str, float]]) -> Callable[[], list[str]]:
    """Returns a function that waits for the results."""
    results = group(echo.s(*call) for call in calls).apply_async()
    return lambda: results.get(timeout=120)


def round_trip(value: str, seconds: float) -> str:
    return echo.delay(value, seconds).get(timeout=120)
