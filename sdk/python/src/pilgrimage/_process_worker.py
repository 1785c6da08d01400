"""A job worker whose handlers run in child processes, where they can be killed, and where a crash fails only one job."""

import math
from collections.abc import Callable
from functools import partial
from queue import SimpleQueue
from typing import NamedTuple

from . import _wire
from ._child_process import ChildProcess
from ._fork_server import ForkServer
from ._handlers import Runner
from ._job_policy import Policy
from ._job_worker import JobWorker
from ._lookahead import MAX_WAIT, Lookahead
from ._outcomes import Outcome, Snooze
from ._running_job import Attempt, JobStopped, Stopped, StopReason
from ._standby import NoStandby
from ._threads import in_thread
from ._time import Duration


class Processes(NamedTuple):
    server: ForkServer
    number: int
    max_jobs: int | None


class ProcessWorker(JobWorker):
    """Each child has a thread here. They share one backlog, so no job waits while a child is idle."""

    def __init__(self, route: str, runner: Runner, processes: Processes, decode: bool, lock: Duration | None, policy: Policy, grace: Duration | None) -> None:
        super().__init__(route, runner, processes.number, decode, lock, policy, grace)
        # No handler can hold this process's GIL.
        self._standby = NoStandby(self._transport, route)
        self._children = [ChildProcess(processes.server, processes.max_jobs) for _ in range(processes.number)]
        # `None` ends a child's thread.
        self._backlog: SimpleQueue[Attempt | None] = SimpleQueue()
        # `_mutex` guards it.
        self._lookahead = Lookahead(processes.number)

    def _threads_needed(self) -> int:
        return 0

    def _serve(self) -> None:
        threads = []
        try:
            for child in self._children:
                child.prepare()
                threads.append(in_thread(partial(self._stop_on_error, partial(self._feed, child)), "pilgrimage-child"))
            super()._serve()
        finally:
            for _ in threads:
                self._backlog.put(None)
            for thread in threads:
                thread.exception()

    def _launch(self, attempt: Attempt) -> None:
        self._backlog.put(attempt)

    def _feed(self, child: ChildProcess) -> None:
        while (attempt := self._backlog.get()) is not None:
            try:
                attempt.begin()
            except JobStopped:
                attempt.end(None)
                continue
            # If no child can be started, the job is not at fault.
            outcome: Outcome | None = Snooze()
            try:
                outcome = child.run(attempt)
            finally:
                self._end(attempt, outcome)
            child.prepare()
            with self._mutex:
                # A job that is taken ahead loses a delivery if this process dies, which must not be its last.
                self._lookahead.finished(math.inf if attempt.is_last_delivery else child.duration)
                self._places.ahead = self._lookahead.jobs
        child.retire()

    def _stop_looking_ahead(self) -> None:
        with self._mutex:
            self._lookahead.reset()
            self._places.ahead = 0

    def _admit(self, found: list[_wire.Message], acquired: _wire.Acquired, since: float) -> list[Callable[[], None]]:
        if not found:
            self._stop_looking_ahead()
        return super()._admit(found, acquired, since)

    def _has_verdicts(self) -> None:
        """While the children have work, verdicts gather until one request is worth its cost."""
        if self._backlog.empty() or len(self._locks.verdicts) >= self._lookahead.jobs // 2:
            super()._has_verdicts()

    def _before_begin(self, attempt: Attempt) -> None:
        """Renewals are never held up here."""

    def _check_begin(self, attempt: Attempt, now: float) -> None:
        """`_enforce_limits` gives back what waits too long."""

    def _enforce_limits(self, attempts: list[Attempt], now: float, grace_end: float) -> None:
        running = [now - attempt.began for attempt in attempts if attempt.began is not None and not attempt.has_ended]
        if sum(duration >= MAX_WAIT for duration in running) == self._concurrency:
            self._stop_looking_ahead()
        waiting = [attempt for attempt in attempts if attempt.began is None and attempt.stopped is None and attempt is not self._suspect]
        # A child that runs nothing is only being replaced.
        surplus = waiting[self._places.ahead + max(self._concurrency - len(running), 0) :]
        for attempt in waiting if self._failure is not None else [attempt for attempt in surplus if attempt.arrived + MAX_WAIT <= now]:
            attempt.stop("lock_lost", "it goes to another worker", Snooze(), None, unless_begun=True)
        super()._enforce_limits(attempts, now, grace_end)
        if self._locks.verdicts:
            super()._has_verdicts()

    def _stop(self, attempt: Attempt, reason: StopReason, why: str, outcome: Outcome, error: Exception | None = None, unless_begun: bool = False) -> None:
        if attempt.stopped is None:
            super()._stop(attempt, reason, why, outcome, error, unless_begun)
            for child in self._children:
                child.stop(attempt)

    def _enforce_stop(self, attempt: Attempt, stopped: Stopped, now: float, grace_end: float) -> None:
        """The child's thread settles the job once the process is dead."""
        for child in self._children:
            child.kill(attempt)
