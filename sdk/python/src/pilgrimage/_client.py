"""The asyncio client."""

import builtins
import os
import ssl
import threading
from collections.abc import AsyncIterator, Sequence
from datetime import timedelta
from typing import Self, Unpack

from . import _reading, _wire
from ._access import Access
from ._api_keys import AsyncApiKeys
from ._blocking_http import BlockingHttp
from ._group import AsyncGroup
from ._jobs import AsyncJobs
from ._lifetime import CLOSE_TIMEOUT, Lifetime
from ._message_traces import Trace, trace
from ._producer import AsyncProducer, Producers
from ._queue import AsyncQueue
from ._records import Draft, Position, Record, RecordOptions
from ._schedules import AsyncSchedules
from ._sources import AsyncSources
from ._subscription import AsyncSubscription, AsyncSubscriptions
from ._time import Duration, Start, duration_text
from ._tokens import Key, create_token
from ._transport import Transport, cluster_of, path
from ._writes import publish

# Importing aiohttp takes longer than importing all the rest, and a blocking program needs none of it.
lazy from ._async_http import AsyncHttp

# A child that is forked in the middle of that import could never finish it.
_importing = threading.RLock()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_importing.acquire, after_in_parent=_importing.release, after_in_child=_importing.release)


def _topic_body(settings: _wire.TopicPatch) -> dict[str, object]:
    """Numbers stay as they are, because the settings count in milliseconds."""
    return {name: duration_text(value) if isinstance(value, timedelta) else value for name, value in settings.items()}


class AsyncTopics:
    """Topic administration."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport

    async def create(self, name: str, **settings: Unpack[_wire.TopicPatch]) -> _wire.Topic:
        """Creates a topic. Raises `ConflictError` if it exists with other settings."""
        topic: _wire.Topic = await self._transport.json("PUT", path("topics", name), _topic_body(settings))
        return topic

    async def describe(self, name: str) -> _wire.Topic:
        """The topic's settings."""
        topic: _wire.Topic = await self._transport.json("GET", path("topics", name))
        return topic

    async def alter(self, name: str, *, force: bool = False, **settings: Unpack[_wire.TopicPatch]) -> _wire.Topic:
        """Changes the given settings. With `force`, it adds partitions even under a backlog with `key_ordered` or `latest_per_key`."""
        topic: _wire.Topic = await self._transport.json("PATCH", path("topics", name), _topic_body(settings), query={"force": force})
        return topic

    async def delete(self, name: str) -> None:
        """Deletes a topic and its records."""
        await self._transport.delete(path("topics", name))

    async def list(self, prefix: str | None = None) -> builtins.list[_wire.Topic]:
        """All topics, or those whose names start with `prefix`."""
        return await self._transport.list("topics", prefix=prefix)


