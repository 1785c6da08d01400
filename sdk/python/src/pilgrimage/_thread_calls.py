"""The calls that a coroutine hands to its loop's threads, as with `asyncio.to_thread`. Cancelling the coroutine does not end them."""

import asyncio
import concurrent.futures
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from contextvars import ContextVar
from typing import Any

THREAD_CALLS: ContextVar[set[Future[Any]]] = ContextVar("pilgrimage_thread_calls")
"""The unfinished calls of the current job's attempt."""


def note_thread_calls(loop: asyncio.AbstractEventLoop) -> None:
    """Replaces the default executor, so the loop must be this package's own."""
    # Once the main thread has ended, Python refuses to load its thread pool. So the class cannot be at the top of the module.
    with suppress(RuntimeError):

        class Executor(concurrent.futures.ThreadPoolExecutor):
            def submit[**P, T](self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
                call = super().submit(function, *args, **kwargs)
                if (calls := THREAD_CALLS.get(None)) is not None:
                    calls.add(call)
                    call.add_done_callback(calls.discard)
                return call

        loop.set_default_executor(Executor(thread_name_prefix="asyncio"))
