"""When a client is closed: once `close` has been called, and its consumers and the writes under way have finished."""

import logging
import math
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Protocol

from ._forks import can_block
from ._threads import PerProcess
from ._time import Duration, seconds

# A shutdown polls, because it may run in a signal handler, which must take no lock.
SHUTDOWN_POLL_INTERVAL = 0.02
# Kubernetes and Gunicorn kill a process after 30 seconds, and the program may have more to clean up.
CLOSE_TIMEOUT = 20
_NESTED_TASKS = 8


class Consumer(Protocol):
    """A queue worker or a group member."""

    is_abandoned: bool
    shutdown_time: float
    """The seconds within which it ends by itself, and which `close` therefore waits; 0 if it has no such limit."""

    def can_finish(self) -> bool: ...


CALLERS: ContextVar[tuple[Consumer, ...]] = ContextVar("pilgrimage_consumers", default=())
"""The consumers that the current code is a part of."""


def are_busy(consumers: set[Consumer]) -> bool:
    return any(consumer.can_finish() for consumer in consumers.copy())


class Lifetime:
    """What a client's transports and consumers share."""

    def __init__(self, timeout: Duration | None = None) -> None:
        self._timeout, self._deadline = math.inf if timeout is None else seconds(timeout), math.inf
        self.consumers: PerProcess[set[Consumer]] = PerProcess(set)
        self.is_closing = self.is_awaited = False
        # For each write under way, whether it can go on while the caller waits.
        self._writes: PerProcess[dict[object, Callable[[], bool]]] = PerProcess(dict)
        self._closers: set[object] = set()

    def is_over(self) -> bool:
        return self.is_closing and not are_busy(self.consumers.get())

    def ends_writes(self) -> bool:
        """A write that began in time is retried for as long as `close` waits."""
        return self.is_over() and not self._closers

    @contextmanager
    def writing(self, can_go_on: Callable[[], bool]) -> Iterator[None]:
        writes = self._writes.get()
        writes[write := object()] = can_go_on
        try:
            yield
        finally:
            del writes[write]

    async def end(self, sleep: Callable[[float], Awaitable[None]]) -> None:
        """Stops the consumers, and waits for them unless the caller is one of their handlers. Then it waits for the writes under way."""
        can_wait = can_block()
        awaits_consumers = can_wait and self.consumers.get().isdisjoint(CALLERS.get())
        self.is_awaited = self.is_awaited or awaits_consumers
        self._closers.add(closer := object())
        try:
            # A task or greenlet that was created for a write has not begun yet, and may create another, as `wait_for` does.
            for _ in range(_NESTED_TASKS if can_wait else 0):
                await sleep(0)
            self.is_closing = True
            if awaits_consumers:
                await self._await_consumers(sleep)
            if can_wait:
                await self._await_writes(sleep)
        finally:
            self.is_closing = True
            self._closers.discard(closer)

    async def _await_writes(self, sleep: Callable[[float], Awaitable[None]]) -> None:
        writes, deadline = self._writes.get(), time.monotonic() + self._timeout
        begun = writes.copy()
        while any(write in writes and can_go_on() for write, can_go_on in begun.items()):
            if deadline <= time.monotonic():
                logging.getLogger("pilgrimage").warning("writes are still under way after close_timeout; they are not retried, and may be lost")
                return
            await sleep(SHUTDOWN_POLL_INTERVAL)

    async def _await_consumers(self, sleep: Callable[[float], Awaitable[None]]) -> None:
        """A handler may hang, or wait for the caller, so all calls share a deadline. The consumers can still finish after it."""
        while not self.is_over():
            timeout = max([self._timeout, *(consumer.shutdown_time for consumer in self.consumers.get().copy())])
            self._deadline = min(self._deadline, time.monotonic() + timeout)
            if self._deadline <= time.monotonic():
                logging.getLogger("pilgrimage").warning("consumers are still running after close_timeout; if the program exits now, their jobs run again")
                return
            await sleep(SHUTDOWN_POLL_INTERVAL)
