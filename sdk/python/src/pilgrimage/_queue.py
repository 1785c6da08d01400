"""Queues and their worker."""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from typing import Any, Unpack

from . import _wire
from ._errors import PilgrimageError
from ._handlers import POLL_WAIT, Runner, Stop
from ._messages import AsyncMessages
from ._records import Message, decode_message
from ._time import Duration, duration_text, seconds, start_text
from ._transport import Transport, log, path

_MAX_CONCURRENCY = 10_000
_MAX_ACKNOWLEDGEMENTS = 1_000
# The node refuses a whole acknowledgement for one value beyond these.
_MAX_DELAY = 7 * 86400
_MAX_REASON_BYTES = 1024


class Retry(Exception):
    """Raised by a handler to have its message delivered again after `delay`, or else after the queue's backoff."""

    def __init__(self, delay: Duration | None = None) -> None:
        super().__init__(delay)
        self.delay = None if delay is None else seconds(delay)
        if self.delay is not None and self.delay > _MAX_DELAY:
            raise ValueError("a message can be delayed for at most 7 days")


class Reject(Exception):
    """Raised by a handler to make its message a dead letter. The first 1,024 bytes of the reason are kept."""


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

    async def work(self, handler: Callable[[Message], object], *, concurrency: int = 1, decode: bool = False, stop: Stop | None = None) -> None:
        """Calls `handler` for up to `concurrency` messages at once, until `stop` is set or the task is cancelled.

        A message is accepted when its handler returns. `Reject` makes it a dead letter; `Retry` or any other exception
        releases it for another attempt.
        """
        if not 1 <= concurrency <= _MAX_CONCURRENCY:
            raise ValueError(f"concurrency must be between 1 and {_MAX_CONCURRENCY}")
        runner = Runner(handler, concurrency, stop)
        await runner.run(_Worker(self._transport, self._route, runner, concurrency, decode).run())


@dataclass
class _Lock:
    duration: float
    renew_at: float


class _Worker:
    """Acquires only as many messages as it can start at once, so a shutdown has none to give back."""

    def __init__(self, transport: Transport, route: str, runner: Runner, concurrency: int, decode: bool) -> None:
        self._transport, self._route, self._runner = transport, route, runner
        self._concurrency, self._decode = concurrency, decode
        self._running: set[asyncio.Task[None]] = set()
        # By token: the locks of running handlers, and the results that are not sent yet.
        self._locks: dict[str, _Lock] = {}
        self._results: dict[str, Retry | Reject | None] = {}
        self._to_acknowledge = asyncio.Event()
        self._to_acquire = asyncio.Event()
        self._drained = False
        self._failure: PilgrimageError | None = None

    async def run(self) -> None:
        acknowledger = asyncio.create_task(self._acknowledge_all())
        try:
            await self._acquire_all()
            await asyncio.gather(*self._running, return_exceptions=True)
            self._drained = True
            self._to_acknowledge.set()
            await acknowledger
        finally:
            for task in (acknowledger, *self._running):
                task.cancel()
        if self._failure is not None:
            raise self._failure

    async def _acquire_all(self) -> None:
        while not self._runner.stopping():
            free = self._concurrency - len(self._running)
            if free == 0 or len(self._results) > self._concurrency:
                self._to_acquire.clear()
                await self._to_acquire.wait()
                continue
            request: _wire.AcquireRequest = {"max": free, "wait": duration_text(POLL_WAIT)}
            try:
                acquired: _wire.Acquired = await self._transport.json(
                    "POST",
                    f"{self._route}/acquire",
                    request,
                    query={"decode": self._decode},
                    timeout=POLL_WAIT + self._transport.timeout,
                    until=self._runner.stopping,
                )
            except PilgrimageError as error:
                if not error.retryable:
                    self._failure = self._failure or error
                return
            for message in acquired["messages"]:
                duration = message["lock_ms"] / 1000
                self._locks[message["token"]] = _Lock(duration, time.monotonic() + duration / 3)
                task = asyncio.create_task(self._handle(decode_message(message)))
                self._running.add(task)
                task.add_done_callback(self._handled)
                self._to_acknowledge.set()

    async def _handle(self, message: Message) -> None:
        result: Retry | Reject | None = Retry()
        try:
            await self._runner.call(message)
            result = None
        except (Retry, Reject) as raised:
            result = raised
        except Exception:
            log.exception("attempt %d failed for %s/%d at offset %d", message.attempt, message.topic, message.partition, message.offset)
        finally:
            self._locks.pop(message.token, None)
            self._results[message.token] = result

    def _handled(self, task: asyncio.Task[None]) -> None:
        self._running.discard(task)
        self._to_acknowledge.set()
        self._to_acquire.set()

    async def _acknowledge_all(self) -> None:
        """Sends one request at a time. Results that arrive meanwhile share the next one."""
        while self._results or not self._drained:
            self._to_acknowledge.clear()
            now = time.monotonic()
            due = min((lock.renew_at for lock in self._locks.values()), default=None)
            if self._results or (due is not None and due <= now):
                await self._acknowledge(self._next_request(now))
                continue
            with suppress(TimeoutError):
                async with asyncio.timeout(None if due is None else due - now):
                    await self._to_acknowledge.wait()

    def _next_request(self, now: float) -> _wire.AcknowledgeRequest:
        request: _wire.AcknowledgeRequest = {"accept": [], "release": [], "reject": [], "renew": []}
        # Locks that are nearly due go along, so that renewals share requests.
        due = ((token, lock) for token, lock in self._locks.items() if lock.renew_at <= now + lock.duration / 6)
        for token, lock in islice(due, _MAX_ACKNOWLEDGEMENTS):
            request["renew"].append({"token": token, "lock": duration_text(lock.duration)})
            lock.renew_at = now + lock.duration / 3
        for token in list(islice(self._results, _MAX_ACKNOWLEDGEMENTS)):
            result = self._results.pop(token)
            if result is None:
                request["accept"].append(token)
            elif isinstance(result, Retry):
                request["release"].append({"token": token, "delay": None if result.delay is None else duration_text(result.delay)})
            else:
                reason = str(result).encode(errors="replace")[:_MAX_REASON_BYTES].decode(errors="ignore")
                request["reject"].append({"token": token, "reason": reason})
        self._to_acquire.set()
        return request

    async def _acknowledge(self, request: _wire.AcknowledgeRequest) -> None:
        # A node that hangs must be given up while the locks still hold.
        timeout = min([self._transport.timeout, *(max(lock.duration / 3, 1) for lock in self._locks.values())])
        try:
            response: _wire.Acknowledged = await self._transport.json("POST", f"{self._route}/acknowledge", request, timeout=timeout)
        except PilgrimageError as error:
            log.warning("messages may be delivered again, because they could not be acknowledged: %s", error)
            if not error.retryable or self._runner.stopping():
                self._failure = self._failure or error
                self._runner.stop()
            return
        for token in response["lost"]:
            log.warning("the lock of message %s was lost, so it may be processed twice", token)
            self._locks.pop(token, None)
