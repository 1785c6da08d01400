"""The asyncio client."""

import asyncio
import ssl
import uuid
from collections.abc import AsyncIterator, Sequence
from typing import Self, Unpack

from . import _reading, _wire
from ._errors import NotFoundError
from ._group import AsyncGroup
from ._messages import AsyncMessages
from ._producer import AsyncProducer, Sender, append
from ._queue import AsyncQueue
from ._records import Position, Record, RecordOptions, decode_position, encode_record
from ._schedules import AsyncSchedules
from ._time import Duration, Start
from ._trace import current_trace
from ._transport import Transport, path


class AsyncTopics:
    """Topic administration."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport

    async def create(self, name: str, **settings: Unpack[_wire.TopicPatch]) -> _wire.Topic:
        """Creates a topic. Raises `ConflictError` if it exists with other settings."""
        topic: _wire.Topic = await self._transport.json("PUT", path("topics", name), settings)
        return topic

    async def describe(self, name: str) -> _wire.Topic:
        """The topic's settings."""
        topic: _wire.Topic = await self._transport.json("GET", path("topics", name))
        return topic

    async def alter(self, name: str, **settings: Unpack[_wire.TopicPatch]) -> _wire.Topic:
        """Changes the given settings."""
        topic: _wire.Topic = await self._transport.json("PATCH", path("topics", name), settings)
        return topic

    async def delete(self, name: str) -> None:
        """Deletes a topic and its records."""
        try:
            await self._transport.json("DELETE", path("topics", name))
        except NotFoundError as error:
            # With an unknown outcome, an earlier attempt has deleted it.
            if error.outcome == "refused":
                raise

    async def list(self, prefix: str | None = None) -> list[_wire.Topic]:
        """All topics, or those whose names start with `prefix`."""
        topics, token = [], None
        while True:
            page: _wire.TopicList = await self._transport.json("GET", "/v1/topics", query={"prefix": prefix, "page_token": token})
            topics += page["topics"]
            if not (token := page.get("next_page_token")):
                return topics


class AsyncClient:
    """A client of one cluster, for one event loop.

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
        self._transport = Transport(urls, token, user, password, timeout, retry_for, tls)
        self._senders: set[Sender] = set()
        self.topics = AsyncTopics(self._transport)
        self.schedules = AsyncSchedules(self._transport)

    async def publish(
        self, topic: str, value: object, *, encode: bool = False, idempotency_key: str | None = None, **options: Unpack[RecordOptions]
    ) -> Position:
        """Stores one record. Your own `idempotency_key` also prevents a duplicate from another call or process."""
        key = uuid.uuid4().hex if idempotency_key is None else idempotency_key
        if not (key and key.isascii() and key.isprintable() and key == key.strip()):
            raise ValueError("an idempotency key must be printable ASCII, without white space around it")
        # In the request's headers, the trace context may differ when the call is repeated under the same key.
        records = [encode_record(value, options, encode, traced=False)]
        [position] = await append(self._transport, path("topics", topic, "/records"), records, encode, key, current_trace())
        return decode_position(position)

    def producer(
        self, topic: str, *, linger: Duration = 0.005, batch_bytes: int = 2**20, buffer_bytes: int = 32 * 2**20, encode: bool = False
    ) -> AsyncProducer:
        """A batching producer. A batch waits up to `linger` to fill, and `buffer_bytes` bounds the unacknowledged records."""
        return AsyncProducer(Sender(self._transport, self._senders, topic, linger, batch_bytes, buffer_bytes, encode))

    async def read(
        self, topic: str, *, start: _reading.ReadStart = "earliest", follow: bool = False, decode: bool = False
    ) -> AsyncIterator[Record]:
        """Yields records up to at least the present end. With `follow`, waits for more, also through any outage.

        `start` is `earliest`, `latest`, a `datetime`, a `timedelta` before now, an offset, or a dict of offsets by partition.
        """
        async for page in _reading.pages(self._transport, topic, start, follow, decode):
            for record in page:
                yield record

    async def lookup(self, topic: str, key: str | bytes, *, partition: int | None = None, decode: bool = False) -> Record | None:
        """The latest record of a key in a compacted topic, unless there is none or it is a tombstone.

        Its headers come as HTTP headers: names are in lower case, and those that HTTP cannot carry are left out.
        """
        return await _reading.lookup(self._transport, topic, key, partition, decode)

    def queue(self, name: str) -> AsyncQueue:
        """A queue. Unless it is configured otherwise, it consumes the topic of the same name."""
        return AsyncQueue(self._transport, name)

    def subscription(self, name: str) -> AsyncMessages:
        """The single messages and dead letters of a push subscription."""
        return AsyncMessages(self._transport, path("subscriptions", name))

    def group(
        self,
        name: str,
        topics: str | Sequence[str],
        *,
        start: Start = "earliest",
        session_timeout: Duration = 45,
        limit: int = 100,
        decode: bool = False,
    ) -> AsyncGroup:
        """A consumer group. `start` applies where it has no offset, and `limit` is the most records between two commits."""
        return AsyncGroup(self._transport, name, topics, start, session_timeout, limit, decode)

    async def close(self) -> None:
        """Closes the client's producers, which flushes them, and then its connections."""
        try:
            results = await asyncio.gather(*(sender.close() for sender in self._senders), return_exceptions=True)
        finally:
            await self._transport.close()
        for result in results:
            if result is not None:
                raise result

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
