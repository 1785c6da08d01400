"""The synchronous client. It runs the code that it shares with the asyncio client in the calling thread, over blocking I/O."""

import ssl
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import datetime
from functools import partial
from typing import Any, Literal, Self, overload

from . import _reading
from ._access import Access
from ._api_keys import AsyncApiKeys
from ._blocking import (
    ApiKeys,
    JobCalls,
    QueueCalls,
    RecordCalls,
    Schedules,
    Sources,
    Subscription,
    Subscriptions,
    Topics,
)
from ._blocking_http import BlockingHttp
from ._client import AsyncRecordCalls, AsyncTopics
from ._group import AsyncGroup, Member, Transaction
from ._handlers import Stop, ThreadRunner
from ._job_children import ChildOutcome, ChildPages, read_page
from ._job_events import EventReader, JobEvent, JobStateEvent
from ._job_handler import Around
from ._job_info import job_route
from ._job_policy import Policy
from ._job_spawns import Call, CallOptions
from ._job_worker import GRACE
from ._jobs import AsyncJobs
from ._lifetime import CLOSE_TIMEOUT, Lifetime
from ._producer import Producer, Producers
from ._queue import AsyncQueue
from ._records import Message, Record
from ._running_job import RunningJob
from ._schedules import AsyncSchedules
from ._sources import AsyncSources
from ._subscription import AsyncSubscription, AsyncSubscriptions
from ._threads import finish
from ._time import Duration, Start
from ._transport import Transport, cluster_of, path
from ._work import Assignment, work
from ._worker import Worker


class Queue(QueueCalls):
    """A queue, which hands out the records of its topics one message at a time."""

    def work(
        self, handler: Callable[[Message], object], *, concurrency: int = 1, decode: bool = False, stop: Stop | None = None, lock: Duration | None = None
    ) -> None:
        """Calls `handler` in up to `concurrency` threads, until `stop` is set, the client is closed or the program is interrupted.

        A message is accepted when its handler returns. `Reject` makes it a dead letter; `Retry` or any other exception
        releases it for another attempt. `lock` replaces the queue's setting: how long a message stays locked if this worker dies.
        """
        runner = ThreadRunner(self._twin._transport, handler, stop)
        runner.run(Worker(self._twin._route, runner, concurrency, decode, lock).run)


class Jobs(JobCalls):
    """The jobs of a queue."""

    @overload
    def events(self, id: str, *, states: Literal[False] = False) -> Iterator[JobEvent]: ...
    @overload
    def events(self, id: str, *, states: bool) -> Iterator[JobEvent | JobStateEvent]: ...
    def events(self, id: str, *, states: bool = False) -> Iterator[JobEvent | JobStateEvent]:
        """Yields the events of a job, stored ones first, until it ends. Each comes once, through any outage. `states` adds `retrying` and `resumed`."""
        reader = EventReader(self._twin._transport, job_route(self._twin._route, id), states)
        try:
            while not reader.ended:
                yield from finish(reader.read())
        finally:
            finish(reader.close())

    def call(self, value: object, *, headers: Mapping[str, str] | None = None, delay: Duration | datetime | None = None, expires: Duration | None = None) -> Call[Any]:
        """A child or the `then` for `job.spawn`, with options. It stores nothing."""
        return Call(value, CallOptions(headers, delay, expires))

    def children(self, id: str) -> Iterator[ChildOutcome]:
        """Yields the children of a job as they are now, in the order of its spawn. Raises `NotFoundError` if it has not spawned."""
        return iter(ChildPages(partial(read_page, self._twin._transport, self._twin._route), id))

    def work(
        self,
        handler: Callable[[RunningJob], object],
        *,
        concurrency: int = 1,
        processes: int | None = None,
        max_jobs_per_process: int | None = None,
        timeout: Duration | None = None,
        grace: Duration | None = GRACE,
        decode: bool = False,
        stop: Stop | None = None,
        lock: Duration | None = None,
        around: Around | None = None,
    ) -> None:
        """As `Queue.work`, and stores what `handler` returns as its job's result.

        A handler is stopped when its job is cancelled, after `timeout`, or `grace` after a shutdown has begun. The last uses up no delivery.
        With `processes`, so many child processes run one job each, and each is replaced after `max_jobs_per_process`.
        `around(job)` returns a context manager, inside which the handler runs and its error is logged.
        """
        assignment = Assignment(self._twin._queue, handler, Policy(timeout), decode=decode)
        work(
            self._twin._transport, [assignment], concurrency=concurrency, processes=processes, max_jobs_per_process=max_jobs_per_process, grace=grace, lock=lock, around=around, stop=stop
        )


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


class Client(RecordCalls):
    """A client of one cluster. Threads can share it, and it works on both sides of a fork.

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
        self._http = BlockingHttp(Access(cluster.urls, token, user, password, tls))
        self._transport = Transport(cluster, self._http, Lifetime(close_timeout))
        super().__init__(AsyncRecordCalls(self._transport))
        self._producers = Producers(self._transport)
        self.topics = Topics(AsyncTopics(self._transport))
        self.schedules = Schedules(AsyncSchedules(self._transport))
        self.subscriptions = Subscriptions(AsyncSubscriptions(self._transport))
        self.sources = Sources(AsyncSources(self._transport))
        self.api_keys = ApiKeys(AsyncApiKeys(self._transport))

    def producer(
        self, topic: str, *, linger: Duration = 0.005, batch_bytes: int = 2**20, buffer_bytes: int = 32 * 2**20, encode: bool = False
    ) -> Producer:
        """A batching producer. A batch waits up to `linger` to fill, and `buffer_bytes` bounds the unacknowledged records."""
        return Producer(self._producers.outlet(topic, linger, batch_bytes, buffer_bytes, encode))

    def read(
        self,
        topic: str,
        *,
        start: _reading.ReadStart = "earliest",
        follow: bool = False,
        decode: bool = False,
        partition: int | None = None,
        key: str | bytes | None = None,
        redriven: bool = False,
    ) -> Iterator[Record]:
        """Yields records up to at least the present end. With `follow`, waits for more, also through any outage.

        `start` is `earliest`, `latest`, a `datetime`, a `timedelta` before now, an offset, or a dict of offsets by partition.
        With `partition`, only that one is read. With `key`, only the records of that key are.
        With `redriven`, it also yields the copies that a redrive has appended.
        """
        reader = _reading.Reader(self._transport, topic, start, follow, decode, partition, key, redriven)
        while not reader.ended:
            yield from finish(reader.page())

    def queue(self, name: str) -> Queue:
        """A queue. Unless it is configured otherwise, it consumes the topic of the same name."""
        return Queue(AsyncQueue(self._transport, name))

    def jobs(self, queue: str) -> Jobs:
        """The messages of a queue as jobs, which have an id, progress and a result."""
        return Jobs(AsyncJobs(self._transport, queue))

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
        limit: int | None = None,
        decode: bool = False,
        instance: str | None = None,
    ) -> Group:
        """A consumer group. `start` applies where it has no offset, and `limit` is the most records between two commits.

        By default it is 100, and up to 1,000 for `consume` while its handler finishes them within a second.
        A member that restarts under the same `instance` name gets its partitions back.
        """
        return Group(AsyncGroup(self._transport, name, topics, start, session_timeout, limit, decode, instance))

    def close(self) -> None:
        """Stops the client's consumers, waits for them and for the writes under way, flushes the producers, and closes the connections."""
        try:
            self._producers.end_linger()
            finish(self._transport.lifetime.end(self._http.sleep))
            self._producers.close()
        finally:
            self._http.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
