"""The synchronous client. It runs the code that it shares with the asyncio client in the calling thread, over blocking I/O."""

import ssl
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Self, Unpack

from . import _reading, _wire
from ._api_keys import AsyncApiKeys
from ._client import AsyncTopics
from ._group import AsyncGroup, Member, Transaction
from ._handlers import Stop, ThreadRunner
from ._http import BlockingHttp, client_options
from ._keys import WaitingKeys
from ._message_traces import Trace, trace
from ._messages import AsyncMessages
from ._producer import Producer, Producers, publish
from ._queue import AsyncQueue, Worker
from ._records import Delayed, Message, Position, Record, RecordOptions
from ._schedules import AsyncSchedules
from ._sources import AsyncSources
from ._subscription import AsyncSubscription, AsyncSubscriptions
from ._threads import finish
from ._time import Duration, Start
from ._tokens import Key, create_token
from ._transport import Transport, cluster_of, path


class Topics:
    """Topic administration."""

    def __init__(self, topics: AsyncTopics) -> None:
        self._topics = topics

    def create(self, name: str, **settings: Unpack[_wire.TopicPatch]) -> _wire.Topic:
        """Creates a topic. Raises `ConflictError` if it exists with other settings."""
        return finish(self._topics.create(name, **settings))

    def describe(self, name: str) -> _wire.Topic:
        """The topic's settings."""
        return finish(self._topics.describe(name))

    def alter(self, name: str, **settings: Unpack[_wire.TopicPatch]) -> _wire.Topic:
        """Changes the given settings."""
        return finish(self._topics.alter(name, **settings))

    def delete(self, name: str) -> None:
        """Deletes a topic and its records."""
        finish(self._topics.delete(name))

    def list(self, prefix: str | None = None) -> list[_wire.Topic]:
        """All topics, or those whose names start with `prefix`."""
        return finish(self._topics.list(prefix))


class Schedules:
    """Schedule administration."""

    def __init__(self, schedules: AsyncSchedules) -> None:
        self._schedules = schedules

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
        return finish(
            self._schedules.set(name, topic, value, cron=cron, timezone=timezone, every=every, missed=missed, encode=encode, **options)
        )

    def describe(self, name: str) -> _wire.Schedule:
        """The schedule's settings, its next and last times, and why it cannot write."""
        return finish(self._schedules.describe(name))

    def pause(self, name: str) -> _wire.Schedule:
        """Stops the schedule until it is resumed."""
        return finish(self._schedules.pause(name))

    def resume(self, name: str) -> _wire.Schedule:
        """Resumes the schedule with its next due time."""
        return finish(self._schedules.resume(name))

    def run(self, name: str) -> Position:
        """Writes the schedule's record now, once."""
        return finish(self._schedules.run(name))

    def delete(self, name: str) -> None:
        """Deletes a schedule. Its records are kept."""
        finish(self._schedules.delete(name))

    def list(self) -> list[_wire.Schedule]:
        """All schedules, by name."""
        return finish(self._schedules.list())


class Sources:
    """Source administration."""

    def __init__(self, sources: AsyncSources) -> None:
        self._sources = sources

    def set(self, name: str, **settings: Unpack[_wire.SourceSettings]) -> _wire.Source:
        """Creates a source, or changes the given settings. The provider sends its webhooks to the result's `path`."""
        return finish(self._sources.set(name, **settings))

    def describe(self, name: str) -> _wire.Source:
        """The source's settings, its request counts, and the reasons for its recent refusals."""
        return finish(self._sources.describe(name))

    def delete(self, name: str) -> None:
        """Deletes a source. Its records are kept."""
        finish(self._sources.delete(name))

    def list(self) -> list[_wire.Source]:
        """All sources, by name."""
        return finish(self._sources.list())


