"""A thread pool that outlives the main thread."""

import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, TypeVar

T = TypeVar("T")


class Threads(ThreadPoolExecutor):
    """Python shuts its pools down when the main thread ends, although other threads and `atexit` functions still run."""

    def submit(self, function: Callable[..., T], /, *arguments: Any, **options: Any) -> Future[T]:
        try:
            return super().submit(function, *arguments, **options)
        except RuntimeError as error:
            if "futures after interpreter shutdown" not in str(error):
                raise
        future: Future[T] = Future()
        future.set_running_or_notify_cancel()

        def run() -> None:
            try:
                future.set_result(function(*arguments, **options))
            except BaseException as error:
                future.set_exception(error)

        try:
            threading.Thread(target=run, name="pilgrimage-late", daemon=True).start()
        except RuntimeError:
            # Python 3.12 starts no thread in an `atexit` function.
            run()
        return future
