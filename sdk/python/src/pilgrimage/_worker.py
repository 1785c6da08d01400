"""The core of a queue worker: it acquires messages, renews their locks and acknowledges their outcomes.

It has its own threads and blocking connections under both clients, so it needs neither the handlers' event loop nor their executors.
"""

import asyncio
import atexit
import math
import threading
import time
from collections.abc import Callable, Sequence
from concurrent import futures
from contextlib import suppress
from functools import partial
from typing import Any

from . import _wire
from ._errors import PilgrimageError
from ._forks import halt_if_inherited
from ._handlers import LAST_TIMEOUT, POLL_WAIT, Runner
from ._locks import (
    MAX_ACKNOWLEDGEMENTS,
    Locks,
    Verdicts,
    acknowledgement,
    renewal,
    results_in,
    with_field,
)
from ._outcomes import Outcome, Retry, Snooze, is_failure, outcome_of
from ._places import MAX_ACQUIRES, Acquire, Places
from ._records import Message, decode_message, to_json
from ._standby import Standby
from ._threads import PerProcess, Threads, finish, in_thread
from ._time import Duration, duration_text, seconds
from ._transport import STOP_CHECK_INTERVAL, Transport, log

_MAX_CONCURRENCY = 10_000
# An acquire carries verdicts only if their locks leave time to send them to another node when it hangs.
_MIN_CARRIED_LOCK = 10.0
# How long verdicts are sent separately after an acquire with some has failed.
_CARRY_BACKOFF = 2.0
# For the last acquire of an abandoned worker, and for giving its messages back.
_ABANDON_TIMEOUT = POLL_WAIT + LAST_TIMEOUT
# An acquire that is open so long after the stop may hang for longer than the process has left.
_OVERDUE_ACQUIRE = 2 * POLL_WAIT
_NOTHING: _wire.Acquired = {"messages": []}

Declare = Callable[[Transport, Callable[[], bool]], float]
"""Called in a thread before any message is taken, and again after the seconds that it returns. An error ends the workers.

It gets a blocking transport, and a test of whether the workers stop.
"""


