"""What queue workers and group consumers share: calling handlers, and graceful shutdown."""

import asyncio
import contextvars
import inspect
import threading
from collections.abc import Callable, Coroutine
from typing import Any, Protocol

from ._records import Record
from ._threads import Threads
from ._trace import trace_of

# A request for messages is never cancelled, which would use up an attempt of each. Its wait bounds a shutdown.
POLL_WAIT = 1.0


class Stop(Protocol):
    """A `threading.Event` or an `asyncio.Event`."""

    def is_set(self) -> bool: ...


class Runner:
    """Calls one consumer's handler, and knows when the consumer must stop."""

    def __init__(self, handler: Callable[..., object], threads: int, stop: Stop | None) -> None:
        if not callable(handler) or inspect.isgeneratorfunction(handler) or inspect.isasyncgenfunction(handler):
            raise TypeError("a handler must be a function, and not a generator")
        self._handler, self._stop, self._stopping = handler, stop, False
        self._threads = Threads(threads, "pilgrimage-handler")

    def stop(self) -> None:
        self._stopping = True

    def stopping(self) -> bool:
        return self._stopping or (self._stop is not None and self._stop.is_set())

    async def call(self, record: Record, *arguments: object) -> None:
        try:
            with trace_of(record.header_pairs):
                await self._call((record, *arguments))
        except asyncio.CancelledError as error:
            if (task := asyncio.current_task()) is None or task.cancelling():
                raise
            # Something that the handler waited for was cancelled, and not the consumer.
            raise RuntimeError(f"the handler raised {error!r}") from error
        except (SystemExit, KeyboardInterrupt) as error:
            if threading.current_thread() is threading.main_thread():
                raise
            # They would end only the event loop, and leave the program waiting for it.
            self.stop()
            raise RuntimeError(f"the handler raised {error!r}") from error

    async def _call(self, arguments: tuple[object, ...]) -> None:
        if inspect.iscoroutinefunction(self._handler):
            result: object = self._handler(*arguments)
        else:
            # On the event loop, a blocking handler would hold up heartbeats and lock renewals.
            context = contextvars.copy_context()
            result = await asyncio.get_running_loop().run_in_executor(self._threads, context.run, self._call_blocking, arguments)
        if inspect.isawaitable(result):
            await result

    def _call_blocking(self, arguments: tuple[object, ...]) -> object:
        try:
            return self._handler(*arguments)
        except (StopIteration, SystemExit, KeyboardInterrupt) as error:
            # A future cannot carry the first, and the others would end the event loop under every other user.
            if not isinstance(error, StopIteration):
                self.stop()
            raise RuntimeError(f"the handler raised {error!r}") from error

    async def run(self, consumer: Coroutine[Any, Any, None]) -> None:
        """Runs a consumer. The first cancellation lets it finish its work, and the second does not."""
        task = asyncio.create_task(consumer)
        try:
            await asyncio.shield(task)
        except asyncio.CancelledError:
            self.stop()
            await task
            raise
        finally:
            self._threads.shutdown(wait=False)