class ApiKeys:
    """API key administration, which is for admins."""

    def __init__(self, keys: AsyncApiKeys) -> None:
        self._keys = keys

    def create(self, name: str, *, user: str, expires_in: Duration | None = None) -> _wire.ApiKey:
        """Creates a key with the rights of `user`. Store the result's `key`, which cannot be read again."""
        return finish(self._keys.create(name, user=user, expires_in=expires_in))

    def rotate(self, id: str, *, overlap: Duration | None = None, expires_in: Duration | None = None) -> _wire.ApiKey:
        """Returns a new `key` for the same id, and stops nothing that it owns. The old one works for `overlap`, by default 24 hours."""
        return finish(self._keys.rotate(id, overlap=overlap, expires_in=expires_in))

    def delete(self, id: str) -> None:
        """Revokes a key, which stops its subscriptions, schedules and sources."""
        finish(self._keys.delete(id))

    def list(self) -> list[_wire.ApiKey]:
        """All keys, with what they own and without their secrets."""
        return finish(self._keys.list())


class Messages:
    """The pause, keys, single messages and dead letters of a queue or a push subscription."""

    def __init__(self, messages: AsyncMessages) -> None:
        self._messages = messages

    def pause(self) -> None:
        """Stops deliveries until `resume`. Writes and acknowledgements continue, and a queue looks empty to its workers."""
        finish(self._messages.pause())

    def resume(self) -> None:
        """Ends a pause."""
        finish(self._messages.resume())

    def keys(self) -> WaitingKeys:
        """The 100 keys with the most waiting messages in a fair queue or subscription, and the limits that hold them back."""
        return finish(self._messages.keys())

    def cancel(self, topic: str, partition: int, offset: int) -> None:
        """Cancels a waiting or delayed message. Raises `ConflictError` if it is in flight, and `NotFoundError` if it is finished."""
        finish(self._messages.cancel(topic, partition, offset))

    def delayed(self, *, limit: int = 100, key: str | bytes | None = None) -> list[Delayed]:
        """The first `limit` delayed messages, by topic, partition and offset. With `key`, only those of that key."""
        return finish(self._messages.delayed(limit=limit, key=key))

    def dead_letters(self, *, limit: int = 100, decode: bool = False, key: str | bytes | None = None) -> list[Record]:
        """The newest dead letters, or the pending ones of `key`. Their `dead-letter-*` headers say where from and why. Only a queue can `decode`."""
        return finish(self._messages.dead_letters(limit=limit, decode=decode, key=key))

    def redrive(self, letters: Iterable[Record] | None = None, *, limit: int = 1000) -> int:
        """Sends the chosen dead letters back to their topics, or else up to `limit` of all, and returns how many. Logs a warning if letters remain."""
        return finish(self._messages.redrive(letters, limit=limit))

    def discard(self, letters: Iterable[Record]) -> int:
        """Discards the chosen dead letters, and returns how many were neither discarded nor redriven before."""
        return finish(self._messages.discard(letters))


class Subscription(Messages):
    """A push subscription, which sends the records of its topics to an HTTP endpoint."""

    def __init__(self, subscription: AsyncSubscription) -> None:
        super().__init__(subscription)
        self._subscription = subscription

    def configure(self, **settings: Unpack[_wire.SubscriptionPatch]) -> _wire.Subscription:
        """Creates the subscription, or changes the given settings. Only the response that creates it has its `secret`."""
        return finish(self._subscription.configure(**settings))

    def describe(self) -> _wire.Subscription:
        """The settings, the state and the record counts."""
        return finish(self._subscription.describe())

    def attempts(self, *, limit: int = 100, message: str | None = None, failed: bool | None = None, since: Start | None = None) -> list[_wire.DeliveryAttempt]:
        """The newest `limit` kept attempts, newest first. `message` is `TOPIC/PARTITION:OFFSET`, and `failed` chooses by outcome."""
        return finish(self._subscription.attempts(limit=limit, message=message, failed=failed, since=since))

    def resend(self, topic: str, partition: int, offset: int) -> _wire.DeliveryAttempt:
        """Sends one finished record again, and returns the attempt. Raises `ConflictError` if it is pending, cancelled or excluded."""
        return finish(self._subscription.resend(topic, partition, offset))

    def replay(self, since: Start) -> None:
        """Sends all records again since a time, a `timedelta` ago, or `earliest`."""
        finish(self._subscription.replay(since))

    def retry(self) -> None:
        """Ends all backoffs and the endpoint's `Retry-After`, so that the waiting records are sent now."""
        finish(self._subscription.retry())

    def test(self) -> _wire.DeliveryAttempt:
        """Sends a test event, and returns the attempt, which has an `error` unless the endpoint accepted it."""
        return finish(self._subscription.test())

    def rotate_secret(self, *, overlap: Duration | None = None, secret: str | None = None) -> str:
        """Returns the new signing secret, which is `secret` or a random one. The old one signs too for `overlap`, by default 24 hours."""
        return finish(self._subscription.rotate_secret(overlap=overlap, secret=secret))

    def delete(self) -> None:
        """Deletes the subscription. Its pending records are not sent."""
        finish(self._subscription.delete())


