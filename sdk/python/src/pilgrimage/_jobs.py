"""Jobs: the messages of a queue, with an id, progress and a result."""

import builtins
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from datetime import datetime
from functools import partial
from typing import Any, Literal, Unpack, overload
from urllib.parse import urlencode

from . import _wire
from ._access import base_url as checked_url
from ._errors import ConflictError, note_stored
from ._handlers import Stop
from ._job_children import ChildOutcome, ChildPages, read_page
from ._job_events import EventReader, JobEvent, JobStateEvent
from ._job_handler import Around
from ._job_info import Job, JobFilter, JobPage, checked_id, decode_job, job_route
from ._job_options import JobHeaders, Priority, Unique, destination
from ._job_policy import Policy
from ._job_spawns import Call, CallOptions
from ._job_submits import submit, submit_many
from ._job_waits import Wait
from ._job_worker import GRACE
from ._records import Draft, RecordOptions, header_pairs
from ._running_job import RunningJob
from ._time import Duration, positive_seconds, seconds
from ._tokens import Key, create_token
from ._transport import Transport, path
from ._work import Assignment, work_async

_PAGE_MAX = 1000


def _draft(value: object, options: RecordOptions, own: JobHeaders, encode: bool) -> Draft:
    return Draft(value, {**options, "headers": [*header_pairs(options.get("headers")), *own.of(value)]} if own else options, encode)


class AsyncJobCalls:
    """The methods for a queue's jobs that run no handler."""

    def __init__(self, transport: Transport, queue: str) -> None:
        self._transport, self._queue, self._route = transport, queue, path("queues", queue)

    async def submit(
        self,
        value: object,
        *,
        topic: str | None = None,
        priority: Priority | None = None,
        unique: Unique | None = None,
        max_delay: Duration | None = None,
        expires: Duration | None = None,
        encode: bool = False,
        idempotency_key: str | None = None,
        deadline: Duration | None = None,
        **options: Unpack[RecordOptions],
    ) -> str:
        """Stores a job, and returns its id. It creates a missing queue. `topic` is one of the queue's topics, by default that of the queue's name.

        A `unique` name has at most one waiting job, whose `delay` each submit begins again, but not beyond `max_delay` after the first.
        A job `expires` if it has not begun so long after it was due. `deadline` is the time for all attempts together, in place of the client's `retry_for`.
        """
        own, limit = JobHeaders(unique, max_delay, expires), None if deadline is None else positive_seconds("deadline", deadline)
        return await submit(self._transport, self._route, destination(self._queue, topic, priority, own), _draft(value, options, own, encode), encode, idempotency_key, limit)

    async def submit_many(
        self,
        values: Iterable[object],
        *,
        topic: str | None = None,
        priority: Priority | None = None,
        unique: Unique | None = None,
        max_delay: Duration | None = None,
        expires: Duration | None = None,
        encode: bool = False,
        idempotency_key: str | None = None,
        deadline: Duration | None = None,
        **options: Unpack[RecordOptions],
    ) -> builtins.list[str]:
        """Stores a job for each value in full requests, and returns the ids in order. `deadline` is for each request, and `unique` a function of the value.

        If it fails, the error has the `ids` of the earlier requests, whose jobs are stored.
        """
        if isinstance(values, str | bytes | Mapping):
            raise TypeError(f"submit_many takes the values of several jobs, such as a list, not one {type(values).__name__}")
        own, limit = JobHeaders(unique, max_delay, expires), None if deadline is None else positive_seconds("deadline", deadline)
        own.check_many()
        to, options["headers"] = destination(self._queue, topic, priority, own), header_pairs(options.get("headers"))
        ids: list[str] = []
        try:
            await submit_many(self._transport, self._route, to, (_draft(value, options, own, encode) for value in values), encode, idempotency_key, limit, ids)
        except BaseException as error:
            note_stored(error, "ids", ids)
            raise
        return ids

    async def get(self, id: str, *, wait: Duration = 0, input: bool = False) -> Job:
        """Waits up to `wait` for a job to end, also through an outage, and returns it as it is then. `input` adds the submitted value."""
        id = checked_id(id)
        if limit := seconds(wait):
            scope = await self._transport.enter()
            try:
                if (job := await Wait(self._transport, scope, self._route, id, limit).run()) and not input:
                    return job
            finally:
                scope.leave()
        return decode_job(await self._transport.json("GET", job_route(self._route, id), query={"input": input}))

    async def cancel(self, id: str) -> Job:
        """Cancels a job, and returns it. One that has ended keeps its state and its result."""
        return decode_job(await self._transport.json("POST", f"{job_route(self._route, id)}/cancel"))

    async def retry(self, id: str) -> Job:
        """Submits a dead or cancelled job again, and returns the new job, also if the call is repeated. Raises `ConflictError` in other states."""
        return decode_job(await self._transport.json("POST", f"{job_route(self._route, id)}/retry"))

    async def run_now(self, id: str) -> Job:
        """Ends the delay or the backoff of a job, and returns it. In any other state, it stays as it is."""
        return decode_job(await self._transport.json("POST", f"{job_route(self._route, id)}/run"))

    async def events_url(self, id: str, *, expires_in: Duration = 900, base_url: str | None = None) -> str:
        """A URL at which a page follows this job alone with `EventSource`. `base_url` is the cluster's address as browsers know it."""
        origin, query = None if base_url is None else checked_url(base_url), ""
        try:
            issued = await create_token(self._transport, f"{self._queue}.results", checked_id(id), expires_in)
            query = f"?{urlencode({'access_token': issued['token']})}"
        except ConflictError:
            # A node without authentication issues no tokens, and its URLs need none.
            pass
        return f"{origin or self._transport.current_url}{job_route(self._route, id)}{query}"

    async def list(
        self, *, state: JobFilter | Iterable[JobFilter] | None = None, key: Key = ..., task: str | None = None, limit: int = 100, page_token: str | None = None
    ) -> JobPage:
        """Up to `limit` jobs in a `state`, with a `key` or of a `task`, newest first. A page may be short although more follow, but only the last can be empty.

        Without a filter, the first `limit` running and retrying jobs, by topic, partition and offset, without their progress.
        A `key` of `None` raises `TypeError`, so that a missing user id does not list the jobs of all users.
        """
        if key is not ... and not isinstance(key, str | bytes):
            raise TypeError("key must be str or bytes; leave it out to list the jobs of all keys")
        found, is_filtered = JobPage(), state is not None or key is not ... or task is not None
        states = state if state is None or isinstance(state, str) else ",".join(state)
        filters = {"state": states, "key": None if key is ... else key, "task": task}
        while True:
            query = {**filters, "limit": min(limit - len(found), _PAGE_MAX), "page_token": page_token or None}
            page: _wire.JobList = await self._transport.json("GET", f"{self._route}/jobs", query=query)
            found.extend(map(decode_job, page["jobs"]))
            page_token = found.next_page_token = page.get("next_page_token")
            if not page_token or len(found) >= (1 if is_filtered else limit):
                return found


