"""Jobs: the messages of a queue, with an id, progress and a result."""

from collections.abc import AsyncIterator, Callable
from typing import Unpack
from urllib.parse import urlencode

from . import _wire
from ._errors import ConflictError
from ._handlers import Stop, TaskRunner
from ._job_events import EventReader, JobEvent
from ._job_info import Job, checked_id, decode_job, job_route
from ._job_submits import submit
from ._job_waits import Wait
from ._job_worker import GRACE, JobWorker, adapted
from ._records import Draft, RecordOptions
from ._running_job import RunningJob
from ._time import Duration, seconds
from ._tokens import create_token
from ._transport import Transport, path
from ._transport import base_url as checked_url

_PAGE_MAX = 1000


class AsyncJobCalls:
    """The methods for a queue's jobs that run no handler."""

    def __init__(self, transport: Transport, queue: str) -> None:
        self._transport, self._queue, self._route = transport, queue, path("queues", queue)

    async def submit(
        self, value: object, *, topic: str | None = None, encode: bool = False, idempotency_key: str | None = None, **options: Unpack[RecordOptions]
    ) -> str:
        """Stores a job, and returns its id. `topic` is one of the queue's topics, by default that of the queue's name."""
        topic = self._queue if topic is None else topic
        return await submit(self._transport, self._route, topic, Draft(value, options, encode), encode, idempotency_key)

    async def get(self, id: str, *, wait: Duration = 0) -> Job:
        """Waits up to `wait` for a job to end, also through an outage, and returns it as it is then."""
        id = checked_id(id)
        if limit := seconds(wait):
            scope = await self._transport.enter()
            try:
                if job := await Wait(self._transport, scope, self._route, id, limit).run():
                    return job
            finally:
                scope.leave()
        return decode_job(await self._transport.json("GET", job_route(self._route, id)))

    async def cancel(self, id: str) -> Job:
        """Cancels a job, and returns it. One that has ended keeps its state and its result."""
        return decode_job(await self._transport.json("POST", f"{job_route(self._route, id)}/cancel"))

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

    async def list(self, *, limit: int = 100) -> list[Job]:
        """The first `limit` running and retrying jobs, by topic, partition and offset, without their progress."""
        found: list[Job] = []
        token = None
        while True:
            query = {"limit": min(limit - len(found), _PAGE_MAX), "page_token": token}
            page: _wire.JobList = await self._transport.json("GET", f"{self._route}/jobs", query=query)
            found += map(decode_job, page["jobs"])
            if not (token := page.get("next_page_token")) or len(found) >= limit:
                return found


class AsyncJobs(AsyncJobCalls):
    """The jobs of a queue."""

    async def events(self, id: str) -> AsyncIterator[JobEvent]:
        """Yields the events of a job, stored ones first, until it ends. Each comes once, through any outage."""
        reader = EventReader(self._transport, job_route(self._route, id))
        try:
            while not reader.ended:
                for event in await reader.read():
                    yield event
        finally:
            await reader.close()

    async def work(
        self,
        handler: Callable[[RunningJob], object],
        *,
        concurrency: int = 1,
        timeout: Duration | None = None,
        grace: Duration = GRACE,
        decode: bool = False,
        stop: Stop | None = None,
        lock: Duration | None = None,
    ) -> None:
        """As `AsyncQueue.work`, and stores what `handler` returns as its job's result.

        A handler is stopped when its job is cancelled, after `timeout`, or `grace` after a shutdown has begun. The last uses up no delivery.
        """
        runner = TaskRunner(self._transport, adapted(handler), stop)
        await runner.run(JobWorker(self._route, runner, concurrency, decode, lock, timeout, grace).run)
