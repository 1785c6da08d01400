"""Queues and their worker."""

import asyncio
import threading
import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Unpack

from . import _wire
from ._errors import PilgrimageError
from ._handlers import LAST_TIMEOUT, POLL_WAIT, Runner, Stop, Task, TaskRunner
from ._locks import Locks, Reject, Retry
from ._messages import AsyncMessages
from ._records import Message, decode_message
from ._time import Duration, duration_text, start_text
from ._transport import Transport, log, path

_MAX_CONCURRENCY = 10_000
# An acquire carries results only if their locks leave time to send them to another node when it hangs.
_MIN_CARRIED_LOCK = 10.0
# How long results are sent separately after such an acquire has failed. Older nodes refuse all of them.
_CARRY_BACKOFF = 60.0


class AsyncQueue(AsyncMessages):
    """A queue, which hands out the records of its topics one message at a time."""

    def __init__(self, transport: Transport, name: str) -> None:
        super().__init__(transport, path("queues", name))

    async def configure(self, **settings: Unpack[_wire.QueuePatch]) -> _wire.QueueSettings:
        """Creates the queue, or changes the given settings."""
        body: dict[str, Any] = dict(settings)
        for name in body.keys() & {"lock", "backoff", "max_backoff"}:
            body[name] = duration_text(body[name])
        if "start" in settings:
            body["start"] = start_text(settings["start"])
        queue: _wire.QueueSettings = await self._transport.json("PUT", self._route, body)
        return queue

    async def describe(self) -> _wire.Queue:
        """The settings and the message counts."""
        queue: _wire.Queue = await self._transport.json("GET", self._route)
        return queue

    async def work(
        self, handler: Callable[[Message], object], *, concurrency: int = 1, decode: bool = False, stop: Stop | None = None, lock: Duration | None = None
    ) -> None:
        """Calls `handler` for up to `concurrency` messages at once, until `stop` is set or the task is cancelled.

        A message is accepted when its handler returns. `Reject` makes it a dead letter; `Retry` or any other exception
        releases it for another attempt. `lock` replaces the queue's setting: how long a message stays locked if this worker dies.
        """
        runner = TaskRunner(self._transport, handler, stop)
        await runner.run(Worker(self, runner, concurrency, decode, lock).run)


