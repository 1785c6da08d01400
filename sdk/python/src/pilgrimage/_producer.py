"""The batching producer.

One batch is in flight at a time, under an idempotency key. That keeps the order of every key across retries, and leaves
partitioning to the node, which alone knows the bytes of a key that has a schema.
"""

import asyncio
import threading
import uuid
from collections import deque
from collections.abc import Generator
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, Self, Unpack

from . import _wire
from ._errors import InvalidError, PilgrimageError, UnavailableError
from ._records import Position, RecordOptions, decode_position, encode_record, json_list
from ._time import Duration, seconds
from ._transport import Transport, path

_MAX_BATCH_BYTES = 16 * 2**20
_MAX_BATCH_RECORDS = 10_000
# What Python needs to hold a record, besides its bytes.
_RECORD_OVERHEAD = 48


async def append(
    transport: Transport, route: str, records: list[bytes], encode: bool, key: str, trace: dict[str, str] | None = None
) -> list[_wire.Position]:
    body = b'{"records":%b}' % json_list(records)
    produced: _wire.Produced = await transport.json("POST", route, body, query={"encode": encode}, idempotency_key=key, trace=trace)
    return produced["records"]


class Batch:
    def __init__(self) -> None:
        self.records: list[bytes] = []
        self.size = 0
        self.results: dict[int, _wire.Position | Exception] = {}
        self.done: Future[None] = Future()
        # A running future cannot be cancelled by one of its waiters.
        self.done.set_running_or_notify_cancel()


class Delivery:
    """The result of one `send`. Call `result()`, or await it in asyncio."""

    __slots__ = ("_batch", "_index")

    def __init__(self, batch: Batch, index: int) -> None:
        self._batch, self._index = batch, index

    def done(self) -> bool:
        """Whether the record is acknowledged or has failed."""
        return self._batch.done.done()

    def result(self, timeout: Duration | None = None) -> Position:
        """Blocks until the record is acknowledged. Raises its `PilgrimageError`, or `TimeoutError`."""
        self._batch.done.result(None if timeout is None else seconds(timeout))
        result = self._batch.results[self._index]
        if isinstance(result, Exception):
            # The records of a batch share an error, whose traceback would grow with each raise.
            raise result.with_traceback(None)
        return decode_position(result)

    def __await__(self) -> Generator[Any, None, Position]:
        if not self.done():
            yield from asyncio.wrap_future(self._batch.done).__await__()
        return self.result()


