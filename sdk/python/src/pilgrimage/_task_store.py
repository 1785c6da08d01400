"""Where the jobs of tasks are stored: in a cluster, or in the memory of a test."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple, Protocol

from . import _wire
from ._job_children import read_page
from ._job_info import Job
from ._job_options import Destination
from ._job_submits import submit, submit_many
from ._job_waits import ended_jobs
from ._jobs import AsyncJobCalls
from ._records import Draft
from ._time import Duration
from ._transport import Transport, path


class Target(NamedTuple):
    """Where and how jobs are submitted."""

    queue: str
    destination: Destination
    idempotency_key: str | None
    deadline: float


class StoredJobs(Protocol):
    async def get(self, id: str, *, wait: Duration, input: bool) -> Job: ...

    async def ended(self, ids: Sequence[str], deadline: float) -> dict[str, Job]:
        """Waits for many jobs at once. It may leave any of them to `get`."""

    async def child_page(self, id: str, page_token: str | None) -> _wire.JobList: ...

    async def cancel(self, id: str) -> Job: ...

    async def events_url(self, id: str, *, expires_in: Duration, base_url: str | None) -> str: ...


class Store(Protocol):
    async def submit(self, to: Target, draft: Draft) -> str: ...

    async def submit_many(self, to: Target, drafts: Iterable[Draft], ids: list[str]) -> None:
        """Adds the `ids` as it goes."""

    def jobs(self, queue: str) -> StoredJobs: ...

    def blocking(self) -> Store:
        """The same store for callers without an event loop."""


class _ClusterJobs(AsyncJobCalls):
    async def ended(self, ids: Sequence[str], deadline: float) -> dict[str, Job]:
        return await ended_jobs(self._transport, self._route, ids, deadline)

    async def child_page(self, id: str, page_token: str | None) -> _wire.JobList:
        return await read_page(self._transport, self._route, id, page_token)


class ClusterStore:
    def __init__(self, transport: Transport) -> None:
        self._transport = transport

    async def submit(self, to: Target, draft: Draft) -> str:
        return await submit(self._transport, path("queues", to.queue), to.destination, draft, False, to.idempotency_key, to.deadline)

    async def submit_many(self, to: Target, drafts: Iterable[Draft], ids: list[str]) -> None:
        await submit_many(self._transport, path("queues", to.queue), to.destination, drafts, False, to.idempotency_key, to.deadline, ids)

    def jobs(self, queue: str) -> StoredJobs:
        return _ClusterJobs(self._transport, queue)

    def blocking(self) -> Store:
        return ClusterStore(self._transport.blocking())