class AsyncJobs(AsyncJobCalls):
    """The jobs of a queue."""

    @overload
    def events(self, id: str, *, states: Literal[False] = False) -> AsyncIterator[JobEvent]: ...
    @overload
    def events(self, id: str, *, states: bool) -> AsyncIterator[JobEvent | JobStateEvent]: ...
    async def events(self, id: str, *, states: bool = False) -> AsyncIterator[JobEvent | JobStateEvent]:
        """Yields the events of a job, stored ones first, until it ends. Each comes once, through any outage. `states` adds `retrying` and `resumed`."""
        reader = EventReader(self._transport, job_route(self._route, id), states)
        try:
            while not reader.ended:
                for event in await reader.read():
                    yield event
        finally:
            await reader.close()

    def call(self, value: object, *, headers: Mapping[str, str] | None = None, delay: Duration | datetime | None = None, expires: Duration | None = None) -> Call[Any]:
        """A child or the `then` for `job.spawn`, with options. It stores nothing."""
        return Call(value, CallOptions(headers, delay, expires))

    def children(self, id: str) -> AsyncIterator[ChildOutcome]:
        """Yields the children of a job as they are now, in the order of its spawn. Raises `NotFoundError` if it has not spawned."""
        return aiter(ChildPages(partial(read_page, self._transport, self._route), id))

    async def work(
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
        """As `AsyncQueue.work`, and stores what `handler` returns as its job's result.

        A handler is stopped when its job is cancelled, after `timeout`, or `grace` after a shutdown has begun. The last uses up no delivery.
        With `processes`, so many child processes run one job each, and each is replaced after `max_jobs_per_process`.
        `around(job)` returns a context manager, inside which the handler runs and its error is logged.
        """
        assignment = Assignment(self._queue, handler, Policy(timeout), decode=decode)
        await work_async(
            self._transport, [assignment], concurrency=concurrency, processes=processes, max_jobs_per_process=max_jobs_per_process, grace=grace, lock=lock, around=around, stop=stop
        )
