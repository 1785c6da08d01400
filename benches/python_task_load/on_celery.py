"""The app of benches/python_tasks.py on Celery, with its default settings."""

import os
import time
from collections.abc import Callable

from celery import Celery, group

URL = f"redis://127.0.0.1:{os.environ['PORT']}"
app = Celery(broker=URL, backend=URL)


@app.task
def echo(value: str, seconds: float) -> str:
    if seconds:
        time.sleep(seconds)
    return value


def submit(calls: list[tuple[str, float]]) -> Callable[[], list[str]]:
    """Returns a function that waits for the results."""
    results = group(echo.s(*call) for call in calls).apply_async()
    return lambda: results.get(timeout=120)