class Worker:
    """Acquires only as many messages as it can start at once.

    Verdicts go with an acquire. Those that none can carry are sent separately, as renewals are.
    """

    _MAX_RENEWAL_INTERVAL = math.inf
    _SPARE_THREADS = 0
    # Whether it can give back what its handlers hold, so that an exit of the program should wait for it.
    _STOPS_HANDLERS = False

    def __init__(self, route: str, runner: Runner, concurrency: int, decode: bool, lock: Duration | None) -> None:
        if not 1 <= concurrency <= _MAX_CONCURRENCY:
            raise ValueError(f"concurrency must be between 1 and {_MAX_CONCURRENCY}")
        self._transport, self._route, self._runner = runner.transport.blocking(), route, runner
        self._concurrency, self._decode, self._lock = concurrency, decode, None if lock is None else duration_text(lock)
        self._standby = Standby(self._transport, f"{route}/acknowledge")
        # Guards `_locks`, `_places`, `_is_separate` and `_pauses`.
        self._mutex = threading.Lock()
        self._locks = Locks(self._MAX_RENEWAL_INTERVAL)
        self._places = Places(concurrency, self._locks)
        self._to_acknowledge, self._to_acquire = threading.Event(), threading.Event()
        # Whether no acquire will carry the verdicts that there are.
        self._is_separate = False
        # Nothing is acquired while the worker waits for a sign that handlers can start.
        self._pauses = 0
        self._carries_from = self._shortest_lock = 0.0
        self._is_acquiring, self._was_full, self._drained = True, False, False
        # Whether an open acquire may take what the worker gives back. At a shutdown, that would only add an attempt.
        self._may_retake = True
        self._failure: BaseException | None = None
        self._is_hurried = False

    async def run(self) -> None:
        await WorkerGroup(self._runner, [self]).run()

    def _threads_needed(self) -> int:
        return self._concurrency + self._SPARE_THREADS

    def _hurry(self) -> None:
        self._is_hurried = True
        self._to_acquire.set()

    def _serve(self) -> None:
        acknowledger = in_thread(partial(self._stop_on_error, self._acknowledge_all), "pilgrimage-acknowledge")
        self._stop_on_error(self._acquire_all)
        self._is_acquiring = False
        self._to_acknowledge.set()
        overdue = time.monotonic() + _OVERDUE_ACQUIRE
        self._until(lambda: not self._places.acquires or overdue <= time.monotonic())
        self._may_retake = False
        self._to_acknowledge.set()
        self._until(lambda: not self._places.acquires)
        self._stop_on_error(self._wait_for_handlers)
        self._drained = True
        self._to_acknowledge.set()
        acknowledger.exception()
        self._standby.close()

    def _wait_for_handlers(self) -> None:
        self._until(lambda: not self._places.running or self._runner.has_dropped_handlers())
        self._put_back([message.token for message in self._runner.withdraw() if isinstance(message, Message)])

    def _stop_on_error(self, loop: Callable[[], None]) -> None:
        try:
            loop()
        except BaseException as error:
            halt_if_inherited()
            self._fail(error)

    def _fail(self, error: BaseException) -> None:
        self._failure = self._failure or error
        self._runner.stop()

    def _until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            self._to_acquire.wait(STOP_CHECK_INTERVAL)
            self._to_acquire.clear()

    def _acquire_all(self) -> None:
        # The messages of the first acquire count as begun, even if the worker stops at once.
        wait, acquirers = 0.0, Threads(MAX_ACQUIRES, "pilgrimage-acquire")
        try:
            while True:
                with self._mutex:
                    if self._runner.stopping():
                        return
                    now = time.monotonic()
                    step = None if self._is_paused() else self._places.next(self._shortest_lock >= _MIN_CARRIED_LOCK and self._carries_from <= now, now)
                    self._is_separate = step is None and bool(self._locks.verdicts)
                if isinstance(step, Acquire):
                    acquirers.submit(partial(self._stop_on_error, partial(self._fill, step, wait)))
                    wait = POLL_WAIT
                    continue
                if self._is_separate:
                    self._to_acknowledge.set()
                self._to_acquire.wait(step or STOP_CHECK_INTERVAL)
                self._to_acquire.clear()
        finally:
            acquirers.close()

    def _is_paused(self) -> bool:
        return self._pauses > 0

    def _fill(self, acquire: Acquire, wait: float) -> None:
        """Sends one acquire, and starts the handlers of its messages."""
        began, began_ms, follows_full, started = time.monotonic(), 1000 * time.time(), self._was_full, 0
        try:
            acquired = self._acquire(acquire, wait)
            found = self._hold(acquired["messages"], began)
            self._was_full = len(found) == acquire.wanted
            # Messages from a backlog count as begun, so that a shutdown adds no attempt to them. A wrong clock only changes which are given back.
            is_backlog = follows_full and any(message["timestamp"] <= began_ms for message in found)
            if found and self._is_too_late(has_waited=wait > 0 and not is_backlog):
                self._put_back([message["token"] for message in found])
                found = []
            for start in self._admit(found, acquired, began):
                start()
                started += 1
        except BaseException as error:
            halt_if_inherited()
            self._fail(error)
        # A handler that has already ended has made `running` too small until now, while this acquire still covered its place.
        with self._mutex:
            self._places.filled(acquire, started)
            self._pauses += not started
        self._to_acquire.set()
        if not started:
            self._resume_when_responsive()

    def _resume_when_responsive(self) -> None:
        self._runner.wait_until_responsive()
        self._resume()

    def _resume(self) -> None:
        with self._mutex:
            self._pauses -= 1
        self._to_acquire.set()

    def _is_too_late(self, has_waited: bool) -> bool:
        """Whether the messages of the acquire that has just returned must be given back."""
        return self._runner.has_dropped_handlers() or (has_waited and self._runner.stopping())

    def _admit(self, found: list[_wire.Message], acquired: _wire.Acquired, since: float) -> list[Callable[[], None]]:
        """Returns a call for each message that takes a place."""
        return [partial(self._start, delivery) for delivery in found]

    def _start(self, delivery: _wire.Message) -> None:
        message = decode_message(delivery)
        self._runner.start(message, partial(self._handled, message))

    def _acquire_request(self, wanted: int, wait: float) -> _wire.AcquireRequest:
        request: _wire.AcquireRequest = {"max": wanted, "wait": duration_text(wait)}
        if self._lock is not None:
            request["lock"] = self._lock
        return request

    def _acquire(self, acquire: Acquire, wait: float) -> _wire.Acquired:
        request = self._acquire_request(acquire.wanted, wait)
        if acquire.verdicts:
            return self._exchange(request, acquire.verdicts)
        try:
            return self._post_acquire(request, {}, self._transport.timeout, until=self._runner.stopping)
        except PilgrimageError as error:
            # The retries have ended because the worker stops.
            if error.retryable:
                return _NOTHING
            raise

    def _post_acquire(self, request: _wire.AcquireRequest, verdicts: Verdicts, timeout: float, **options: Any) -> _wire.Acquired:
        body = with_field(to_json(request), b"acknowledge", acknowledgement(verdicts, [])) if verdicts else request
        acquired: _wire.Acquired = finish(
            self._transport.json("POST", f"{self._route}/acquire", body, query={"decode": self._decode}, extra_headers=self._transport.page_headers, timeout=POLL_WAIT + timeout, **options)
        )
        return acquired

    def _exchange(self, request: _wire.AcquireRequest, verdicts: Verdicts) -> _wire.Acquired:
        """Makes one attempt. After an error, the separate requests retry and report it."""
        try:
            acquired = self._post_acquire(request, verdicts, min(self._transport.timeout, self._shortest_lock / 3), retry_for=0)
        except PilgrimageError as error:
            log.info("acknowledging separately for a while: %s", error)
            self._carries_from = time.monotonic() + _CARRY_BACKOFF
            others = self._without_results(verdicts)
            with self._mutex:
                self._locks.restore(others)
            self._to_acknowledge.set()
            return _NOTHING
        self._confirmed(verdicts, acquired)
        return acquired

    def _without_results(self, verdicts: Verdicts) -> Verdicts:
        """After a failed request, each result goes to its job's own route, which retries or says why."""
        if results := results_in(verdicts):
            self._results_ended([], list(results))
        return {token: verdict for token, verdict in verdicts.items() if token not in results}

    def _confirmed(self, verdicts: Verdicts, response: _wire.Acquired | _wire.Acknowledged) -> None:
        refused, lost = {entry["token"] for entry in response.get("refused") or ()}, response["lost"]
        with self._mutex:
            for token in lost:
                self._locks.forget(token)
        self._standby.drop([*(token for token in verdicts if token not in refused), *lost])
        if results := results_in(verdicts):
            self._results_ended([token for token in results if token not in refused], list(refused))
        self._lost(response)

    def _results_ended(self, settled: list[str], unstored: list[str]) -> None:
        """Only the workers of jobs have results. Those that are `settled` are stored, or their locks are lost."""

    def _hold(self, messages: list[_wire.Message], since: float) -> list[_wire.Message]:
        """Begins to renew locks that are no older than `since`, and returns the messages that are still this worker's."""
        durations = {message["token"]: message["lock_ms"] / 1000 for message in messages}
        shortest = self._shortest_lock = min(durations.values(), default=self._shortest_lock)
        self._standby.hold(durations, since)
        if (now := time.monotonic()) - since > shortest / 2:
            # The response was slow, or was read late, so another worker may have these messages by now.
            since, renewals = now, [renewal(*lock) for lock in durations.items()]
            for first in range(0, len(renewals), MAX_ACKNOWLEDGEMENTS):
                for token in self._acknowledge({}, renewals[first : first + MAX_ACKNOWLEDGEMENTS], max(shortest / 3, 1)):
                    del durations[token]
        with self._mutex:
            for token, duration in durations.items():
                self._locks.acquired(token, duration, since)
        self._to_acknowledge.set()
        return [message for message in messages if message["token"] in durations]

    def _put_back(self, tokens: list[str]) -> None:
        """Snoozes messages whose handlers never began, which uses up no delivery."""
        with self._mutex:
            for token in tokens:
                self._locks.handled(token, Snooze())
        self._has_verdicts()

    def _has_verdicts(self) -> None:
        self._to_acquire.set()
        if not self._is_acquiring:
            self._to_acknowledge.set()

    def _handled(self, message: Message, error: Exception | None) -> None:
        """Runs in the handler's thread. The message is settled even if the exception's own code, or a logging handler, fails."""
        outcome: Outcome | None = Retry()
        try:
            outcome = None if error is None else outcome_of(error)
            if error is not None and is_failure(error):
                log.error("attempt %d failed for %s/%d at offset %d", message.attempt, message.topic, message.partition, message.offset, exc_info=error)
        finally:
            with self._mutex:
                self._locks.handled(message.token, outcome)
                self._places.running -= 1
            self._has_verdicts()

    def _acknowledge_all(self) -> None:
        """Sends one request at a time. Verdicts that arrive meanwhile share the next one."""
        while not self._drained or self._locks.verdicts:
            with self._mutex:
                now = time.monotonic()
                verdicts = self._locks.take(only_final=self._may_retake and self._runner.stopping()) if self._is_separate or not self._is_acquiring else {}
                wait = 0 if verdicts else self._locks.next_renewal(now)
                if wait == 0:
                    renewals, timeout = self._locks.renewals(now, verdicts), self._locks.timeout(self._transport.timeout)
                    self._places.separate, self._is_separate = verdicts, False
            if wait != 0:
                self._to_acknowledge.wait(wait)
                self._to_acknowledge.clear()
                continue
            self._acknowledge(verdicts, renewals, timeout)
            with self._mutex:
                self._places.separate = {}
            self._to_acquire.set()

    def _acknowledge(self, verdicts: Verdicts, renewals: list[_wire.Renew], timeout: float) -> list[str]:
        """Returns the tokens whose locks were lost. A request with results makes one attempt."""
        began, has_results = time.monotonic(), bool(results_in(verdicts))
        try:
            response: _wire.Acknowledged = finish(
                self._transport.json("POST", f"{self._route}/acknowledge", acknowledgement(verdicts, renewals), timeout=timeout, retry_for=0 if has_results else None)
            )
        except PilgrimageError as error:
            if has_results:
                others = self._without_results(verdicts)
                return self._acknowledge(others, renewals, timeout) if others or renewals else []
            log.warning("messages may be delivered again, because they could not be acknowledged: %s", error)
            if not error.retryable or self._runner.stopping():
                self._fail(error)
            self._standby.drop(verdicts)
            return []
        self._standby.hold({entry["token"]: seconds(entry["lock"]) for entry in renewals}, began)
        self._confirmed(verdicts, response)
        return response["lost"]

    def _lost(self, response: _wire.Acquired | _wire.Acknowledged) -> None:
        for token in response["lost"]:
            log.warning("the lock of message %s was lost, so it may be processed twice", token)


