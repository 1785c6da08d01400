"""The synchronous client. It only waits for the asyncio client, which has all the logic."""

import ssl
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future
from typing import Self, Unpack

from . import _reading, _wire
from ._client import AsyncClient, AsyncTopics
from ._group import AsyncGroup, Transaction
from ._handlers import Stop
from ._loop import LoopThread
from ._messages import AsyncMessages
from ._producer import Delivery, Sender
from ._queue import AsyncQueue
from ._records import Delayed, Message, Position, Record, RecordOptions, encode_record
from ._schedules import AsyncSchedules
from ._time import Duration, Start


class Topics:
    """Topic administration."""

    def __init__(self, loop: LoopThread, topics: AsyncTopics) -> None:
        self._loop, self._topics = loop, topics

    def create(self, name: str, **settings: Unpack[_wire.TopicPatch]) -> _wire.Topic:
        """Creates a topic. Raises `ConflictError` if it exists with other settings."""
        return self._loop.run(self._topics.create(name, **settings))

    def describe(self, name: str) -> _wire.Topic:
        """The topic's settings."""
        return self._loop.run(self._topics.describe(name))

    def alter(self, name: str, **settings: Unpack[_wire.TopicPatch]) -> _wire.Topic:
        """Changes the given settings."""
        return self._loop.run(self._topics.alter(name, **settings))

    def delete(self, name: str) -> None:
        """Deletes a topic and its records."""
        self._loop.run(self._topics.delete(name))

    def list(self, prefix: str | None = None) -> list[_wire.Topic]:
        """All topics, or those whose names start with `prefix`."""
        return self._loop.run(self._topics.list(prefix))


class Schedules:
    """Schedule administration."""

    def __init__(self, loop: LoopThread, schedules: AsyncSchedules) -> None:
        self._loop, self._schedules = loop, schedules

    def set(
        self,
        name: str,
        topic: str,
        value: object,
        *,
        cron: str | None = None,
        timezone: str | None = None,
        every: Duration | None = None,
        missed: _wire.MissedTimes = "latest",
        encode: bool = False,
        **options: Unpack[RecordOptions],
    ) -> _wire.Schedule:
        """Creates or replaces a schedule with either `cron` or `every`. It is safe to call at every start of a program."""
        return self._loop.run(
            self._schedules.set(name, topic, value, cron=cron, timezone=timezone, every=every, missed=missed, encode=encode, **options)
        )

    def describe(self, name: str) -> _wire.Schedule:
        """The schedule's settings, its next and last times, and why it cannot write."""
        return self._loop.run(self._schedules.describe(name))

    def pause(self, name: str) -> _wire.Schedule:
        """Stops the schedule until it is resumed."""
        return self._loop.run(self._schedules.pause(name))

    def resume(self, name: str) -> _wire.Schedule:
        """Resumes the schedule with its next due time."""
        return self._loop.run(self._schedules.resume(name))

    def run(self, name: str) -> Position:
        """Writes the schedule's record now, once."""
        return self._loop.run(self._schedules.run(name))

    def delete(self, name: str) -> None:
        """Deletes a schedule. Its records are kept."""
        self._loop.run(self._schedules.delete(name))

    def list(self) -> list[_wire.Schedule]:
        """All schedules, by name."""
        return self._loop.run(self._schedules.list())


class Producer:
    """Sends records to one topic in batches, each record once and in order. Threads can share it."""

    def __init__(self, loop: LoopThread, sender: Sender) -> None:
        self._loop, self._sender = loop, sender

    def send(self, value: object, **options: Unpack[RecordOptions]) -> Delivery:
        """Buffers a record, and blocks only while the buffer is full."""
        self._loop.check()
        record = encode_record(value, options, self._sender.encode)
        while isinstance(offered := self._sender.offer(record), Future):
            offered.result()
        return offered

    def flush(self) -> None:
        """Waits for every record sent so far, and raises the first failure since the last flush."""
        self._loop.run(self._sender.flush())

    def close(self) -> None:
        """Flushes, and refuses further records."""
        if not self._loop.closed:
            self._loop.run(self._sender.close())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Messages:
    """The single messages and dead letters of a queue or a push subscription."""

    def __init__(self, loop: LoopThread, messages: AsyncMessages) -> None:
        self._loop, self._messages = loop, messages

    def cancel(self, topic: str, partition: int, offset: int) -> None:
        """Cancels a waiting or delayed message. Raises `ConflictError` if it is in flight, and `NotFoundError` if it is finished."""
        self._loop.run(self._messages.cancel(topic, partition, offset))

    def delayed(self, *, limit: int = 100) -> list[Delayed]:
        """The first `limit` delayed messages, by topic, partition and offset."""
        return self._loop.run(self._messages.delayed(limit=limit))

    def dead_letters(self, *, limit: int = 100, decode: bool = False) -> list[Record]:
        """The newest dead letters. Their `dead-letter-*` headers give the source and the reason. Only a queue can `decode`."""
        return self._loop.run(self._messages.dead_letters(limit=limit, decode=decode))

    def redrive(self, letters: Iterable[Record] | None = None, *, limit: int = 1000) -> int:
        """Sends the chosen dead letters back to their topics, or else up to `limit` of all, and returns how many."""
        return self._loop.run(self._messages.redrive(letters, limit=limit))

    def discard(self, letters: Iterable[Record]) -> int:
        """Discards the chosen dead letters, and returns how many were neither discarded nor redriven before."""
        return self._loop.run(self._messages.discard(letters))


