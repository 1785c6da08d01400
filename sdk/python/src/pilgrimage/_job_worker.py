"""A queue worker that also stores progress and results, and stops handlers."""

import asyncio
import inspect
import math
import time
import uuid
from collections.abc import Awaitable, Callable
from dataclasses import fields
from functools import partial

from . import _wire
from ._errors import AuthError, NotFoundError, PilgrimageError
from ._handlers import (
    LAST_TIMEOUT,
    POLL_WAIT,
    Runner,
    awaited,
    check_handler,
    is_unstarted_generator,
)
from ._job_check import check_jobs
from ._job_info import job_id
from ._locks import MAX_RESULT_BYTES, Result
from ._outcomes import Outcome, Reject, Retry, Snooze, is_failure, outcome_of
from ._records import Message, json_list, to_json
from ._running_job import Attempt, RunningJob
from ._threads import Threads, finish, in_thread
from ._time import Duration, seconds
from ._transport import log
from ._worker import Worker

GRACE = 20
# How long a stopped handler keeps its job. With the default grace, a shutdown ends before Kubernetes kills the process.
_STOP_TIMEOUT = 2.0
_WATCH_INTERVAL = 0.05
_MAX_SENDERS = 32
_LOST = "it was cancelled, or its lock was lost"


def adapted(handler: Callable[[RunningJob], object]) -> Callable[[RunningJob], object]:
    """Wraps a handler for a runner, so that it can be stopped and its result is kept."""
    check_handler(handler)

    async def in_task(job: RunningJob, pending: Awaitable[object] | None = None) -> object:
        job._attempt.begin(asyncio.current_task())
        result = handler(job) if pending is None else pending
        assert inspect.isawaitable(result)
        return _keep(job._attempt, await awaited(result))

    def blocking(job: RunningJob) -> object:
        job._attempt.begin()
        result = handler(job)
        return in_task(job, result) if inspect.isawaitable(result) else _keep(job._attempt, result)

    return in_task if inspect.iscoroutinefunction(handler) else blocking


def _keep(attempt: Attempt, result: object) -> object:
    """Encodes a result in the handler's own thread, because that may run its code. The runner refuses a generator."""
    if not is_unstarted_generator(result):
        try:
            attempt.result = to_json(result)
        except (TypeError, ValueError, RecursionError) as error:
            log.error("the result of job %s cannot be encoded as JSON: %s", attempt.id, error)
            raise Reject(f"the result cannot be encoded as JSON: {error}") from error
    return result


