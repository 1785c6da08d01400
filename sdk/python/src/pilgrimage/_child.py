"""The program of a child process: it runs one job at a time in its main thread, and sends progress and endings to its worker."""

import os
import signal
import threading
import time
from collections.abc import Callable
from functools import partial

from ._channel import Channel, encode_outcome
from ._fork_server import flush_output
from ._forks import new_thread
from ._handlers import ThreadRunner
from ._job_children import read_page
from ._job_handler import report
from ._outcomes import Outcome, Snooze
from ._running_job import Attempt, RunningJob, StopReason
from ._sender import flush_at_exit
from ._stacks import stack_of
from ._threads import finish
from ._transport import Transport


def run_child(transport: Transport, handler: Callable[[RunningJob], object], jobs: Channel, stops: Channel) -> None:
    child = _Child(ThreadRunner(transport, handler, None), jobs)
    new_thread(partial(child.receive_stops, stops), "pilgrimage-stops").start()
    child.run_jobs()
    flush_at_exit()
    flush_output()


class _Child:
    def __init__(self, runner: ThreadRunner, jobs: Channel) -> None:
        self._runner, self._jobs = runner, jobs
        # A stop has a channel of its own, so it can overtake its job. `_mutex` guards both.
        self._attempt: Attempt | None = None
        self._stop: tuple[int, StopReason, str] | None = None
        self._mutex, self._count = threading.Lock(), 0

    def run_jobs(self) -> None:
        """An empty message lets the child exit."""
        while message := self._jobs.receive():
            route, delivery, failures, is_last = message
            attempt = Attempt(route, delivery, 0, lambda _: None, self._send_progress, partial(read_page, self._runner.transport.blocking(), route))
            attempt.failures, attempt.is_last = failures, is_last
            with self._mutex:
                self._attempt, self._count = attempt, self._count + 1
                self._apply_stop()
            finish(self._runner.run_handler(attempt.job(), partial(report, attempt, end=self._end)))

    def receive_stops(self, stops: Channel) -> None:
        while stop := stops.receive():
            with self._mutex:
                self._stop = stop
                self._apply_stop()
        # The worker has died, and the fork server may have died with it.
        os.killpg(os.getpid(), signal.SIGKILL)

    def _apply_stop(self) -> None:
        if self._attempt is None or self._stop is None or self._stop[0] != self._count:
            return
        _, reason, why = self._stop
        if reason == "timeout":
            # The worker kills this process as soon as it has the stack, so the handler must not begin to clean up.
            self._jobs.send("stack", stack_of(TimeoutError(why).with_traceback(self._attempt.traceback())))
        else:
            self._attempt.stop(reason, why, Snooze(), None, False)

    def _send_progress(self, attempt: Attempt) -> None:
        while batch := attempt.take():
            self._jobs.send("progress", attempt.token, batch)
            attempt.sent(batch)

    def _end(self, attempt: Attempt, outcome: Outcome | None) -> None:
        attempt.end(outcome)
        # A later job may get this process killed.
        flush_output()
        duration = time.monotonic() - attempt.arrived
        if attempt.outcome is None:
            self._jobs.send("result", duration, attempt.result, attempt.result_error, attempt.has_spawned)
        else:
            self._jobs.send("outcome", duration, *encode_outcome(attempt.outcome))
