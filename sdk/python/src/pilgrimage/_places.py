"""The rules by which a worker fills its places. No I/O: the time comes in as a value.

A verdict travels with an acquire for the places that no other acquire covers. Without a verdict, an acquire leaves only if none is under way.
"""

import math
from typing import NamedTuple

from ._locks import Locks, Verdicts, results_in

MAX_ACQUIRES = 4
# While other handlers run, acquires with verdicts leave at most this often, so that those that end together share one.
_PACE = 0.005


class Acquire(NamedTuple):
    wanted: int
    verdicts: Verdicts


class Places:
    """A place is taken by a handler, by an acquire that may fill it, or by a job whose result is neither stored nor carried by an acquire."""

    def __init__(self, concurrency: int, locks: Locks) -> None:
        self._concurrency, self._locks = concurrency, locks
        self.running = self.acquires = self._wanted = 0
        # Further places, for messages that wait for a handler. They count as `running` too.
        self.ahead = 0
        # The verdicts of the request that is under way beside the acquires.
        self.separate: Verdicts = {}
        self._carried_at = -math.inf

    def next(self, may_carry: bool, now: float) -> Acquire | float | None:
        """The acquire to send, or the time until one will carry the verdicts. With `None`, they need a request of their own."""
        verdicts, limit = self._locks.verdicts, self._concurrency + self.ahead
        free = limit - self.running - self._wanted - len(results_in(self.separate))
        if free <= 0 or self.acquires >= MAX_ACQUIRES or len(self.separate) > 2 * limit:
            return None
        if self.running > self._concurrency and free < self.ahead // 2:
            # The handlers have work, so a later request can do more.
            return _PACE
        carried: Verdicts = {}
        if verdicts and may_carry:
            if self.running and (pause := self._carried_at + _PACE - now) > 0:
                return pause
            carried, self._carried_at = self._locks.take(), now
        elif self.acquires or len(verdicts) + len(self.separate) > 2 * limit:
            return None
        wanted = free - len(results_in(verdicts))
        if wanted <= 0:
            self._locks.restore(carried)
            return None
        self.acquires += 1
        self._wanted += wanted
        return Acquire(wanted, carried)

    def filled(self, acquire: Acquire, messages: int) -> None:
        """The handlers of an acquire's messages are about to start."""
        self.acquires -= 1
        self._wanted -= acquire.wanted
        self.running += messages
