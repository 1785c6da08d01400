"""Spreads records without a key over the partitions. The node would put all those of one request into the same."""

import random

from ._scopes import Signal

# How long calls wait for the first response, which has the number of partitions.
_FIRST_RESPONSE_TIMEOUT = 0.25


class Spread:
    """The partitions of one topic. No I/O: the time comes in as a value."""

    def __init__(self) -> None:
        # It stays 0 with a mock, and behind a proxy that drops headers.
        self.partitions = 0
        # Many short programs must not all start at the same partition.
        self._next = random.SystemRandom().getrandbits(30)
        self._wait_until: float | None = None
        self._waiting: list[Signal] = []

    def pause(self, signal: Signal, now: float) -> float:
        """How long a call waits for the number of partitions. The first call goes at once, and gets that number for the others."""
        if self._wait_until is None:
            self._wait_until = now + _FIRST_RESPONSE_TIMEOUT
        elif not self.partitions and now < self._wait_until:
            self._waiting.append(signal)
            return self._wait_until - now
        return 0

    def on_request_end(self, partition_count: str) -> None:
        if partition_count.isdecimal():
            self.partitions = int(partition_count)
        waiting, self._waiting, self._wait_until = self._waiting, [], 0
        for signal in waiting:
            signal.set()

    def choose(self) -> int | None:
        """The next partition, if there are several."""
        self._next += 1
        return self._next % self.partitions if self.partitions > 1 else None
