"""A queue worker that also stores progress and results, and stops handlers."""

import math
import random
import time
import uuid
from collections.abc import Callable
from functools import partial
from typing import Any

from . import _wire
from ._errors import AuthError, NotFoundError, PilgrimageError, name_needed_version
from ._handlers import LAST_TIMEOUT, POLL_WAIT, Runner
from ._http import Response
from ._job_check import check_jobs
from ._job_children import read_page
from ._job_deadlines import BUSY_TIMES, is_too_near, moved_timeout, node_timeout
from ._job_handler import log_failure, log_unstored, report
from ._job_policy import Policy, limit_seconds
from ._locks import MAX_ACKNOWLEDGEMENTS, MAX_RESULT_BYTES, Result, Verdicts, renewal
from ._outcomes import Outcome, Reject, Retry, Snooze, shortened
from ._quarantine import QUARANTINE
from ._records import json_list, to_json
from ._running_job import Attempt, Stopped, StopReason, logged
from ._stacks import stack_of
from ._suspects import longest_spread
from ._threads import Threads, finish, in_thread
from ._time import Duration, duration_text
from ._transport import log
from ._worker import Worker

GRACE = 20
# How long a stopped handler keeps its job. With the default grace, a shutdown ends before Kubernetes kills the process.
_STOP_TIMEOUT = 2.0
# A handler that still runs so long after its timeout, or for its timeout again if that is longer, is presumed never to end.
_HANG_TIMEOUT = 60.0
_WATCH_INTERVAL = 0.05
_MAX_SENDERS = 32
_OFFLINE_BACKOFF = 1.0
# While a job has waited this long for its handler to begin, the worker takes no others.
_BEGIN_TIMEOUT = 1.0
# From this cluster level on, nodes store why a job has no result.
_RESULT_ERROR_LEVEL = 10
_LOST = "it was cancelled, or its lock was lost"
_SHUTDOWN = "the worker shuts down"


def _concerns_every_job(error: PilgrimageError) -> bool:
    return isinstance(error, AuthError) or error.code in ("topic_not_found", "limit_reached", "conflict")


def _refusal(what: str, error: PilgrimageError) -> str:
    """Callers see it, and the error's own message has the node's address."""
    return f"the {what} was refused: {error.problem['detail'] if error.problem else f'status {error.status}' if error.status else error.code}"


def _result_field(attempt: Attempt) -> bytes:
    return b'"value":%b' % attempt.result if attempt.result_error is None else b'"error":%b' % to_json(shortened(attempt.result_error))