class Queue(Messages):
    """A queue, which hands out the records of its topics one message at a time."""

    def __init__(self, loop: LoopThread, queue: AsyncQueue) -> None:
        super().__init__(loop, queue)
        self._queue = queue

    def configure(self, **settings: Unpack[_wire.QueuePatch]) -> _wire.QueueSettings:
        """Creates the queue, or changes the given settings."""
        return self._loop.run(self._queue.configure(**settings))

    def work(self, handler: Callable[[Message], object], *, concurrency: int = 1, decode: bool = False, stop: Stop | None = None) -> None:
        """Calls `handler` in up to `concurrency` threads, until `stop` is set or the program is interrupted.

        A message is accepted when its handler returns. `Reject` makes it a dead letter; `Retry` or any other exception
        releases it for another attempt.
        """
        self._loop.run_consumer(self._queue.work(handler, concurrency=concurrency, decode=decode, stop=stop))


class Group:
    """A consumer group. Each call of `consume` or `process` is one member, whose handler runs in a thread of its own."""

    def __init__(self, loop: LoopThread, group: AsyncGroup) -> None:
        self._loop, self._group = loop, group

    def consume(self, handler: Callable[[Record], object], *, stop: Stop | None = None) -> None:
        """Calls `handler` for each record in order, at least once, until `stop` is set or the program is interrupted.

        If the handler raises, the records before that one are committed, the member leaves, and the exception propagates.
        """
        self._loop.run_consumer(self._group.consume(handler, stop=stop))

    def process(self, handler: Callable[[Record, Transaction], object], *, encode: bool = False, stop: Stop | None = None) -> None:
        """As `consume`, and stores what the handler sends to its transaction exactly once per input record."""
        self._loop.run_consumer(self._group.process(handler, encode=encode, stop=stop))


class Client:
    """A client of one cluster. Threads can share it.

    `timeout` bounds the wait for one response, and `retry_for` the time in which a request is retried on the `urls` in turn.
    """

    def __init__(
        self,
        urls: str | Sequence[str],
        *,
        token: str | None = None,
        user: str | None = None,
        password: str | None = None,
        timeout: Duration = 30,
        retry_for: Duration = 60,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self._client = AsyncClient(urls, token=token, user=user, password=password, timeout=timeout, retry_for=retry_for, tls=tls)
        self._loop = LoopThread()
        self.topics = Topics(self._loop, self._client.topics)
        self.schedules = Schedules(self._loop, self._client.schedules)

    def publish(
        self, topic: str, value: object, *, encode: bool = False, idempotency_key: str | None = None, **options: Unpack[RecordOptions]
    ) -> Position:
        """Stores one record. Your own `idempotency_key` also prevents a duplicate from another call or process."""
        return self._loop.run(self._client.publish(topic, value, encode=encode, idempotency_key=idempotency_key, **options))

    def producer(
        self, topic: str, *, linger: Duration = 0.005, batch_bytes: int = 2**20, buffer_bytes: int = 32 * 2**20, encode: bool = False
    ) -> Producer:
        """A batching producer. A batch waits up to `linger` to fill, and `buffer_bytes` bounds the unacknowledged records."""

        async def create() -> Sender:
            return self._client.producer(topic, linger=linger, batch_bytes=batch_bytes, buffer_bytes=buffer_bytes, encode=encode)._sender

        return Producer(self._loop, self._loop.run(create()))

    def read(self, topic: str, *, start: _reading.ReadStart = "earliest", follow: bool = False, decode: bool = False) -> Iterator[Record]:
        """Yields records up to at least the present end. With `follow`, waits for more, also through any outage.

        `start` is `earliest`, `latest`, a `datetime`, a `timedelta` before now, an offset, or a dict of offsets by partition.
        """
        pages = _reading.pages(self._client._transport, topic, start, follow, decode)

        async def next_page() -> list[Record] | None:
            return await anext(pages, None)

        while (page := self._loop.run(next_page())) is not None:
            yield from page

    def lookup(self, topic: str, key: str | bytes, *, partition: int | None = None, decode: bool = False) -> Record | None:
        """The latest record of a key in a compacted topic, unless there is none or it is a tombstone.

        Its headers come as HTTP headers: names are in lower case, and those that HTTP cannot carry are left out.
        """
        return self._loop.run(self._client.lookup(topic, key, partition=partition, decode=decode))

    def queue(self, name: str) -> Queue:
        """A queue. Unless it is configured otherwise, it consumes the topic of the same name."""
        return Queue(self._loop, self._client.queue(name))

    def subscription(self, name: str) -> Messages:
        """The single messages and dead letters of a push subscription."""
        return Messages(self._loop, self._client.subscription(name))

    def group(
        self,
        name: str,
        topics: str | Sequence[str],
        *,
        start: Start = "earliest",
        session_timeout: Duration = 45,
        limit: int = 100,
        decode: bool = False,
    ) -> Group:
        """A consumer group. `start` applies where it has no offset, and `limit` is the most records between two commits."""
        return Group(self._loop, self._client.group(name, topics, start=start, session_timeout=session_timeout, limit=limit, decode=decode))

    def close(self) -> None:
        """Closes the client's producers, which flushes them, and then its connections. Stop its consumers first."""
        if self._loop.closed:
            return
        self._loop.check()
        try:
            self._loop.run(self._client.close())
        finally:
            self._loop.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
