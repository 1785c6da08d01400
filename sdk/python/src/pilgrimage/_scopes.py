"""The calls that may share requests: those of one event loop, or those of a process's threads.

Sharing needs no thread or task of its own. One of the callers sends or reads for the others, and another takes over when it leaves.
"""

import asyncio
import threading
from collections.abc import Callable
from typing import Any, Protocol, TypeVar


class Signal(Protocol):
    """Wakes one caller."""

    def set(self) -> None: ...

    async def wait(self, timeout: float | None) -> None: ...

    async def tick(self) -> None:
        """Lets the other calls of this turn of an event loop begin."""


class ThreadSignal:
    def __init__(self) -> None:
        self._event = threading.Event()

    def set(self) -> None:
        self._event.set()

    async def wait(self, timeout: float | None) -> None:
        self._event.wait(None if timeout is None else min(timeout, threading.TIMEOUT_MAX))
        self._event.clear()

    async def tick(self) -> None:
        pass


class TaskSignal:
    """It remembers nothing, because no other task runs between a caller's check and its wait."""

    _future: asyncio.Future[None] | None = None

    def set(self) -> None:
        if self._future is not None and not self._future.done() and not self._future.get_loop().is_closed():
            self._future.set_result(None)

    async def wait(self, timeout: float | None) -> None:
        loop = asyncio.get_running_loop()
        self._future, timer = loop.create_future(), None if timeout is None else loop.call_later(timeout, self.set)
        try:
            await self._future
        finally:
            if timer is not None:
                timer.cancel()

    async def tick(self) -> None:
        await asyncio.sleep(0)


class Part(Protocol):
    async def close(self) -> None: ...


P = TypeVar("P", bound=Part)


class Scope:
    """`mutex` guards the parts, and is never held across I/O or logging. No part refers to the client, which could then not become garbage."""

    def __init__(self, signal: Callable[[], Signal]) -> None:
        self.signal, self.mutex = signal, threading.RLock()
        self._parts: dict[object, Any] = {}

    def part(self, kind: Callable[["Scope"], P]) -> P:
        part: P = self._parts.get(kind) or self._parts.setdefault(kind, kind(self))
        return part

    def leave(self) -> None:
        """Ends a call."""

    async def close(self) -> None:
        for part in list(self._parts.values()):
            await part.close()


class _ThreadScope(Scope):
    def __init__(self) -> None:
        super().__init__(ThreadSignal)
        self.callers: set[int] = set()

    def leave(self) -> None:
        self.callers.discard(threading.get_ident())


class ThreadScopes:
    """The main thread shares with no other, because a signal handler can interrupt it, and then wait for those whose request it holds."""

    def __init__(self) -> None:
        self._main, self._others = _ThreadScope(), _ThreadScope()

    def enter(self) -> Scope:
        thread = threading.get_ident()
        scope = self._main if thread == threading.main_thread().ident else self._others
        if thread in scope.callers:
            # A signal handler, a logging handler or an unpatched greenlet would wait for the call that it has interrupted.
            return Scope(ThreadSignal)
        scope.callers.add(thread)
        return scope

    async def close(self) -> None:
        await self._main.close()
        await self._others.close()