class JobWorker(Worker):
    """A job keeps its lock until its output is stored. Further threads send its progress, and watch the time limits.

    A result is a verdict. If that is large, fails or is refused, the job's own route takes it, and retries or says why.
    A job whose handler has succeeded is accepted even if none of its output can be stored. One that spawns is accepted only with its children.
    """

    # A renewal is how a worker learns of a cancellation.
    _MAX_RENEWAL_INTERVAL = 2.0
    # So many handlers that ignore a stop can be replaced. Further ones keep their places.
    _SPARE_THREADS = 32
    _STOPS_HANDLERS = True

    def __init__(self, route: str, runner: Runner, concurrency: int, decode: bool, lock: Duration | None, policy: Policy, grace: Duration | None) -> None:
        super().__init__(route, runner, concurrency, decode, lock)
        self._policy, self._grace = policy, limit_seconds(grace)
        self._quarantine, self._read_children = QUARANTINE.get(), partial(read_page, self._transport, route)
        # The suspect that waits until it is alone.
        self._suspect: Attempt | None = None
        runner.shutdown_time = self._grace + _STOP_TIMEOUT + POLL_WAIT + LAST_TIMEOUT
        # The attempts that are not settled, by token. `_mutex` guards it.
        self._attempts: dict[str, Attempt] = {}
        # The tokens of the handlers that still run, but have lost their places. `_mutex` guards it.
        self._replaced: set[str] = set()
        self._is_watching = True
        # The highest that a response has named. A mock names none, and a proxy may drop the header.
        self._level = 0
        self._last_begin = self._caught_up_at = -math.inf
        # Whether the handlers' event loop owes a response, and whether a handler was given up meanwhile. `_mutex` guards both.
        self._awaits_loop = self._loop_hangs = False

    def _serve(self) -> None:
        BUSY_TIMES.get()[self] = self._policy.longest_timeout * self._concurrency
        try:
            with self._quarantine.joined(self):
                super()._serve()
        finally:
            BUSY_TIMES.get().pop(self, None)

    def attempts(self) -> list[Attempt]:
        with self._mutex:
            return list(self._attempts.values())

    def is_quiet(self) -> bool:
        with self._mutex:
            return not (self._places.acquires or self._places.separate or self._locks.verdicts or any(attempt.has_ended for attempt in self._attempts.values()))

    def wake(self) -> None:
        self._to_acquire.set()

    def _is_paused(self) -> bool:
        return super()._is_paused() or not self._quarantine.is_open

    def _acquire_all(self) -> None:
        self._senders = Threads(min(self._concurrency, _MAX_SENDERS), "pilgrimage-job-output")
        in_thread(partial(self._stop_on_error, self._watch), "pilgrimage-job-limits")
        finish(check_jobs(self._transport, self._route, self._runner.stopping, self._note_level))
        super()._acquire_all()

    def _note_level(self, response: Response) -> None:
        if (level := response.headers.get("pilgrimage-cluster-level", "")).isdecimal():
            self._level = max(self._level, int(level))

    def _acquire_request(self, wanted: int, wait: float) -> _wire.AcquireRequest:
        request = super()._acquire_request(wanted, wait)
        request["last_attempts"] = True
        if timeout := node_timeout():
            request["timeout"] = duration_text(timeout)
        return request

    def _post_acquire(self, request: _wire.AcquireRequest, verdicts: Verdicts, timeout: float, **options: Any) -> _wire.Acquired:
        try:
            return super()._post_acquire(request, verdicts, timeout, observe=self._note_level, **options)
        except PilgrimageError as error:
            if error.code == "invalid_body" and not verdicts:
                name_needed_version(error)
            raise

    def _acknowledge(self, verdicts: Verdicts, renewals: list[_wire.Renew], timeout: float) -> list[str]:
        now = time.monotonic()
        moved = self._add_timeouts(renewals, now)
        lost = super()._acknowledge(verdicts, renewals, timeout)
        for attempt in moved:
            attempt.deadline_from = now
        return lost

    def _add_timeouts(self, renewals: list[_wire.Renew], now: float) -> list[Attempt]:
        """Returns the attempts whose deadlines the renewals will move."""
        if (whole := node_timeout()) is None:
            return []
        moved = []
        for entry in renewals:
            attempt = self._attempts.get(entry["token"])
            if timeout := moved_timeout(whole, attempt, now):
                entry["timeout"] = duration_text(timeout)
                moved += [attempt] if attempt else []
        return moved

    def _renew_now(self, attempts: list[Attempt], timeout: float) -> None:
        """Makes one attempt, in the calling thread."""
        renewals, now = [renewal(attempt.token, attempt.lock) for attempt in attempts], time.monotonic()
        moved = self._add_timeouts(renewals, now)
        try:
            for first in range(0, len(renewals), MAX_ACKNOWLEDGEMENTS):
                body = {"renew": renewals[first : first + MAX_ACKNOWLEDGEMENTS]}
                self._confirmed({}, finish(self._transport.json("POST", f"{self._route}/acknowledge", body, timeout=timeout, retry_for=0)))
        except PilgrimageError as error:
            log.info("locks were not renewed: %s", error)
        else:
            for attempt in moved:
                attempt.deadline_from = now

    def _before_begin(self, attempt: Attempt) -> None:
        """Handlers that hold the GIL one after another leave the other threads no time to move the deadlines of the jobs that wait."""
        now = time.monotonic()
        if is_too_near(attempt, now) and node_timeout() and self._caught_up_at + LAST_TIMEOUT <= now:
            with self._mutex:
                idle = [other for other in self._attempts.values() if other.began is None or other.has_ended]
            self._renew_now(idle, LAST_TIMEOUT)
            self._caught_up_at = time.monotonic()
        self._last_begin = time.monotonic()

    def _wait_for_handlers(self) -> None:
        self._is_watching = False
        self._until(lambda: not self._attempts)

    def _is_too_late(self, has_waited: bool) -> bool:
        return self._runner.stopping()

    def _admit(self, found: list[_wire.Message], acquired: _wire.Acquired, since: float) -> list[Callable[[], None]]:
        last, alone, failures = set(acquired.get("last_attempts") or ()), set(acquired.get("alone") or ()), acquired.get("failures") or {}
        attempts = [Attempt(self._route, delivery, since, self._before_begin, self._send_soon, self._read_children) for delivery in found]
        for attempt in attempts:
            attempt.failures, attempt.is_last_delivery, attempt.is_suspect = failures.get(attempt.token, 0), attempt.token in last, attempt.token in alone
            attempt.is_last = attempt.is_last_delivery or self._policy.is_last(attempt.task, attempt.failures)
            attempt.timeout = self._policy.timeout(attempt.task)
        starts: list[Callable[[], None]] = []
        for attempt, action in zip(attempts, self._quarantine.admit(attempts, self._keep), strict=True):
            if action in ("run", "hold"):
                starts.append(partial(self._launch if action == "run" else self._hold_back, attempt))
            else:
                with self._mutex:
                    self._locks.handled(attempt.token, Snooze(random.uniform(0, longest_spread(attempt.number)) if action == "spread" else 0))
        return starts

    def _keep(self, attempts: list[Attempt]) -> None:
        with self._mutex:
            self._attempts.update((attempt.token, attempt) for attempt in attempts)

    def _hold_back(self, suspect: Attempt) -> None:
        log.warning("job %s will run alone, because the worker of its last attempt died or lost its lock", suspect.label)
        self._suspect = suspect

    def _launch(self, attempt: Attempt) -> None:
        self._runner.start(attempt.job(), partial(report, attempt, end=self._end))

    def _end(self, attempt: Attempt, outcome: Outcome | None) -> None:
        attempt.end(self._verdict(attempt, outcome) if isinstance(outcome, Retry) else outcome)

    def _verdict(self, attempt: Attempt, failure: Retry) -> Retry | Reject:
        verdict = self._policy.verdict(attempt.task, attempt.failures, failure)
        verdict._stack = failure._stack
        return verdict

    def _lost(self, response: _wire.Acquired | _wire.Acknowledged) -> None:
        """A handler that has ended is left alone: its own result may have ended the lock, and the response to that will tell."""
        for attempt in filter(None, map(self._attempts.get, response["lost"])):
            attempt.is_lost = True
            if attempt.token in (response.get("cancelled") or ()):
                self._stop(attempt, "cancelled", "it was cancelled", Retry(0))
            elif attempt.token in (response.get("timed_out") or ()) and attempt.began is not None:
                self._time_out(attempt)
            else:
                self._stop(attempt, "lock_lost", _LOST, Retry(0))

    def _time_out(self, attempt: Attempt) -> None:
        if attempt.stopped is None and not attempt.has_ended:
            why = f"the handler exceeded its timeout of {attempt.timeout:g} s"
            error, failure = TimeoutError(why).with_traceback(attempt.traceback()), Retry(reason=why)
            failure._stack = stack_of(error)
            self._stop(attempt, "timeout", why, self._verdict(attempt, failure), error)

    def _stop(self, attempt: Attempt, reason: StopReason, why: str, outcome: Outcome, error: Exception | None = None, unless_begun: bool = False) -> None:
        if attempt.stop(reason, why, outcome, error, unless_begun):
            attempt.context.copy().run(log.warning, "stopping job %s: %s", attempt.label, why)

    def _settle(self, attempt: Attempt, outcome: Outcome | None, frees_place: bool = False, is_stored: bool = False) -> None:
        """Only the first outcome counts. `None` accepts the job, unless a result that `is_stored` has done so."""
        with self._mutex:
            is_first = self._attempts.pop(attempt.token, None) is not None
            if is_first and is_stored:
                self._locks.forget(attempt.token)
            elif is_first:
                self._locks.handled(attempt.token, outcome)
            if frees_place and attempt.token in self._replaced:
                self._replaced.remove(attempt.token)
            elif frees_place:
                self._places.running -= 1
        if is_first and is_stored:
            self._standby.drop([attempt.token])
        self._has_verdicts()

    def _watch(self) -> None:
        grace_end, is_stopping = math.inf, False
        while self._is_watching or self._attempts:
            now = time.monotonic()
            if not is_stopping and self._runner.stopping():
                self._runner.stop()
                grace_end, is_stopping = now + self._grace, True
                if running := sum(not attempt.has_ended for attempt in self.attempts()):
                    log.info("stopping: %d running, with a grace of %g s", running, self._grace)
            self._watch_suspect()
            self._enforce_limits(self.attempts(), now, grace_end)
            time.sleep(_WATCH_INTERVAL)
        self._senders.close()

    def _watch_suspect(self) -> None:
        if (suspect := self._suspect) is not None:
            if self._runner.stopping():
                self._stop(suspect, "shutdown", _SHUTDOWN, Snooze())
            if suspect.stopped is not None:
                self._suspect = None
                suspect.end(None)
            elif self._quarantine.may_begin(suspect):
                self._suspect, suspect.arrived = None, time.monotonic()
                self._launch(suspect)
        self._quarantine.review()

    def _is_dropped(self) -> bool:
        """Whether the worker cannot wait for its handlers."""
        return self._is_hurried or self._runner.has_dropped_handlers()

    def _enforce_limits(self, attempts: list[Attempt], now: float, grace_end: float) -> None:
        is_dropped = self._is_dropped()
        for attempt in attempts:
            if attempt.began is not None and attempt.began + attempt.timeout <= now:
                self._time_out(attempt)
            if grace_end <= now or is_dropped:
                self._stop(attempt, "shutdown", _SHUTDOWN, Snooze())
            if attempt.began is None and attempt is not self._suspect:
                self._check_begin(attempt, now)
            if (stopped := attempt.stopped) and (is_dropped or attempt.began is None or stopped.since + _STOP_TIMEOUT <= now):
                if attempt.began is None or attempt.has_ended:
                    self._settle(attempt, stopped.outcome)
                else:
                    self._enforce_stop(attempt, stopped, now, grace_end)
            elif stopped is None and grace_end + _STOP_TIMEOUT <= now:
                # The handler has ended, because it would have been stopped otherwise.
                outcome = Snooze() if attempt.outcome is None and attempt.has_spawned else attempt.outcome
                if outcome is None:
                    log_unstored(attempt, "the worker shuts down before the node has confirmed its result")
                self._settle(attempt, outcome)

    def _check_begin(self, attempt: Attempt, now: float) -> None:
        if attempt.arrived + _BEGIN_TIMEOUT <= now:
            self._await_loop(hangs=False)
            # A loop on which handlers keep beginning within their timeout is only busy.
            if self._loop_hangs or max(attempt.arrived, self._last_begin) + self._policy.longest_timeout + _STOP_TIMEOUT <= now:
                self._stop(attempt, "lock_lost", "its handler cannot begin, so it goes to another worker", Snooze(), unless_begun=True)

    def _enforce_stop(self, attempt: Attempt, stopped: Stopped, now: float, grace_end: float) -> None:
        """A thread cannot be ended. After a timeout its job stays locked, so that no other attempt runs beside it."""
        if self._is_dropped():
            return self._settle(attempt, stopped.outcome)
        is_new, attempt.is_given_up = not attempt.is_given_up, True
        if is_new:
            self._await_loop(hangs=True)
        if stopped.reason != "timeout" or attempt.is_lost or grace_end <= now:
            self._settle(attempt, stopped.outcome)
        elif stopped.since + (limit := max(attempt.timeout, _HANG_TIMEOUT)) <= now:
            rejection = Reject(f"{stopped.why} and still ran {limit:g} s later, so a retry would have run beside it")
            rejection._stack = stack_of(TimeoutError(stopped.why).with_traceback(attempt.traceback()))
            self._settle(attempt, rejection)
        if is_new:
            attempt.context.copy().run(self._give_up, attempt)

    def _await_loop(self, hangs: bool) -> None:
        """Takes no jobs until the handlers' event loop responds."""
        with self._mutex:
            self._loop_hangs |= hangs
            if self._awaits_loop:
                return
            self._awaits_loop = True
            self._pauses += 1
        self._runner.call_soon(self._loop_responded)

    def _loop_responded(self) -> None:
        with self._mutex:
            self._awaits_loop = self._loop_hangs = False
        self._resume()

    def _give_up(self, attempt: Attempt) -> None:
        """Gives the place of a handler that hangs to another job."""
        log_failure(attempt, None)
        log.warning("the handler of job %s ignores its stop; a thread must check job.stopping, or run with processes", attempt.label)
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
            if error := self._store(attempt, "progress", b'"values":%b' % json_list(batch), uuid.uuid4().hex):
                self._progress_failed(attempt, error)
                attempt.discard()
            attempt.sent(batch)
            self._send_soon(attempt)
            return
        self._finish(attempt)

    def _progress_failed(self, attempt: Attempt, error: PilgrimageError) -> None:
        """Stops the handler. One that has ended keeps its outcome."""
        is_fatal = _concerns_every_job(error)
        if not is_fatal and (error.retryable or error.code == "lock_lost" or isinstance(error, NotFoundError)):
            log.info("the progress of job %s was not stored: %s", attempt.label, error)
            if error.code == "lock_lost" and attempt.stopped is None and not attempt.has_ended:
                # Only the response to a renewal has the cause.
                self._renew_now([attempt], self._transport.timeout)
            self._stop(attempt, "lock_lost", _LOST, Retry(0))
            return
        reason = _refusal("progress", error)
        attempt.context.copy().run(log.error, "job %s: %s", attempt.label, reason)
        # The job is not at fault, and must outlast any number of restarts of such a worker.
        if is_fatal:
            self._stop(attempt, "shutdown", _SHUTDOWN, Snooze())
        else:
            self._stop(attempt, "lock_lost", reason, Retry(reason=reason))

    def _finish(self, attempt: Attempt) -> None:
        """The handler has ended, and its progress is stored. This may run on its event loop, so it does no I/O."""
        if attempt.outcome is not None or self._has_nothing_to_store(attempt):
            self._settle(attempt, attempt.outcome, frees_place=True)
            return
        if attempt.has_spawned:
            self._in_sender(self._store_spawn, attempt)
            return
        with self._mutex:
            # What has named no level may be a mock, which expects a request for each result.
            is_verdict = self._level > 0 and attempt.token in self._attempts and len(attempt.result) <= MAX_RESULT_BYTES
            if is_verdict:
                self._locks.handled(attempt.token, Result(attempt.id, _result_field(attempt), attempt.has_progress))
                self._places.running -= 1
        if is_verdict:
            self._has_verdicts()
        else:
            self._in_sender(self._store_result, attempt)

    def _has_nothing_to_store(self, attempt: Attempt) -> bool:
        return attempt.result_error is not None and self._level < _RESULT_ERROR_LEVEL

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
        """Stores the result, or else why it has none, or else only accepts the job."""
        if error := self._store_ending(attempt, "result", _result_field(attempt)):
            had_value, attempt.result_error = attempt.result_error is None, _refusal("result", error)
            log_unstored(attempt, attempt.result_error)
            if had_value and not _concerns_every_job(error) and not self._has_nothing_to_store(attempt):
                self._store_result(attempt)
            else:
                self._settle(attempt, None, frees_place=True)

    def _store_spawn(self, attempt: Attempt) -> None:
        if error := self._store_ending(attempt, "spawn", attempt.result):
            self._settle(attempt, logged(attempt, Reject(shortened(_refusal("spawn", error)))), frees_place=True)

    def _store_ending(self, attempt: Attempt, what: str, field: bytes) -> PilgrimageError | None:
        """Sends a request that accepts the job. It settles the attempt, unless it returns a refusal."""
        error = self._store(attempt, what, field, None)
        if error is None:
            self._settle(attempt, None, frees_place=True, is_stored=True)
        elif error.retryable or error.code == "lock_lost":
            log.info("the %s of job %s was not stored: %s", what, attempt.label, error)
            # A cancelled job keeps its place until it gets a verdict.
            self._settle(attempt, Retry(0), frees_place=True)
        else:
            return error
        return None

    def _store(self, attempt: Attempt, what: str, field: bytes, key: str | None) -> PilgrimageError | None:
        """Returns the refusal, if any. It is retryable only if the attempt was settled meanwhile."""
        route, body = f"{self._route}/jobs/{attempt.id}/{what}", b'{"token":%b,%b}' % (to_json(attempt.token), field)
        while attempt.token in self._attempts:
            try:
                finish(self._transport.request("POST", route, body, idempotency_key=key, until=lambda: attempt.token not in self._attempts))
            except PilgrimageError as error:
                if what != "spawn" and _concerns_every_job(error):
                    # Further jobs would lose their results too.
                    self._fail(error)
                if error.retryable or error.status != 503:
                    return error
                # A partition that is offline can return, and the job's work would be lost.
                log.warning("%s; retrying in %g s", error, _OFFLINE_BACKOFF)
                time.sleep(_OFFLINE_BACKOFF)
            else:
                return None
        return PilgrimageError("the worker has given the job up", "not_sent", outcome="refused", retryable=True)
