"""Applies the rules for suspects to all job workers of a process, because a crash would end them all."""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Protocol

from ._running_job import Attempt
from ._suspects import Action, Arrival, Held, admit, may_acquire, may_begin
from ._threads import PerProcess


class Member(Protocol):
    def attempts(self) -> list[Attempt]: ...

    def is_quiet(self) -> bool: ...

    def wake(self) -> None: ...


class Quarantine:
    """Its mutex is taken before that of any member. Members acquire only while it `is_open`."""

    def __init__(self) -> None:
        self._mutex = threading.Lock()
        self._members: set[Member] = set()
        self.is_open, self._is_draining = True, False

    @contextmanager
    def joined(self, member: Member) -> Iterator[None]:
        with self._mutex:
            self._members.add(member)
        try:
            yield
        finally:
            with self._mutex:
                self._members.remove(member)
            self.review()

    def admit(self, attempts: list[Attempt], keep: Callable[[list[Attempt]], None]) -> list[Action]:
        """`keep` must add the attempts that stay to their member's, before another response is judged."""
        with self._mutex:
            actions: list[Action] = ["run"] * len(attempts)
            if not self.is_open or any(attempt.is_suspect for attempt in attempts):
                actions, drains = admit(self._held(), [Arrival(attempt.is_suspect, attempt.is_last_delivery) for attempt in attempts])
                self.is_open, self._is_draining = False, self._is_draining or drains
            keep([attempt for attempt, action in zip(attempts, actions, strict=True) if action in ("run", "hold")])
        return actions

    def may_begin(self, suspect: Attempt) -> bool:
        with self._mutex:
            return may_begin(self._held(without=suspect), all(member.is_quiet() for member in self._members))

    def review(self) -> None:
        """Lets the members acquire again as soon as the rules do."""
        with self._mutex:
            if not self.is_open and may_acquire(self._held(), self._is_draining):
                self.is_open, self._is_draining = True, False
                for member in self._members:
                    member.wake()

    def _held(self, without: Attempt | None = None) -> list[Held]:
        now, attempts = time.monotonic(), (attempt for member in self._members for attempt in member.attempts())
        return [Held(attempt.is_suspect, 0 if attempt.began is None else now - attempt.began) for attempt in attempts if attempt is not without]


QUARANTINE = PerProcess(Quarantine)
