"""The threads that send a producer's records, for both clients.

They depend on no event loop, so neither a cancellation nor the end of a loop loses a record. They run only while records are
buffered, so a producer that is dropped leaves nothing behind.
"""

import asyncio
import atexit
import os
import random
import sys
import threading
import time
import uuid
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import partial
from operator import itemgetter
from typing import Any

from . import _wire
from ._batching import Batch, Buffer, Entry
from ._bundles import Bundle
from ._errors import PilgrimageError
from ._forks import halt_if_inherited, new_thread
from ._raw_values import Serialised
from ._records import Position, decode_position, json_list
from ._threads import PerProcess, finish
from ._time import Duration, seconds
from ._transport import Transport, log, parse

# A node waits up to 2 s for a leader that hangs, when it describes a compacted topic.
_DESCRIBE_TIMEOUT = 3.0
_DESCRIBE_RETRY_FOR = 10.0
# How long an exiting program waits without an acknowledgement. Most hosts kill it soon after.
_EXIT_TIMEOUT = 10.0
# It waits in steps, so that a freeze of any length uses up only one.
_EXIT_STEPS = 10
_MAX_WAIT = 3600.0
# The node ends a bundle's first attempt early for a slow partition, which then needs a retry. That repeats the stored records too,
# so it must come well within the ten minutes for which the node recognises them.
_BUNDLES_RETRY_FOR = (10.0, 300.0)
# True while a producer works. A `send` then comes from a logging handler, and would wait for the thread that it blocks.
_INSIDE = ContextVar("inside_producer", default=False)


@contextmanager
def _inside() -> Iterator[None]:
    token = _INSIDE.set(True)
    try:
        yield
    finally:
        _INSIDE.reset(token)


async def append(transport: Transport, route: str, records: list[Serialised], encode: bool, key: str, **options: Any) -> list[_wire.Position]:
    return (await append_counting(transport, route, records, encode, key, expected_offset=None, **options))[0]


async def append_counting(
    transport: Transport, route: str, records: list[Serialised], encode: bool, key: str, *, expected_offset: int | None, **options: Any
) -> tuple[list[_wire.Position], str]:
    """Also returns the header that has the number of partitions."""
    body = json_list(records, b'{"records":', b"}")
    response = await transport.request(
        "POST", f"{route}/records", body, query={"encode": encode, "expected_offset": expected_offset}, idempotency_key=key, has_records=True, **options
    )
    produced: _wire.Produced = parse(response)
    return produced["records"], response.headers.get("pilgrimage-partition-count", "")


class Delivery(Entry):
    """The result of one `send`. Call `result()`, or await it in asyncio."""

    __slots__ = ("_sender",)
    _sender: Sender

    def done(self) -> bool:
        """Whether the record is acknowledged or has failed."""
        return self._result is not None

    def result(self, timeout: Duration | None = None) -> Position:
        """Blocks until the record is acknowledged. Raises its `PilgrimageError`, or `TimeoutError`."""
        limit = None if timeout is None else seconds(timeout)
        if self._result is None:
            self._sender.wait(self.done, limit)
        if self._result is None:
            raise TimeoutError("the record is not acknowledged yet")
        if isinstance(self._result, PilgrimageError):
            # The records of a batch share an error, whose traceback would grow with each raise.
            raise self._result.with_traceback(None)
        return decode_position(self._result)

    def __await__(self) -> Generator[Any, None, Position]:
        if self._result is None:
            yield from self._sender.wait_async(self.done).__await__()
        return self.result()


@dataclass(eq=False)
class Flush:
    """Waits for the first `count` records. Each of several flushes at once sees a failure."""

    sender: Sender
    count: int
    failure: PilgrimageError | None

    def done(self) -> bool:
        return self.sender._buffer.has_finished(self.count)


