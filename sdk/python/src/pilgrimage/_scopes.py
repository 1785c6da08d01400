"""The calls that may share requests: those of one event loop, or those of a process's threads.

Sharing needs no thread or task of its own. One of the callers sends or reads for the others, and another takes over when it leaves.
A thread that does so runs its program's logging handlers, which may need a lock that a waiting thread holds. So a call from a handler shares nothing,
and any other thread waits only up to a timeout.
"""

import asyncio
import inspect
import logging
import math
import threading
import time
from collections.abc import Callable
from typing import Any, Protocol

# Longer than a node holds a shared write for a partition that is in trouble.
_THREAD_LEADER_TIMEOUT = 2.0
_APART_FOR = 600.0


class Signal(Protocol):
    """Wakes one caller."""

    def set(self) -> None: ...

    async def wait(self, timeout: float) -> None: ...

    async def tick(self) -> None:
        """Lets the other calls of this turn of an event loop begin."""


class ThreadSignal:
    def __init__(self) -> None:
        self._event = threading.Event()

    def set(self) -> None:
        self._event.set()

    async def wait(self, timeout: float) -> None:
        self._event.wait(min(timeout, threading.TIMEOUT_MAX))
        self._event.clear()

    async def tick(self) -> None:
        pass


class TaskSignal:
    """It remembers nothing, because no other task runs between a caller's check and its wait."""

    _future: asyncio.Future[None] | None = None

    def set(self) -> None:
        if self._future is not None and not self._future.done() and not self._future.get_loop().is_closed():
            self._future.set_result(None)

    async def wait(self, timeout: float) -> None:
        loop = asyncio.get_running_loop()
        self._future, timer = loop.create_future(), None if timeout == math.inf else loop.call_later(timeout, self.set)
        try:
            await self._future
        finally:
            if timer is not None:
                timer.cancel()

    async def tick(self) -> None:
        await asyncio.sleep(0)


class Part(Protocol):
    async def close(self) -> None: ...


class Scope:
    """`mutex` guards the parts, and is never held across I/O or logging. No part refers to the client, which could then not become garbage."""

    def __init__(self, signal: Callable[[], Signal], leader_timeout: float = math.inf) -> None:
        self.signal, self.mutex = signal, threading.RLock()
        # How long a caller waits for another that is overdue, before it sends a request itself.
        self.leader_timeout = leader_timeout
        self.apart_until = -math.inf
        self._parts: dict[object, Any] = {}

    def part[P: Part](self, kind: Callable[[Scope], P]) -> P:
        part: P = self._parts.get(kind) or self._parts.setdefault(kind, kind(self))
        return part

    def note_blocked_caller(self) -> None:
        """A caller has overtaken the one that it waited for. In a program whose threads block each other, that would recur at once."""
        self.apart_until = time.monotonic() + _APART_FOR

    def leave(self) -> None:
        """Ends a call."""

    async def close(self) -> None:
        for part in list(self._parts.values()):
            await part.close()


class _ThreadScope(Scope):
    def __init__(self) -> None:
        super().__init__(ThreadSignal, _THREAD_LEADER_TIMEOUT)
        self.callers: set[int] = set()

    def leave(self) -> None:
        self.callers.discard(threading.get_ident())


def _is_in_log_handler() -> bool:
    frame, handle = inspect.currentframe(), getattr(logging.Handler.handle, "__code__", None)
    while frame is not None and frame.f_code is not handle:
        frame = frame.f_back
    return frame is not None


class ThreadScopes:
    """The main thread shares with no other, because a signal handler can interrupt it, and then wait for those whose request it holds."""

    def __init__(self) -> None:
        self._main, self._others = _ThreadScope(), _ThreadScope()

    def enter(self) -> Scope:
        thread = threading.get_ident()
        scope = self._main if thread == threading.main_thread().ident else self._others
        # A signal handler or an unpatched greenlet would wait for the call that it has interrupted.
        if thread in scope.callers or time.monotonic() < scope.apart_until or (scope is self._others and _is_in_log_handler()):
            return Scope(ThreadSignal)
        scope.callers.add(thread)
        return scope

    async def close(self) -> None:
        await self._main.close()
        await self._others.close()
