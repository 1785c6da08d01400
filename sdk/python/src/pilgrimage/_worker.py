"""The core of a queue worker: it acquires messages, renews their locks and acknowledges their outcomes.

It has its own threads and blocking connections under both clients, so it needs neither the handlers' event loop nor their executors.
"""

import asyncio
import atexit
import math
import threading
import time
from collections.abc import Callable
from concurrent import futures
from contextlib import suppress
from functools import partial
from typing import Any

from . import _wire
from ._errors import PilgrimageError
from ._forks import halt_if_inherited
from ._handlers import LAST_TIMEOUT, POLL_WAIT, Runner
from ._locks import MAX_ACKNOWLEDGEMENTS, Locks, finished, renewal, snooze
from ._outcomes import Outcome, Retry, Snooze, is_failure, outcome_of
from ._records import Message, decode_message
from ._standby import Standby
from ._threads import PerProcess, finish, in_thread
from ._time import Duration, duration_text, seconds
from ._transport import STOP_CHECK_INTERVAL, log

_MAX_CONCURRENCY = 10_000
# An acquire carries results only if their locks leave time to send them to another node when it hangs.
_MIN_CARRIED_LOCK = 10.0
# How long results are sent separately after such an acquire has failed. Older nodes refuse all of them.
_CARRY_BACKOFF = 60.0
# For the last acquire of an abandoned worker, and for giving its messages back.
_ABANDON_TIMEOUT = POLL_WAIT + LAST_TIMEOUT