class Sender:
    """One producer in one process. It is in `unsettled` while it has records, or a failure that no flush has raised."""

    def __init__(
        self, transport: Transport, unsettled: set[Sender], route: str, linger: float, batch_bytes: int, buffer_bytes: int, encode: bool
    ) -> None:
        self._transport, self._unsettled, self._route, self._encode = transport, unsettled, route, encode
        self._pid, self._process = os.getpid(), _PROCESS.get()
        # Guards the fields below. It is reentrant, because a signal handler may flush in the middle of a `send`.
        self._lock = threading.RLock()
        self._to_dispatch, self._progress = threading.Condition(self._lock), threading.Condition(self._lock)
        bundles = transport.may_share and _BUNDLES_RETRY_FOR[0] <= transport.retry_for <= _BUNDLES_RETRY_FOR[1] - transport.timeout
        self._buffer = Buffer(linger, batch_bytes, buffer_bytes, random.SystemRandom().getrandbits(30), bundles)
        self._dispatcher: threading.Thread | None = None
        self._awaited: dict[asyncio.Future[None], Callable[[], bool]] = {}
        self._flushes: set[Flush] = set()
        self._failure: PilgrimageError | None = None
        # Failures that are still being logged, which an exit waits for.
        self._reports = 0

    def offer(self, delivery: Delivery) -> bool:
        """Adds a record, unless the buffer is full."""
        with self._lock:
            fits = self._buffer.fits(delivery)
            if _INSIDE.get() and (self._process.exiting or not fits):
                # At exit, each request would be logged and so cause another.
                delivery._result = PilgrimageError("not sent, because the producer cannot wait for its own log", "not_sent", outcome="refused")
                self._process.refused += 1
                return True
            if not fits:
                return False
            delivery._sender = self
            if self._buffer.add(delivery, time.monotonic()) or self._dispatcher is None:
                self._wake()
        if self._process.exiting:
            self.drain()
        return True

    def has_room(self, delivery: Delivery) -> bool:
        """Whether a record fits. If not, nothing lingers, since smaller records may have come meanwhile."""
        if not (fits := self._buffer.fits(delivery)):
            self._buffer.hurry()
            self._to_dispatch.notify_all()
        return fits

    def end_linger(self) -> None:
        with self._lock:
            self._buffer.hurry()
            self._wake()

    def begin_flush(self) -> Flush:
        with self._lock:
            flush = Flush(self, self._buffer.hurry(), self._failure)
            self._flushes.add(flush)
            self._wake()
            return flush

    def end_flush(self, flush: Flush, reported: bool) -> None:
        with self._lock:
            self._flushes.discard(flush)
            if reported and flush.failure is self._failure:
                self._failure = None
                if self._buffer.empty():
                    self._unsettled.discard(self)

    def wait(self, condition: Callable[[], bool], timeout: float | None = None) -> bool:
        self._check_process()
        with self._lock:
            self._wake()
            return self._progress.wait_for(condition, timeout)

    async def wait_async(self, condition: Callable[[], bool]) -> None:
        self._check_process()
        future = asyncio.get_running_loop().create_future()
        with self._lock:
            self._wake()
            if condition():
                return
            self._awaited[future] = condition
        try:
            await future
        except asyncio.CancelledError:
            with self._lock:
                self._awaited.pop(future, None)
            raise

    def drain(self) -> None:
        """Sends what is buffered, for a program that exits. Logs what remains when the cluster makes no progress."""
        buffer = self._buffer
        with self._lock:
            count = buffer.hurry()
        try:
            while True:
                # Once `count` records have finished, later ones no longer prolong the wait.
                before = buffer.finished
                for _ in range(_EXIT_STEPS):
                    if self.wait(lambda: buffer.has_finished(count) or before < min(buffer.finished, count), _EXIT_TIMEOUT / _EXIT_STEPS):  # noqa: B023
                        break
                with self._lock:
                    if buffer.has_finished(count) or before >= min(buffer.finished, count):
                        break
        finally:
            with self._lock:
                left = 0 if buffer.has_finished(count) else buffer.added - buffer.finished
            if left:
                with _inside():
                    log.error("the program exits, and %d records for %s may be lost", left, self._route)
        with self._lock:
            self._progress.wait_for(lambda: not self._reports, _EXIT_TIMEOUT)

    def _check_process(self) -> None:
        if self._pid != os.getpid():
            raise RuntimeError("the record was sent before a fork, so only the parent process learns its result")

    def _wake(self) -> None:
        if self._buffer.empty():
            return
        if self._dispatcher is not None and self._dispatcher.is_alive():
            self._to_dispatch.notify_all()
            return
        self._unsettled.add(self)
        self._process.watch(self)
        dispatcher = self._dispatcher = new_thread(self._dispatch, "pilgrimage-producer")
        try:
            dispatcher.start()
        except RuntimeError:
            # No thread starts at a limit of threads, or late in the program's exit.
            self._buffer.hurry()
            self._dispatch()

    @_inside()
    def _dispatch(self) -> None:
        """Starts a thread for each request that is due, until the buffer is empty."""
        while True:
            halt_if_inherited()
            with self._lock:
                if self._buffer.empty() and not self._reports:
                    self._dispatcher = None
                    self._process.busy.discard(self)
                    if self._failure is None:
                        self._unsettled.discard(self)
                    return
                batches = None if self._buffer.needs_partitions(now := time.monotonic()) else self._buffer.take(now)
                if not (batches is None or isinstance(batches, list)):
                    self._to_dispatch.wait(min(batches, _MAX_WAIT))
                    continue
            if batches is None:
                partitions = self._count_partitions()
                with self._lock:
                    self._buffer.learn_partitions(partitions, time.monotonic())
                continue
            self._start(batches)

    def _start(self, batches: list[Batch]) -> None:
        deliver = partial(self._deliver, batches[0]) if len(batches) == 1 else partial(self._deliver_bundle, Bundle(batches))
        try:
            new_thread(deliver, "pilgrimage-batch").start()
        except RuntimeError:
            deliver()

    def _count_partitions(self) -> int | None:
        limits = {"timeout": min(self._transport.timeout, _DESCRIBE_TIMEOUT), "retry_for": min(self._transport.retry_for, _DESCRIBE_RETRY_FOR)}
        try:
            # Only the node knows the bytes of a key that has a schema, so all such keys share a lane.
            if self._encode and finish(self._transport.json("GET", f"{self._route}/schema", **limits)).get("key"):
                return 1
            topic: _wire.Topic = finish(self._transport.json("GET", self._route, **limits))
            return int(topic["partitions"])
        except Exception as error:
            # The first write may create the topic, and any real problem will fail that write.
            log.info("the partitions of %s are unknown: %s", self._route, error)
            return None

    @_inside()
    def _deliver(self, batch: Batch) -> None:
        try:
            while request := batch.request(lambda: uuid.uuid4().hex):
                records, key = request
                try:
                    batch.stored(finish(append(self._transport, self._route, records, self._encode, key, movable=batch.movable)))
                except PilgrimageError as error:
                    batch.failed(error.with_traceback(None))
        except BaseException as cause:
            batch.abandon(PilgrimageError(f"the producer failed with {cause!r}"))
            if not isinstance(cause, Exception):
                raise
        finally:
            self._finish([batch])

    @_inside()
    def _deliver_bundle(self, bundle: Bundle) -> None:
        def gives_up(error: PilgrimageError) -> bool:
            bundle.attempt_failed(error)
            self._finish(bundle.take_finished())
            return not (bundle.uncertain and bundle.batches)

        key = uuid.uuid4().hex
        try:
            while bundle.batches:
                try:
                    bundle.stored(finish(append(self._transport, self._route, bundle.records, self._encode, key, shared=True, uncertain=bundle.uncertain, gives_up=gives_up)))
                except PilgrimageError as error:
                    if not bundle.uncertain and error.outcome == "refused":
                        break
                    bundle.failed(error.with_traceback(None))
                self._finish(bundle.take_finished())
        except BaseException as cause:
            bundle.abandon(PilgrimageError(f"the producer failed with {cause!r}"))
            self._finish(bundle.take_finished())
            if not isinstance(cause, Exception):
                raise
        for batch in bundle.batches:
            self._start([batch])

    def _finish(self, batches: list[Batch]) -> None:
        halt_if_inherited()
        woken: dict[asyncio.AbstractEventLoop, list[asyncio.Future[None]]] = {}
        with self._lock:
            if failures := [failure for batch in batches for failure in self._buffer.finish(batch)]:
                number, error = min(failures, key=itemgetter(0))
                self._reports += 1
                self._failure = self._failure or error
                for flush in self._flushes:
                    if number < flush.count:
                        flush.failure = flush.failure or error
            for future in [future for future, condition in self._awaited.items() if condition()]:
                del self._awaited[future]
                woken.setdefault(future.get_loop(), []).append(future)
            self._to_dispatch.notify_all()
            self._progress.notify_all()
        for loop, futures in woken.items():
            # The loop may have been closed.
            with suppress(RuntimeError):
                loop.call_soon_threadsafe(_resolve, futures)
        if failures:
            self._report(len(failures), error)

    def _report(self, count: int, error: PilgrimageError) -> None:
        """Logs a failure, since no flush may follow. Not under the lock, because a logging handler may send."""
        try:
            log.warning("%d records were not acknowledged: %s", count, error)
        finally:
            with self._lock:
                self._reports -= 1
                self._to_dispatch.notify_all()
                self._progress.notify_all()


