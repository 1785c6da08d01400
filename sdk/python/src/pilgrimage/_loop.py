"""The thread on which the synchronous client runs the asyncio client."""

import asyncio
import os
import signal
import threading
from collections.abc import Coroutine
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, TypeVar

from ._threads import Threads

T = TypeVar("T")


class LoopThread:
    """Starts on first use, so that a client can be created before a server forks its workers."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._started: tuple[asyncio.AbstractEventLoop, threading.Thread, int] | None = None
        self._tasks: set[asyncio.Task[Any]] = set()
        self.closed = False

    def _loop(self) -> asyncio.AbstractEventLoop:
        if self.closed:
            raise RuntimeError("the client is closed")
        if self._started is None:
            loop = asyncio.new_event_loop()
            # The loop resolves host names in its executor.
            loop.set_default_executor(Threads())
            thread = threading.Thread(target=self._serve, args=(loop,), name="pilgrimage", daemon=True)
            thread.start()
            self._started = loop, thread, os.getpid()
        self.check()
        return self._started[0]

    def check(self) -> None:
        """Raises where waiting for the thread would never end."""
        if self._started is not None:
            _, thread, process = self._started
            if process != os.getpid():
                raise RuntimeError("a client that was used before a fork cannot be used after it; create another")
            if thread is threading.current_thread():
                raise RuntimeError("an async handler cannot call the synchronous client; use AsyncClient")

    @staticmethod
    def _serve(loop: asyncio.AbstractEventLoop) -> None:
        # The runner cancels the remaining tasks, which releases the threads that wait for them.
        # Its last step needs a new thread, which Python 3.12 refuses in an `atexit` function.
        with suppress(RuntimeError), asyncio.Runner(loop_factory=lambda: loop) as runner:
            runner.get_loop().run_forever()

    def run(self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Waits for a coroutine. An interrupt cancels it and waits for its end; a second one does not wait."""
        ended: Future[asyncio.Task[T]] = Future()
        tasks: list[asyncio.Task[T]] = []

        def start() -> None:
            task = loop.create_task(coroutine)
            tasks.append(task)
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
            task.add_done_callback(ended.set_result)

        try:
            with self._lock:
                loop = self._loop()
                loop.call_soon_threadsafe(start)
        except RuntimeError:
            coroutine.close()
            raise
        try:
            task = ended.result()
        except BaseException:
            loop.call_soon_threadsafe(lambda: tasks[0].cancel())
            try:
                ended.result()
            except BaseException:
                loop.call_soon_threadsafe(lambda: tasks[0].cancel())
                raise
            if not tasks[0].cancelled():
                tasks[0].result()
            raise
        if task.cancelled():
            raise RuntimeError("the client is closed")
        return task.result()

    def run_consumer(self, coroutine: Coroutine[Any, Any, None]) -> None:
        """As `run`. Unless the program handles SIGTERM itself, that signal drains the consumer before the process exits."""
        handles = threading.current_thread() is threading.main_thread() and signal.getsignal(signal.SIGTERM) is signal.SIG_DFL
        if handles:
            signal.signal(signal.SIGTERM, _exit)
        try:
            self.run(coroutine)
        finally:
            if handles:
                signal.signal(signal.SIGTERM, signal.SIG_DFL)

    def close(self) -> None:
        with self._lock:
            started, self.closed = None if self.closed else self._started, True
        if started is not None:
            loop, thread, _ = started
            loop.call_soon_threadsafe(loop.stop)
            thread.join()


def _exit(number: int, _: object) -> None:
    raise SystemExit(128 + number)