class Worker:
    """Acquires only as many messages as it can start at once.

    Results go with the next acquire. While one is under way, they are sent separately, as renewals are.
    """

    _MAX_RENEWAL_INTERVAL = math.inf
    _SPARE_THREADS = 0

    def __init__(self, route: str, runner: Runner, concurrency: int, decode: bool, lock: Duration | None) -> None:
        if not 1 <= concurrency <= _MAX_CONCURRENCY:
            raise ValueError(f"concurrency must be between 1 and {_MAX_CONCURRENCY}")
        self._transport, self._route, self._runner = runner.transport.blocking(), route, runner
        self._concurrency, self._decode, self._lock = concurrency, decode, None if lock is None else duration_text(lock)
        self._standby = Standby(self._transport, f"{route}/acknowledge")
        # Guards `_running` and `_locks`.
        self._mutex = threading.Lock()
        self._running, self._locks = 0, Locks(self._MAX_RENEWAL_INTERVAL)
        self._to_acknowledge, self._to_acquire = threading.Event(), threading.Event()
        # Whether the next acquire is yet to be sent, and can carry results.
        self._will_carry = False
        self._carries_from, self._shortest_lock = 0.0, 0.0
        self._is_acknowledging = self._handled_since_acquire = self._drained = False
        self._failure: BaseException | None = None
        self._deadline = math.inf

    async def run(self) -> None:
        self._runner.prepare(self._concurrency + self._SPARE_THREADS)
        serving = in_thread(self._serve, "pilgrimage-acquire")
        workers = _SERVING.get()
        workers[self] = serving
        serving.add_done_callback(lambda _: workers.pop(self))
        try:
            await self._runner.result(serving)
        except asyncio.CancelledError:
            self._runner.abandon()
            self._hurry()
            # What is finished should not be delivered again, and what has not begun should.
            with suppress(TimeoutError):
                await asyncio.wait_for(self._runner.result(serving), _ABANDON_TIMEOUT)
            raise
        if self._failure is not None:
            raise self._failure

    def _hurry(self) -> None:
        self._runner.is_abandoned = True
        self._deadline = min(self._deadline, time.monotonic() + _ABANDON_TIMEOUT)
        self._to_acquire.set()

    def _serve(self) -> None:
        acknowledger = in_thread(partial(self._stop_on_error, self._acknowledge_all), "pilgrimage-acknowledge")
        self._stop_on_error(self._acquire_all)
        self._will_carry = False
        self._to_acknowledge.set()
        self._stop_on_error(self._wait_for_handlers)
        self._drained = True
        self._to_acknowledge.set()
        acknowledger.exception()
        self._standby.close()
        self._runner.drained()

    def _wait_for_handlers(self) -> None:
        self._until(lambda: not self._running or self._runner.has_dropped_handlers())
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

    def _has_room(self) -> bool:
        return self._running < self._concurrency and len(self._locks.results) <= 2 * self._concurrency

    def _acquire_all(self) -> None:
        # In a backlog, an acquire does not wait. Its messages count as begun, so that a shutdown uses up none of their deliveries.
        wait = 0.0
        while True:
            self._until(lambda: self._has_room() or self._runner.stopping())
            if self._runner.stopping():
                return
            wanted, began = self._concurrency - self._running, time.monotonic()
            messages = self._hold(self._acquire(wanted, wait), began)
            if messages and self._is_too_late(has_waited=wait > 0):
                messages = self._give_back(messages)
            with self._mutex:
                self._handled_since_acquire = False
                self._will_carry = bool(messages) and self._shortest_lock >= _MIN_CARRIED_LOCK and self._carries_from <= time.monotonic()
            for message in map(decode_message, messages):
                with self._mutex:
                    self._running += 1
                self._start(message)
            self._to_acknowledge.set()
            wait = 0.0 if len(messages) == wanted else POLL_WAIT
            if not messages:
                self._runner.wait_until_responsive()

    def _is_too_late(self, has_waited: bool) -> bool:
        """Whether the messages of the acquire that has just returned must be given back."""
        return self._runner.has_dropped_handlers() or (has_waited and self._runner.stopping())

    def _start(self, message: Message) -> None:
        self._runner.start(message, partial(self._handled, message))

    def _acquire(self, wanted: int, wait: float) -> list[_wire.Message]:
        request: _wire.AcquireRequest = {"max": wanted, "wait": duration_text(wait)}
        if self._lock is not None:
            request["lock"] = self._lock
        with self._mutex:
            if self._will_carry and self._locks.results and not self._is_acknowledging:
                request["acknowledge"] = self._locks.carry()
            self._will_carry = False
        self._to_acknowledge.set()
        if "acknowledge" in request:
            return self._exchange(request)
        try:
            return self._post_acquire(request, self._transport.timeout, until=self._runner.stopping)["messages"]
        except PilgrimageError as error:
            # The retries have ended because the worker stops.
            if error.retryable:
                return []
            raise

    def _post_acquire(self, request: _wire.AcquireRequest, timeout: float, **options: Any) -> _wire.Acquired:
        acquired: _wire.Acquired = finish(
            self._transport.json("POST", f"{self._route}/acquire", request, query={"decode": self._decode}, timeout=POLL_WAIT + timeout, **options)
        )
        return acquired

    def _exchange(self, request: _wire.AcquireRequest) -> list[_wire.Message]:
        """Makes one attempt. After an error, the separate requests retry and report it."""
        acquired = None
        try:
            acquired = self._post_acquire(request, min(self._transport.timeout, self._shortest_lock / 3), retry_for=0)
        except PilgrimageError as error:
            log.info("acknowledging separately for a while: %s", error)
            self._carries_from = time.monotonic() + _CARRY_BACKOFF
            return []
        finally:
            with self._mutex:
                self._locks.carried(acquired is not None)
        self._standby.drop(finished(request["acknowledge"]))
        self._lost(acquired["lost"])
        return acquired["messages"]

    def _hold(self, messages: list[_wire.Message], since: float) -> list[_wire.Message]:
        """Begins to renew locks that are no older than `since`, and returns the messages that are still this worker's."""
        durations = {message["token"]: message["lock_ms"] / 1000 for message in messages}
        self._shortest_lock = min(durations.values(), default=self._shortest_lock)
        self._standby.hold(durations, since)
        if (now := time.monotonic()) - since > self._shortest_lock / 2:
            # The response was slow, or was read late, so another worker may have these messages by now.
            since, renewals = now, [renewal(*lock) for lock in durations.items()]
            for first in range(0, len(renewals), MAX_ACKNOWLEDGEMENTS):
                for token in self._acknowledge({"renew": renewals[first : first + MAX_ACKNOWLEDGEMENTS]}, max(self._shortest_lock / 3, 1)):
                    del durations[token]
        with self._mutex:
            for token, duration in durations.items():
                self._locks.acquired(token, duration, since)
        self._to_acknowledge.set()
        return [message for message in messages if message["token"] in durations]

    def _give_back(self, messages: list[_wire.Message]) -> list[_wire.Message]:
        """Puts back messages that arrived during the shutdown. Returns those at their last delivery, which an older node would make dead letters."""
        try:
            queue: _wire.Queue = finish(self._transport.json("GET", self._route, timeout=LAST_TIMEOUT, retry_for=0))
        except PilgrimageError:
            return messages
        self._put_back([message["token"] for message in messages if message["attempt"] < queue["max_deliveries"]])
        return [message for message in messages if message["attempt"] >= queue["max_deliveries"]]

    def _put_back(self, tokens: list[str]) -> None:
        """Snoozes messages whose handlers never began, which uses up no delivery. Older nodes refuse that, and get a release."""
        with self._mutex:
            for token in tokens:
                self._locks.forget(token)
        for first in range(0, len(tokens), MAX_ACKNOWLEDGEMENTS):
            batch = tokens[first : first + MAX_ACKNOWLEDGEMENTS]
            self._standby.drop(batch)
            request: _wire.AcknowledgeRequest = {"snooze": [snooze(token, Snooze()) for token in batch]}
            try:
                finish(self._transport.json("POST", f"{self._route}/acknowledge", request, timeout=LAST_TIMEOUT, retry_for=LAST_TIMEOUT))
            except PilgrimageError as error:
                with self._mutex:
                    for token in batch:
                        self._locks.handled(token, Snooze() if error.retryable else Retry(0))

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
                self._running -= 1
                self._handled_since_acquire = True
            self._to_acknowledge.set()
            self._to_acquire.set()

    def _is_about_to_carry(self) -> bool:
        """A handler that has ended frees a place, so the next acquire follows at once."""
        return self._will_carry and self._handled_since_acquire and len(self._locks.results) <= 2 * self._concurrency

    def _acknowledge_all(self) -> None:
        """Sends one request at a time. Results that arrive meanwhile share the next one."""
        while not self._drained or self._locks.results:
            with self._mutex:
                now = time.monotonic()
                wait, timeout = self._locks.wait(now), self._locks.timeout(self._transport.timeout)
                if self._is_about_to_carry():
                    wait = None
                request = self._locks.request(now) if wait == 0 else None
                self._is_acknowledging = request is not None
            if request is None:
                self._to_acknowledge.wait(wait)
                self._to_acknowledge.clear()
                continue
            lost = self._acknowledge(request, timeout)
            with self._mutex:
                self._locks.sent(request, lost)
                self._is_acknowledging = False
            self._to_acquire.set()

    def _acknowledge(self, request: _wire.AcknowledgeRequest, timeout: float) -> list[str]:
        """Returns the tokens whose locks were lost."""
        began, lost = time.monotonic(), []
        try:
            response: _wire.Acknowledged = finish(self._transport.json("POST", f"{self._route}/acknowledge", request, timeout=timeout))
        except PilgrimageError as error:
            log.warning("messages may be delivered again, because they could not be acknowledged: %s", error)
            if not error.retryable or self._runner.stopping():
                self._fail(error)
        else:
            lost = response["lost"]
            self._standby.hold({entry["token"]: seconds(entry["lock"]) for entry in request["renew"]}, began)
        self._standby.drop(finished(request) + lost)
        self._lost(lost)
        return lost

    def _lost(self, tokens: list[str]) -> None:
        for token in tokens:
            log.warning("the lock of message %s was lost, so it may be processed twice", token)


_SERVING: PerProcess[dict[Worker, futures.Future[None]]] = PerProcess(dict)


@atexit.register
def _end_stranded_workers() -> None:
    """An event loop can end without cancelling its workers, or without waiting for them. Their threads go on acquiring."""
    stranded = {worker: serving for worker, serving in _SERVING.get().copy().items() if worker._runner.is_stranded()}
    for worker in stranded:
        worker._hurry()
    for worker, serving in stranded.items():
        futures.wait([serving], max(worker._deadline - time.monotonic(), 0))
