"""Threads and processes: what must survive a fork, gevent's patches and the end of the main thread.

Locks are created on first use in each process, because gevent may patch `threading` between the import and the fork.
"""

import contextvars
import os
import threading
from collections import deque
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from contextlib import suppress
from typing import Any

from ._forks import halt_if_inherited, new_thread


def finish[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs shared code in the calling thread. Over blocking I/O it never suspends, so it needs no event loop."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    coroutine.close()
    raise RuntimeError("a blocking call was suspended")


class PerProcess[T]:
    """A value that each process creates for itself. A child keeps its parent's untouched, since it shares their sockets."""

    def __init__(self, create: Callable[[], T]) -> None:
        self._create = create
        # By process id, because some servers fork without running Python's hooks.
        self._values: dict[int, T] = {}

    def get(self) -> T:
        try:
            return self._values[os.getpid()]
        except KeyError:
            pass
        return self._values.setdefault(os.getpid(), self._create())


class Threads:
    """A pool of up to `limit` threads. Unlike Python's own, it works after the main thread has ended.

    Only the constructor can fail to start a thread. Later jobs wait for the threads that exist.
    """

    def __init__(self, limit: int, name: str) -> None:
        self._limit, self._name = limit, name
        self._changed = threading.Condition()
        self._jobs: deque[tuple[Future[Any], contextvars.Context, Callable[[], Any]]] = deque()
        self._started = self._unfinished = 0
        self._closed = False
        self._start()

    def submit[T](self, job: Callable[[], T]) -> Future[T]:
        future: Future[T] = Future()
        with self._changed:
            self._jobs.append((future, contextvars.copy_context(), job))
            self._unfinished += 1
            if self._started < min(self._unfinished, self._limit):
                with suppress(RuntimeError):
                    self._start()
            self._changed.notify()
        return future

    def close(self) -> None:
        """Lets the threads end once they have done all jobs."""
        with self._changed:
            self._closed = True
            self._changed.notify_all()

    def _start(self) -> None:
        new_thread(self._serve, self._name).start()
        self._started += 1

    def _serve(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._jobs or self._closed)
                if not self._jobs:
                    return
                future, context, job = self._jobs.popleft()
            halt_if_inherited()
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(context.run(job))
                except BaseException as error:
                    halt_if_inherited()
                    future.set_exception(error)
            with self._changed:
                self._unfinished -= 1


def in_thread[T](job: Callable[[], T], name: str) -> Future[T]:
    """Runs a job in a new thread. Raises `RuntimeError` if none can be started."""
    threads = Threads(1, name)
    try:
        return threads.submit(job)
    finally:
        threads.close()
