"""The batching producers."""

import asyncio
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Self, Unpack

from ._batching import MAX_BATCH_BYTES
from ._records import RecordOptions, encode_record
from ._sender import Delivery, Flush, Sender
from ._threads import PerProcess
from ._time import Duration, seconds
from ._transport import Transport, path

# A loop that awaits only `send` lets other tasks run after this many records.
_YIELD_EVERY = 1024


@contextmanager
def _flushing(senders: Iterable[Sender]) -> Iterator[list[Flush]]:
    """Raises the first failure once the caller has waited. If the wait is interrupted, the next flush raises it."""
    flushes, waited = [sender.begin_flush() for sender in senders], False
    try:
        yield flushes
        waited = True
    finally:
        for flush in flushes:
            flush.sender.end_flush(flush, waited)
    for flush in flushes:
        if flush.failure is not None:
            raise flush.failure.with_traceback(None)


def _flush(senders: Iterable[Sender]) -> None:
    with _flushing(senders) as flushes:
        for flush in flushes:
            flush.sender.wait(flush.done)


async def _flush_async(senders: Iterable[Sender]) -> None:
    with _flushing(senders) as flushes:
        for flush in flushes:
            await flush.sender.wait_async(flush.done)


class Outlet:
    """What the two kinds of producer share. After a fork, the child has a sender of its own, without the parent's records."""

    def __init__(self, client: Transport, senders: PerProcess[Sender], encode: bool) -> None:
        self._client, self.senders, self._encode = client, senders, encode
        self.closed = False

    def delivery(self, value: object, options: RecordOptions) -> Delivery:
        record = encode_record(value, options, self._encode)
        if isinstance(partition := options.get("partition"), int):
            return Delivery(record, partition)
        key = options.get("key")
        return Delivery(record, key if key is None or isinstance(key, str) else bytes(key))

    def offer(self, delivery: Delivery) -> bool:
        if self.closed or self._client.closed:
            raise RuntimeError("the producer is closed")
        return self.senders.get().offer(delivery)


class Producers:
    """The producers of one client, which send over a blocking transport."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._unsettled: PerProcess[set[Sender]] = PerProcess(set)

    def outlet(self, topic: str, linger: Duration, batch_bytes: int, buffer_bytes: int, encode: bool) -> Outlet:
        if not 0 < batch_bytes <= MAX_BATCH_BYTES or buffer_bytes <= 0:
            raise ValueError("batch_bytes must be between 1 and 16 MiB, and buffer_bytes greater than 0")
        transport, route, wait = self._transport.lasting(), path("topics", topic), seconds(linger)
        senders = PerProcess(lambda: Sender(transport, self._unsettled.get(), route, wait, batch_bytes, buffer_bytes, encode))
        return Outlet(self._transport, senders, encode)

    def end_linger(self) -> None:
        """Begins to send what is buffered, since a program may be killed while it waits for its handlers."""
        for sender in list(self._unsettled.get()):
            sender.end_linger()

    def close(self) -> None:
        _flush(list(self._unsettled.get()))

    async def aclose(self) -> None:
        await _flush_async(list(self._unsettled.get()))


class Producer:
    """Sends records to one topic in batches, each record once and those of a key in order. Threads can share it."""

    def __init__(self, outlet: Outlet) -> None:
        self._outlet = outlet

    def send(self, value: object, **options: Unpack[RecordOptions]) -> Delivery:
        """Buffers a record, and blocks only while the buffer is full."""
        delivery = self._outlet.delivery(value, options)
        while not self._outlet.offer(delivery):
            sender = self._outlet.senders.get()
            sender.wait(partial(sender.has_room, delivery))
        return delivery

    def flush(self) -> None:
        """Waits for every record sent so far, and raises the first failure since the last flush."""
        _flush([self._outlet.senders.get()])

    def close(self) -> None:
        """Flushes, and refuses further records."""
        self._outlet.closed = True
        self.flush()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncProducer:
    """Sends records to one topic in batches, each record once and those of a key in order. Event loops can share it."""

    def __init__(self, outlet: Outlet) -> None:
        self._outlet = outlet
        # Tasks that wait for buffer space keep their order. A loop has a lock and their number only while there are some.
        self._waiting: dict[asyncio.AbstractEventLoop, tuple[asyncio.Lock, int]] = {}

    async def send(self, value: object, **options: Unpack[RecordOptions]) -> Delivery:
        """Buffers a record, and waits only while the buffer is full."""
        delivery = self._outlet.delivery(value, options)
        if self._waiting or not self._outlet.offer(delivery):
            await self._send_in_turn(delivery)
        elif (delivery._number + 1) % _YIELD_EVERY == 0:
            await asyncio.sleep(0)
        return delivery

    async def _send_in_turn(self, delivery: Delivery) -> None:
        loop = asyncio.get_running_loop()
        lock, count = self._waiting.get(loop) or (asyncio.Lock(), 0)
        self._waiting[loop] = lock, count + 1
        try:
            async with lock:
                while not self._outlet.offer(delivery):
                    sender = self._outlet.senders.get()
                    await sender.wait_async(partial(sender.has_room, delivery))
        finally:
            if count := self._waiting[loop][1] - 1:
                self._waiting[loop] = lock, count
            else:
                del self._waiting[loop]

    async def flush(self) -> None:
        """Waits for every record sent so far, and raises the first failure since the last flush."""
        await _flush_async([self._outlet.senders.get()])

    async def close(self) -> None:
        """Flushes, and refuses further records."""
        self._outlet.closed = True
        await self.flush()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
