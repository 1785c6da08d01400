"""Waiting for conditions."""

import time
from collections.abc import Callable

from harness import TIMEOUT
from model.rules import Violation


class NotYet(Violation):
    """A violation only if it lasts."""


def expect(condition: object, kind: str, *details: object) -> None:
    if not condition:
        raise NotYet(kind, "; ".join(map(str, details)))


def eventually[T](attempt: Callable[[], T]) -> T:
    """Repeats `attempt` while it raises `NotYet`."""
    deadline, backoff = time.monotonic() + TIMEOUT, 0.02
    while True:
        try:
            return attempt()
        except NotYet:
            if deadline < time.monotonic():
                raise
        time.sleep(backoff)
        backoff = min(1.5 * backoff, 1)