class WorkerGroup:
    """Workers that share a runner, and therefore stop together. `close` is called when all have ended."""

    def __init__(self, runner: Runner, workers: Sequence[Worker], declare: Declare | None = None, close: Callable[[], None] = lambda: None) -> None:
        self._runner, self._workers, self._declare, self._close = runner, workers, declare, close
        self._deadline = math.inf

    async def run(self) -> None:
        self._runner.prepare(sum(worker._threads_needed() for worker in self._workers))
        serving = in_thread(self._serve, "pilgrimage-acquire")
        groups = _SERVING.get()
        groups[self] = serving
        serving.add_done_callback(lambda _: groups.pop(self))
        try:
            await self._runner.result(serving)
        except asyncio.CancelledError:
            self._runner.abandon()
            self._hurry()
            # What is finished should not be delivered again, and what has not begun should.
            with suppress(TimeoutError):
                await asyncio.wait_for(self._runner.result(serving), _ABANDON_TIMEOUT)
            raise
        for worker in self._workers:
            if worker._failure is not None:
                raise worker._failure

    def _hurry(self) -> None:
        self._runner.is_abandoned = True
        self._deadline = min(self._deadline, time.monotonic() + _ABANDON_TIMEOUT)
        for worker in self._workers:
            worker._hurry()

    def _serve(self) -> None:
        first, *others = self._workers
        serving = []

        def start() -> None:
            if self._declare is not None:
                renew = partial(self._keep_declaring, self._declare, self._declare(first._transport, self._runner.stopping))
                # A shutdown does not wait for a declaration.
                in_thread(partial(first._stop_on_error, renew), "pilgrimage-declare")
            for worker in others:
                serving.append(in_thread(partial(worker._stop_on_error, worker._serve), "pilgrimage-acquire"))

        first._stop_on_error(start)
        if first._failure is None:
            first._stop_on_error(first._serve)
        for worker in serving:
            worker.exception()
        first._stop_on_error(self._close)
        self._runner.drained()

    def _keep_declaring(self, declare: Declare, interval: float) -> None:
        due = time.monotonic() + interval
        while not self._runner.stopping():
            if (left := due - time.monotonic()) > 0:
                time.sleep(min(left, STOP_CHECK_INTERVAL))
            else:
                due = declare(self._workers[0]._transport, self._runner.stopping) + time.monotonic()

    def _end_at_exit(self) -> bool:
        """Returns whether the exit must wait for the workers."""
        if not self._runner.is_stranded():
            if not self._workers[0]._STOPS_HANDLERS:
                return False
            # This ends a daemon thread that would restart its worker in a loop.
            self._runner.exit_with(SystemExit())
        self._hurry()
        return True


_SERVING: PerProcess[dict[WorkerGroup, futures.Future[None]]] = PerProcess(dict)


@atexit.register
def _end_stranded_workers() -> None:
    """Nothing has stopped a worker in a daemon thread, and an event loop can end without cancelling its workers, or without waiting for them."""
    stranded = {group: serving for group, serving in _SERVING.get().copy().items() if group._end_at_exit()}
    for group, serving in stranded.items():
        futures.wait([serving], max(group._deadline - time.monotonic(), 0))