class JobWorker(Worker):
    """A job keeps its lock until its output is stored. Further threads send its progress, and watch the time limits.

    A result is a verdict. If that is large, fails or is refused, the job's own route takes it, and retries or says why.
    """

    # A renewal is how a worker learns of a cancellation.
    _MAX_RENEWAL_INTERVAL = 2.0
    # So many handlers that ignore a stop can be replaced. Further ones keep their places.
    _SPARE_THREADS = 32

    def __init__(self, route: str, runner: Runner, concurrency: int, decode: bool, lock: Duration | None, timeout: Duration | None, grace: Duration) -> None:
        super().__init__(route, runner, concurrency, decode, lock)
        self._timeout, self._grace = math.inf if timeout is None else seconds(timeout), seconds(grace)
        if not self._timeout:
            raise ValueError("timeout must be greater than 0, or None for no limit")
        runner.shutdown_time = self._grace + _STOP_TIMEOUT + POLL_WAIT + LAST_TIMEOUT
        # The attempts that are not settled, by token. `_mutex` guards it.
        self._attempts: dict[str, Attempt] = {}
        # The tokens of the handlers that still run, but have lost their places. `_mutex` guards it.
        self._replaced: set[str] = set()
        self._is_watching = True

    def _acquire_all(self) -> None:
        self._senders = Threads(min(self._concurrency, _MAX_SENDERS), "pilgrimage-job-output")
        in_thread(partial(self._stop_on_error, self._watch), "pilgrimage-job-limits")
        finish(check_jobs(self._transport, self._route, self._runner.stopping))
        super()._acquire_all()

    def _wait_for_handlers(self) -> None:
        self._is_watching = False
        self._until(lambda: not self._attempts)

    def _is_too_late(self, has_waited: bool) -> bool:
        return self._runner.stopping()

    def _give_back(self, messages: list[_wire.Message]) -> list[_wire.Message]:
        with self._mutex:
            for message in messages:
                self._locks.handled(message["token"], Snooze())
        self._has_verdicts()
        return []

    def _start(self, message: Message) -> None:
        attempt = Attempt(job_id(message.topic, message.partition, message.offset, message.timestamp), message.token, self._send_soon)
        with self._mutex:
            self._attempts[attempt.token] = attempt
        job = RunningJob(**{field.name: getattr(message, field.name) for field in fields(message)}, id=attempt.id, _attempt=attempt)
        self._runner.start(job, partial(self._ended, job))

    def _ended(self, job: RunningJob, error: Exception | None) -> None:
        """Runs in the handler's thread. The job is settled even if the exception's own code, or a logging handler, fails."""
        outcome: Outcome | None = Retry()
        try:
            outcome = None if error is None else outcome_of(error)
            if error is not None and is_failure(error) and not job.stopping:
                log.error("attempt %d of job %s failed", job.attempt, job.id, exc_info=error)
        finally:
            job._attempt.end(outcome)

    def _lost(self, tokens: list[str]) -> None:
        """A handler that has ended is left alone: its own result may have ended the lock, and the response to that will tell."""
        for token in tokens:
            if attempt := self._attempts.get(token):
                self._stop(attempt, _LOST, Retry(0))

    def _stop(self, attempt: Attempt, why: str, outcome: Outcome) -> None:
        if attempt.stop(why, outcome):
            log.warning("stopping job %s: %s", attempt.id, why)

    def _settle(self, attempt: Attempt, outcome: Outcome | None, frees_place: bool = False) -> None:
        """Only the first outcome counts. Without one, a stored result has accepted the job."""
        with self._mutex:
            is_first = self._attempts.pop(attempt.token, None) is not None
            if is_first and outcome is None:
                self._locks.forget(attempt.token)
            elif is_first:
                self._locks.handled(attempt.token, outcome)
            if frees_place and attempt.token in self._replaced:
                self._replaced.remove(attempt.token)
            elif frees_place:
                self._places.running -= 1
        if is_first and outcome is None:
            self._standby.drop([attempt.token])
        self._has_verdicts()

    def _watch(self) -> None:
        grace_end = math.inf
        while self._is_watching or self._attempts:
            now = time.monotonic()
            if grace_end == math.inf and self._runner.stopping():
                self._runner.stop()
                grace_end = now + self._grace
            with self._mutex:
                attempts = list(self._attempts.values())
            for attempt in attempts:
                self._enforce_limits(attempt, now, grace_end)
            time.sleep(_WATCH_INTERVAL)
        self._senders.close()

    def _enforce_limits(self, attempt: Attempt, now: float, grace_end: float) -> None:
        is_dropped = self._runner.has_dropped_handlers()
        if attempt.began is not None and attempt.began + self._timeout <= now:
            why = f"the handler exceeded its timeout of {self._timeout:g} s"
            self._stop(attempt, why, Retry(reason=why))
        if grace_end <= now or is_dropped:
            self._stop(attempt, "the worker shuts down", Snooze())
        if (stopped := attempt.stopped) and (is_dropped or stopped.since + _STOP_TIMEOUT <= now):
            self._settle(attempt, stopped.outcome)
            if not attempt.has_ended and not is_dropped:
                log.warning("job %s is given up while its handler still runs; a thread must check job.stopping", attempt.id)
                self._replace(attempt)
        elif grace_end + _STOP_TIMEOUT <= now:
            # Its output could not be stored in time.
            self._settle(attempt, attempt.outcome or Snooze())

    def _replace(self, attempt: Attempt) -> None:
        """Gives the place of a handler that hangs to another job."""
        with self._mutex:
            if not attempt.has_ended and len(self._replaced) < self._SPARE_THREADS:
                self._replaced.add(attempt.token)
                self._places.running -= 1
        self._to_acquire.set()

    def _send_soon(self, attempt: Attempt) -> None:
        if attempt.has_ended and not attempt.has_progress:
            self._finish(attempt)
        else:
            self._in_sender(self._send, attempt)

    def _in_sender(self, send: Callable[[Attempt], None], attempt: Attempt) -> None:
        self._senders.submit(partial(self._stop_on_error, partial(send, attempt)))

    def _send(self, attempt: Attempt) -> None:
        """Sends one request, so that the jobs take turns. Values that arrive meanwhile share the next one."""
        if (batch := attempt.take()) is None:
            return
        if batch:
            if outcome := self._store(attempt, "progress", b'"values":%b' % json_list(batch), uuid.uuid4().hex):
                self._stop(attempt, getattr(outcome, "reason", None) or _LOST, outcome)
                attempt.discard(outcome)
            attempt.sent(batch)
            self._send_soon(attempt)
            return
        self._finish(attempt)

    def _finish(self, attempt: Attempt) -> None:
        """The handler has ended, and its progress is stored. This may run on its event loop, so it does no I/O."""
        if attempt.outcome is not None:
            self._settle(attempt, attempt.outcome, frees_place=True)
            return
        with self._mutex:
            is_verdict = attempt.token in self._attempts and len(attempt.result) <= MAX_RESULT_BYTES and self._completes_from <= time.monotonic()
            if is_verdict:
                self._locks.handled(attempt.token, Result(attempt.id, attempt.result, attempt.has_progress))
                self._places.running -= 1
        if is_verdict:
            self._has_verdicts()
        else:
            self._in_sender(self._store_result, attempt)

    def _results_ended(self, settled: list[str], unstored: list[str]) -> None:
        with self._mutex:
            for token in settled:
                self._attempts.pop(token, None)
                self._locks.forget(token)
            attempts = [self._attempts[token] for token in unstored if token in self._attempts]
            self._places.running += len(attempts)
        for attempt in attempts:
            self._in_sender(self._store_result, attempt)
        self._to_acquire.set()

    def _store_result(self, attempt: Attempt) -> None:
        self._settle(attempt, self._store(attempt, "result", b'"value":%b' % attempt.result, None), frees_place=True)

    def _store(self, attempt: Attempt, what: str, field: bytes, key: str | None) -> Outcome | None:
        """Retries until the attempt is settled. Returns how to settle it if its progress or result was not stored."""
        if attempt.token not in self._attempts:
            return Retry(0)
        route, body = f"{self._route}/jobs/{attempt.id}/{what}", b'{"token":%b,%b}' % (to_json(attempt.token), field)
        try:
            finish(self._transport.request("POST", route, body, idempotency_key=key, until=lambda: attempt.token not in self._attempts))
        except PilgrimageError as error:
            if isinstance(error, AuthError) or error.code == "topic_not_found":
                # The job is not at fault, and must outlast any number of restarts of such a worker.
                self._fail(error)
                return Snooze()
            is_fatal = error.code in ("conflict", "route_not_found")
            if not is_fatal and (error.retryable or error.code == "lock_lost" or isinstance(error, NotFoundError)):
                log.info("the %s of job %s was not stored: %s", what, attempt.id, error)
                return Retry(0)
            reason = f"the {what} was refused: {error.problem['detail'] if error.problem else error}"
            log.error("job %s: %s", attempt.id, reason)
            if is_fatal:
                # Every other job would run in vain too. Such a node may be too old to snooze this one.
                self._fail(error)
            return Reject(reason) if what == "result" and (error.status == 413 or error.code == "invalid_record") else Retry(reason=reason)
        return None