class Subscriptions:
    """The push subscriptions of a cluster."""

    def __init__(self, subscriptions: AsyncSubscriptions) -> None:
        self._subscriptions = subscriptions

    def list(self, *, state: _wire.SubscriptionState | None = None) -> list[_wire.Subscription]:
        """The subscriptions that the caller may describe, by name. With `state`, only those in that state."""
        return finish(self._subscriptions.list(state=state))


class Queue(Messages):
    """A queue, which hands out the records of its topics one message at a time."""

    def __init__(self, queue: AsyncQueue) -> None:
        super().__init__(queue)
        self._queue = queue

    def configure(self, **settings: Unpack[_wire.QueuePatch]) -> _wire.QueueSettings:
        """Creates the queue, or changes the given settings."""
        return finish(self._queue.configure(**settings))

    def describe(self) -> _wire.Queue:
        """The settings and the message counts."""
        return finish(self._queue.describe())

    def work(
        self, handler: Callable[[Message], object], *, concurrency: int = 1, decode: bool = False, stop: Stop | None = None, lock: Duration | None = None
    ) -> None:
        """Calls `handler` in up to `concurrency` threads, until `stop` is set or the program is interrupted.

        A message is accepted when its handler returns. `Reject` makes it a dead letter; `Retry` or any other exception
        releases it for another attempt. `lock` replaces the queue's setting: how long a message stays locked if this worker dies.
        """
        runner = ThreadRunner(self._queue._transport, handler, stop)
        runner.run(Worker(self._queue, runner, concurrency, decode, lock).run)


class Group:
    """A consumer group. Each call of `consume` or `process` is one member, whose handler runs in a thread of its own."""

    def __init__(self, group: AsyncGroup) -> None:
        self._group = group

    def consume(self, handler: Callable[[Record], object], *, stop: Stop | None = None) -> None:
        """Calls `handler` for each record in order, at least once, until `stop` is set or the program is interrupted.

        If the handler raises, the records before that one are committed, the member leaves, and the exception propagates.
        """
        runner = ThreadRunner(self._group._transport, handler, stop)
        runner.run(Member(self._group, runner, transactional=False, encode=False).run)

    def process(self, handler: Callable[[Record, Transaction], object], *, encode: bool = False, stop: Stop | None = None) -> None:
        """As `consume`, and stores what the handler sends to its transaction exactly once per input record."""
        runner = ThreadRunner(self._group._transport, handler, stop)
        runner.run(Member(self._group, runner, transactional=True, encode=encode).run)