class Worker:
    """Acquires only as many messages as it can start at once, so a shutdown has none to give back.

    Results go with the next acquire. While one is under way, they are sent separately, as renewals are.
    """

    def __init__(self, queue: AsyncQueue, runner: Runner, concurrency: int, decode: bool, lock: Duration | None) -> None:
        if not 1 <= concurrency <= _MAX_CONCURRENCY:
            raise ValueError(f"concurrency must be between 1 and {_MAX_CONCURRENCY}")
        self._transport, self._route, self._runner = runner.transport, queue._route, runner
        self._concurrency, self._decode, self._lock = concurrency, decode, None if lock is None else duration_text(lock)
        self._running: set[Task] = set()
        # Guards `_locks` where the handlers run in threads.
        self._mutex = threading.Lock()
        self._locks = Locks()
        self._to_acknowledge, self._to_acquire = runner.event(), runner.event()
        # Whether the next acquire is yet to be sent, and can carry results.
        self._will_carry = False
        self._carries_from, self._shortest_lock = 0.0, 0.0
        self._is_acknowledging = False
        self._handled_since_acquire = False
        self._drained = False
        self._failure: Exception | None = None

    async def run(self) -> None:
        self._runner.prepare(self._concurrency)
        acknowledger = self._runner.spawn(self._acknowledge_all)
        acknowledger.add_done_callback(self._acknowledger_ended)
        try:
            try:
                await self._acquire_all()
            except Exception as error:
                self._fail(error)
            self._will_carry = False
            self._to_acknowledge.set()
            await self._until(lambda: not self._running)
            self._drained = True
            self._to_acknowledge.set()
            await self._until(acknowledger.done)
            acknowledger.result()
        except asyncio.CancelledError:
            for task in (acknowledger, *self._running):
                task.cancel()
            # What is finished should not be delivered again.
            if self._locks.results:
                with suppress(PilgrimageError):
                    request = self._locks.request(time.monotonic())
                    await self._transport.json("POST", f"{self._route}/acknowledge", request, timeout=LAST_TIMEOUT, retry_for=0)
            raise
        finally:
            self._will_carry, self._drained = False, True
            self._to_acknowledge.set()
        if self._failure is not None:
            raise self._failure

    def _fail(self, error: Exception) -> None:
        self._failure = self._failure or error
        self._runner.stop()

    async def _until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            await self._runner.wait(self._to_acquire, None)

    def _has_room(self) -> bool:
        return len(self._running) < self._concurrency and len(self._locks.results) <= 2 * self._concurrency

    async def _acquire_all(self) -> None:
        while True:
            await self._until(lambda: self._has_room() or self._runner.stopping())
            if self._runner.stopping():
                return
            request: _wire.AcquireRequest = {"max": self._concurrency - len(self._running), "wait": duration_text(POLL_WAIT)}
            if self._lock is not None:
                request["lock"] = self._lock
            with self._mutex:
                if self._will_carry and self._locks.results and not self._is_acknowledging:
                    request["acknowledge"] = self._locks.carry()
                self._will_carry = False
            self._to_acknowledge.set()
            try:
                messages = await (self._exchange(request) if "acknowledge" in request else self._acquire(request))
            except PilgrimageError as error:
                if error.retryable:
                    return
                raise
            self._shortest_lock = min((message["lock_ms"] / 1000 for message in messages), default=self._shortest_lock)
            with self._mutex:
                self._handled_since_acquire = False
                self._will_carry = self._shortest_lock >= _MIN_CARRIED_LOCK and self._carries_from <= time.monotonic()
            for message in messages:
                self._begin(decode_message(message), message["lock_ms"] / 1000)
            self._to_acknowledge.set()

    async def _post_acquire(self, request: _wire.AcquireRequest, timeout: float, **options: Any) -> _wire.Acquired:
        acquired: _wire.Acquired = await self._transport.json(
            "POST", f"{self._route}/acquire", request, query={"decode": self._decode}, timeout=POLL_WAIT + timeout, **options
        )
        return acquired

    async def _acquire(self, request: _wire.AcquireRequest) -> list[_wire.Message]:
        return (await self._post_acquire(request, self._transport.timeout, until=self._runner.stopping))["messages"]

    async def _exchange(self, request: _wire.AcquireRequest) -> list[_wire.Message]:
        """Makes one attempt. After an error, the separate requests retry and report it."""
        acquired = None
        try:
            acquired = await self._post_acquire(request, min(self._transport.timeout, self._shortest_lock / 3), retry_for=0)
        except PilgrimageError as error:
            log.info("acknowledging separately for a while: %s", error)
            self._carries_from = time.monotonic() + _CARRY_BACKOFF
            return []
        finally:
            with self._mutex:
                self._locks.carried(acquired is not None)
        _report_lost(acquired["lost"])
        return acquired["messages"]

    def _is_about_to_carry(self) -> bool:
        """A handler that has ended frees a place, so the next acquire follows at once."""
        return self._will_carry and self._handled_since_acquire and len(self._locks.results) <= 2 * self._concurrency

    def _begin(self, message: Message, lock: float) -> None:
        with self._mutex:
            self._locks.acquired(message.token, lock, time.monotonic())
        task = self._runner.spawn_handler(lambda: self._handle(message))
        self._running.add(task)
        task.add_done_callback(self._handled)

    async def _handle(self, message: Message) -> None:
        result: Retry | Reject | None = None
        try:
            await self._runner.call(message)
        except (Retry, Reject) as raised:
            result = raised
        except Exception as error:
            result = Retry(reason="".join(traceback.format_exception_only(error)).strip())
            log.exception("attempt %d failed for %s/%d at offset %d", message.attempt, message.topic, message.partition, message.offset)
        with self._mutex:
            self._locks.handled(message.token, result)
            self._handled_since_acquire = True

    def _handled(self, task: Task) -> None:
        if task.cancelled():
            # Only a shutdown that cancels every task reaches these.
            self._runner.stop()
        self._running.discard(task)
        self._to_acknowledge.set()
        self._to_acquire.set()

    def _acknowledger_ended(self, _: Task) -> None:
        self._runner.stop()
        self._to_acquire.set()

    async def _acknowledge_all(self) -> None:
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
                await self._runner.wait(self._to_acknowledge, wait)
                continue
            lost = await self._acknowledge(request, timeout)
            with self._mutex:
                self._locks.sent(request, lost)
                self._is_acknowledging = False
            self._to_acquire.set()

    async def _acknowledge(self, request: _wire.AcknowledgeRequest, timeout: float) -> list[str]:
        try:
            response: _wire.Acknowledged = await self._transport.json("POST", f"{self._route}/acknowledge", request, timeout=timeout)
        except PilgrimageError as error:
            log.warning("messages may be delivered again, because they could not be acknowledged: %s", error)
            if not error.retryable or self._runner.stopping():
                self._fail(error)
            return []
        _report_lost(response["lost"])
        return response["lost"]


def _report_lost(tokens: list[str]) -> None:
    for token in tokens:
        log.warning("the lock of message %s was lost, so it may be processed twice", token)