class Sender:
    """Buffers records from any thread, and sends them from the event loop on which it was created."""

    def __init__(
        self, transport: Transport, senders: set["Sender"], topic: str, linger: Duration, batch_bytes: int, buffer_bytes: int, encode: bool
    ) -> None:
        if not 0 < batch_bytes <= _MAX_BATCH_BYTES or buffer_bytes <= 0:
            raise ValueError("batch_bytes must be between 1 and 16 MiB, and buffer_bytes greater than 0")
        self._transport, self._route, self.encode = transport, path("topics", topic, "/records"), encode
        self._linger, self._batch_bytes, self._buffer_bytes = seconds(linger), batch_bytes, buffer_bytes
        self._loop = asyncio.get_running_loop()
        self._task: asyncio.Task[None] | None = None
        self._hurry = asyncio.Event()
        self._failure: Exception | None = None
        self._senders = senders
        senders.add(self)
        # Guards the fields below.
        self._lock = threading.Lock()
        self._batches: deque[Batch] = deque()
        self._open: Batch | None = None
        self._size = 0
        self._closed = False

    def offer(self, record: bytes) -> Delivery | Future[None]:
        """Adds a record, or returns what to wait for if the buffer is full. An empty buffer takes any record."""
        size = len(record) + _RECORD_OVERHEAD
        with self._lock:
            if self._closed:
                raise RuntimeError("the producer is closed")
            if self._batches and self._size + size > self._buffer_bytes:
                self._loop.call_soon_threadsafe(self._hurry.set)
                return self._batches[0].done
            batch = self._open
            if batch is None or batch.size + size > self._batch_bytes or len(batch.records) == _MAX_BATCH_RECORDS:
                wake = self._start if batch is None else self._hurry.set
                batch = self._open = Batch()
                self._batches.append(batch)
                self._loop.call_soon_threadsafe(wake)
            batch.records.append(record)
            batch.size += size
            self._size += size
            return Delivery(batch, len(batch.records) - 1)

    async def flush(self) -> None:
        with self._lock:
            last, self._open = self._batches[-1] if self._batches else None, None
        if last is not None:
            self._hurry.set()
            await asyncio.wrap_future(last.done)
        failure, self._failure = self._failure, None
        if failure is not None:
            raise failure

    async def close(self) -> None:
        with self._lock:
            self._closed = True
        try:
            await self.flush()
        finally:
            if not self._batches:
                self._senders.discard(self)

    def _start(self) -> None:
        if self._task is None:
            self._task = self._loop.create_task(self._run())

    async def _run(self) -> None:
        while self._batches:
            batch = self._batches[0]
            try:
                await self._seal(batch)
                await self._send(batch)
            except PilgrimageError as error:
                self._fail_all(error)
            except BaseException as cause:
                # Typically the end of the event loop. No waiter may be left hanging.
                interrupted = PilgrimageError(f"the producer was interrupted by {cause!r}", "connection_failed")
                batch.results = dict.fromkeys(range(len(batch.records)), interrupted) | batch.results
                self._fail_all(interrupted)
                self._task = None
                raise
            else:
                self._finish(batch)
        self._task = None

    async def _seal(self, batch: Batch) -> None:
        if batch is self._open:
            with suppress(TimeoutError):
                async with asyncio.timeout(self._linger):
                    await self._hurry.wait()
        self._hurry.clear()
        with self._lock:
            if batch is self._open:
                self._open = None

    async def _send(self, batch: Batch) -> None:
        """Sends a batch, in parts around its bad records. Raises an error that is not the fault of one record."""
        parts = [(list(range(len(batch.records))), uuid.uuid4().hex, False)]
        while parts:
            indexes, key, uncertain = parts.pop()
            try:
                positions = await append(self._transport, self._route, [batch.records[i] for i in indexes], self.encode, key)
            except PilgrimageError as error:
                if uncertain:
                    error.outcome = "unknown"
                bad = error.problem.get("record") if error.problem else None
                if bad is None and len(indexes) == 1 and isinstance(error, InvalidError):
                    bad = 0
                if bad is None and (error.status != 413 or error.outcome != "refused"):
                    batch.results.update(dict.fromkeys(indexes, error))
                    raise
                before, after = [], indexes
                if bad is not None:
                    batch.results[indexes[bad]] = error
                    self._failure = self._failure or error
                    before, after = indexes[:bad], indexes[bad + 1 :]
                if error.outcome == "refused":
                    # Halving keeps a batch with many bad records from being sent whole for each of them.
                    half = len(after) // 2
                    parts += [(part, uuid.uuid4().hex, False) for part in (after[half:], after[:half], before) if part]
                elif before or after:
                    # An earlier attempt may be stored. Under the same key, the node appends no record twice.
                    parts.append((before + after, key, True))
            else:
                batch.results.update(zip(indexes, positions, strict=True))

    def _fail_all(self, error: Exception) -> None:
        """Fails everything that is buffered, so that none of it overtakes the records that failed."""
        self._failure = self._failure or error
        unsent = UnavailableError(f"not sent, because an earlier record failed: {error}", "not_sent", outcome="refused", retryable=True)
        with self._lock:
            batches, self._open = list(self._batches), None
        for batch in batches:
            batch.results = dict.fromkeys(range(len(batch.records)), unsent) | batch.results
            self._finish(batch)

    def _finish(self, batch: Batch) -> None:
        with self._lock:
            self._batches.popleft()
            self._size -= batch.size
        batch.records = []
        batch.done.set_result(None)


class AsyncProducer:
    """Sends records to one topic in batches, each record once and in order."""

    def __init__(self, sender: Sender) -> None:
        self._sender = sender
        # Tasks that wait for buffer space keep their order.
        self._order = asyncio.Lock()

    async def send(self, value: object, **options: Unpack[RecordOptions]) -> Delivery:
        """Buffers a record, and waits only while the buffer is full."""
        record = encode_record(value, options, self._sender.encode)
        async with self._order:
            while isinstance(offered := self._sender.offer(record), Future):
                await asyncio.wrap_future(offered)
        if offered._index == 0:
            # A caller that never awaits anything else would otherwise fill the buffer before the first batch leaves.
            await asyncio.sleep(0)
        return offered

    async def flush(self) -> None:
        """Waits for every record sent so far, and raises the first failure since the last flush."""
        await self._sender.flush()

    async def close(self) -> None:
        """Flushes, and refuses further records."""
        await self._sender.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