def _resolve(futures: list[asyncio.Future[None]]) -> None:
    for future in futures:
        if not future.done():
            future.set_result(None)


@dataclass
class _Process:
    """Sends what this process's producers hold when it exits. From then on, each `send` waits for its record."""

    busy: set[Sender] = field(default_factory=set)
    exiting: bool = False
    has_finalizer: bool = False
    refused: int = 0

    def watch(self, sender: Sender) -> None:
        self.busy.add(sender)
        # A child of multiprocessing runs that module's finalizers, but no `atexit` function.
        util = sys.modules.get("multiprocessing.util")
        if not self.has_finalizer and util is not None and sys.modules["multiprocessing"].parent_process() is not None:
            self.has_finalizer = True
            util.Finalize(None, self.exit, exitpriority=100)
            # The finalizers run before the child waits for its other threads, so this one may be too late.
            if util.is_exiting():
                self.exiting = True

    def exit(self) -> None:
        self.exiting = True
        senders = list(self.busy)
        for sender in senders:
            sender.end_linger()
        for sender in senders:
            sender.drain()
        if self.refused:
            with _inside():
                log.warning("%d records were not sent, because they were logged by a producer that was full or exiting", self.refused)


_PROCESS = PerProcess(_Process)


@atexit.register
def flush_at_exit() -> None:
    _PROCESS.get().exit()
