"""The app of benches/python_tasks.py on Pilgrimage."""

import os
import time
from collections.abc import Callable

from pilgrimage import Client, Tasks

app = Tasks(Client(f"http://127.0.0.1:{os.environ['PORT']}"))


@app.task
def echo(value: str, seconds: float) -> str:
    if seconds:
        time.sleep(seconds)
    return value


def submit(calls: list[tuple[str, float]]) -> Callable[[], list[str]]:
    """Returns a function that waits for the results."""
    handles = echo.submit_many(calls)
    return lambda: echo.results(handles, wait=120)