class AsyncRecordCalls:
    """The methods of a client that concern single records and keys."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport

    async def publish(
        self,
        topic: str,
        value: object,
        *,
        encode: bool = False,
        idempotency_key: str | None = None,
        expected_offset: int | None = None,
        **options: Unpack[RecordOptions],
    ) -> Position:
        """Stores one record. Your own `idempotency_key` also prevents a duplicate from another call or process.

        With `expected_offset`, it raises `ConflictError` unless the record's partition ends exactly there.
        """
        return await publish(self._transport, topic, Draft(value, options, encode), encode, idempotency_key, expected_offset)

    async def lookup(self, topic: str, key: str | bytes, *, partition: int | None = None, decode: bool = False) -> Record | None:
        """The latest record of a key in a compacted topic, unless there is none or it is a tombstone.

        Its headers come as HTTP headers: names are in lower case, and those that HTTP cannot carry are left out.
        """
        return await _reading.lookup(self._transport, topic, key, partition, decode)

    async def trace(
        self, topic: str, key: str | bytes, *, limit: int | None = None, partition: int | None = None, before: int | None = None, fold: bool = False
    ) -> Trace:
        """The newest records of a key, by default 20, with their state in every consumer. `before` is an offset of `partition`.

        With `fold`, the subscriptions that exclude a record are only counted, in its `excluded`.
        """
        return await trace(self._transport, topic, key=key, limit=limit, partition=partition, before=before, fold=fold)

    async def trace_record(self, topic: str, partition: int, offset: int, *, fold: bool = False) -> Trace:
        """As `trace`, for the record at a position, which need not have a key."""
        return await trace(self._transport, topic, partition=partition, offset=offset, fold=fold)

    async def create_token(self, topic: str, *, key: Key = ..., expires_in: Duration = 900) -> _wire.IssuedToken:
        """Issues a token with which a web page reads the records with `key`, or without it the whole topic. It lasts up to a day."""
        return await create_token(self._transport, topic, key, expires_in)


class AsyncClient(AsyncRecordCalls):
    """A client of one cluster. Event loops can share it, at once or in turn.

    `timeout` bounds the wait for one response, and `retry_for` the time in which a request is retried on the `urls` in turn.
    `compress` says whether large writes and responses are compressed. By default they are, unless all `urls` are loopback.
    `close_timeout` bounds the wait of `close` for running handlers, and then that for writes, unless it is `None`.
    `share` says whether concurrent calls share requests. By default they do.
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
        compress: bool | None = None,
        close_timeout: Duration | None = CLOSE_TIMEOUT,
        share: bool | None = None,
    ) -> None:
        cluster = cluster_of(urls, timeout, retry_for, compress, share)
        with _importing:
            self._http = AsyncHttp(BlockingHttp(Access(cluster.urls, token, user, password, tls)))
        super().__init__(Transport(cluster, self._http, Lifetime(close_timeout)))
        self._producers = Producers(self._transport.blocking())
        self.topics = AsyncTopics(self._transport)
        self.schedules = AsyncSchedules(self._transport)
        self.subscriptions = AsyncSubscriptions(self._transport)
        self.sources = AsyncSources(self._transport)
        self.api_keys = AsyncApiKeys(self._transport)

    def producer(
        self, topic: str, *, linger: Duration = 0.005, batch_bytes: int = 2**20, buffer_bytes: int = 32 * 2**20, encode: bool = False
    ) -> AsyncProducer:
        """A batching producer. A batch waits up to `linger` to fill, and `buffer_bytes` bounds the unacknowledged records."""
        return AsyncProducer(self._producers.outlet(topic, linger, batch_bytes, buffer_bytes, encode))

    async def read(
        self,
        topic: str,
        *,
        start: _reading.ReadStart = "earliest",
        follow: bool = False,
        decode: bool = False,
        partition: int | None = None,
        key: str | bytes | None = None,
        redriven: bool = False,
    ) -> AsyncIterator[Record]:
        """Yields records up to at least the present end. With `follow`, waits for more, also through any outage.

        `start` is `earliest`, `latest`, a `datetime`, a `timedelta` before now, an offset, or a dict of offsets by partition.
        With `partition`, only that one is read. With `key`, only the records of that key are.
        With `redriven`, it also yields the copies that a redrive has appended.
        """
        reader = _reading.Reader(self._transport, topic, start, follow, decode, partition, key, redriven)
        while not reader.ended:
            for record in await reader.page():
                yield record

    def queue(self, name: str) -> AsyncQueue:
        """A queue. Unless it is configured otherwise, it consumes the topic of the same name."""
        return AsyncQueue(self._transport, name)

    def jobs(self, queue: str) -> AsyncJobs:
        """The messages of a queue as jobs, which have an id, progress and a result."""
        return AsyncJobs(self._transport, queue)

    def subscription(self, name: str) -> AsyncSubscription:
        """A push subscription, with its single messages and dead letters."""
        return AsyncSubscription(self._transport, path("subscriptions", name))

    def group(
        self,
        name: str,
        topics: str | Sequence[str],
        *,
        start: Start = "earliest",
        session_timeout: Duration = 45,
        limit: int | None = None,
        decode: bool = False,
        instance: str | None = None,
    ) -> AsyncGroup:
        """A consumer group. `start` applies where it has no offset, and `limit` is the most records between two commits.

        By default it is 100, and up to 1,000 for `consume` while its handler finishes them within a second.
        A member that restarts under the same `instance` name gets its partitions back.
        """
        return AsyncGroup(self._transport, name, topics, start, session_timeout, limit, decode, instance)

    async def close(self) -> None:
        """Stops the client's consumers, waits for them and for the writes under way, flushes the producers, and closes the connections."""
        try:
            self._producers.end_linger()
            await self._transport.lifetime.end(self._http.sleep)
            await self._producers.aclose()
        finally:
            await self._http.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