class Client:
    """A client of one cluster. Threads can share it, and it works on both sides of a fork.

    `timeout` bounds the wait for one response, and `retry_for` the time in which a request is retried on the `urls` in turn.
    `compress` says whether large writes and responses are compressed. By default they are, unless all `urls` are loopback.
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
    ) -> None:
        cluster = cluster_of(urls, timeout, retry_for, compress)
        self._http = BlockingHttp(client_options(cluster.urls, token, user, password, tls))
        self._transport = Transport(cluster, self._http)
        self._producers = Producers(self._transport)
        self.topics = Topics(AsyncTopics(self._transport))
        self.schedules = Schedules(AsyncSchedules(self._transport))
        self.subscriptions = Subscriptions(AsyncSubscriptions(self._transport))
        self.sources = Sources(AsyncSources(self._transport))
        self.api_keys = ApiKeys(AsyncApiKeys(self._transport))

    def publish(
        self, topic: str, value: object, *, encode: bool = False, idempotency_key: str | None = None, **options: Unpack[RecordOptions]
    ) -> Position:
        """Stores one record. Your own `idempotency_key` also prevents a duplicate from another call or process."""
        return finish(publish(self._transport, topic, value, encode, idempotency_key, options))

    def producer(
        self, topic: str, *, linger: Duration = 0.005, batch_bytes: int = 2**20, buffer_bytes: int = 32 * 2**20, encode: bool = False
    ) -> Producer:
        """A batching producer. A batch waits up to `linger` to fill, and `buffer_bytes` bounds the unacknowledged records."""
        return Producer(self._producers.outlet(topic, linger, batch_bytes, buffer_bytes, encode))

    def read(
        self, topic: str, *, start: _reading.ReadStart = "earliest", follow: bool = False, decode: bool = False, partition: int | None = None
    ) -> Iterator[Record]:
        """Yields records up to at least the present end. With `follow`, waits for more, also through any outage.

        `start` is `earliest`, `latest`, a `datetime`, a `timedelta` before now, an offset, or a dict of offsets by partition.
        With `partition`, only that one is read.
        """
        reader = _reading.Reader(self._transport, topic, start, follow, decode, partition)
        while not reader.ended:
            yield from finish(reader.page())

    def lookup(self, topic: str, key: str | bytes, *, partition: int | None = None, decode: bool = False) -> Record | None:
        """The latest record of a key in a compacted topic, unless there is none or it is a tombstone.

        Its headers come as HTTP headers: names are in lower case, and those that HTTP cannot carry are left out.
        """
        return finish(_reading.lookup(self._transport, topic, key, partition, decode))

    def trace(
        self, topic: str, key: str | bytes, *, limit: int | None = None, partition: int | None = None, before: int | None = None, fold: bool = False
    ) -> Trace:
        """The newest records of a key, by default 20, with their state in every consumer. `before` is an offset of `partition`.

        With `fold`, the subscriptions that exclude a record are only counted, in its `excluded`.
        """
        return finish(trace(self._transport, topic, key=key, limit=limit, partition=partition, before=before, fold=fold))

    def trace_record(self, topic: str, partition: int, offset: int, *, fold: bool = False) -> Trace:
        """As `trace`, for the record at a position, which need not have a key."""
        return finish(trace(self._transport, topic, partition=partition, offset=offset, fold=fold))

    def create_token(self, topic: str, *, key: Key = ..., expires_in: Duration = 900) -> _wire.IssuedToken:
        """Issues a token with which a web page reads the records with `key`, or without it the whole topic. It lasts up to a day."""
        return finish(create_token(self._transport, topic, key, expires_in))

    def queue(self, name: str) -> Queue:
        """A queue. Unless it is configured otherwise, it consumes the topic of the same name."""
        return Queue(AsyncQueue(self._transport, name))

    def subscription(self, name: str) -> Subscription:
        """A push subscription, with its single messages and dead letters."""
        return Subscription(AsyncSubscription(self._transport, path("subscriptions", name)))

    def group(
        self,
        name: str,
        topics: str | Sequence[str],
        *,
        start: Start = "earliest",
        session_timeout: Duration = 45,
        limit: int = 100,
        decode: bool = False,
        instance: str | None = None,
    ) -> Group:
        """A consumer group. `start` applies where it has no offset, and `limit` is the most records between two commits.

        A member that restarts under the same `instance` name gets its partitions back.
        """
        return Group(AsyncGroup(self._transport, name, topics, start, session_timeout, limit, decode, instance))

    def close(self) -> None:
        """Closes the client's producers, which flushes them, and then its connections. Its consumers finish their work and fail."""
        self._transport.closed = True
        try:
            self._producers.close()
        finally:
            self._http.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
