"""The app of benches/python_tasks.py on Pilgrimage."""

import os
import time
from collections.abc import Callable

from pilgrimage import Client, Spawn, Tasks

app = Tasks(Client(f"http://127.0.0.1:{os.environ['PORT']}"))


@app.task
def echo(value: str, seconds: float) -> str:
    if seconds:
        time.sleep(seconds)
    return value


@app.task
def parent(calls: list[tuple[str, float]]) -> Spawn[list[str]]:
    return app.current_job().spawn((echo.call(*call) for call in calls), then=gather.call())


@app.task
def gather() -> list[str]:
    return [child.result for child in app.current_job().children()]


def spawn(calls: list[tuple[str, float]]) -> Callable[[], list[str]]:
    """As `submit`, through a parent."""
    handle = parent.submit(calls)
    return lambda: handle.result(wait=600)


def submit(calls: list[tuple[str, float]]) -> Callable[[], list[str]]:
    """Returns a function that waits for the results."""
    handles = echo.submit_many(calls)
    return lambda: echo.results(handles, wait=120)


def round_trip(value: str, seconds: float) -> str:
    return echo.submit(value, seconds).result(wait=120)
