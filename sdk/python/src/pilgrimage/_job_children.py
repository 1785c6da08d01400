"""The outcomes of a job's children, which are read page by page."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from dataclasses import dataclass
from typing import Any

from . import _wire
from ._job_info import Job, JobStatus, decode_job, job_route, status_of
from ._threads import finish
from ._transport import Transport

_PAGE_MAX = 1000

ReadPage = Callable[[str, str | None], Awaitable[_wire.JobList]]
"""Takes the id of a parent, and a page token."""

DecodeResult = Callable[[Job], Any]


@dataclass(frozen=True, slots=True)
class ChildOutcome:
    """A child of a job. In `then`, each has ended, but not always as `done`."""

    id: str
    task: str | None
    state: _wire.MessageState
    result: Any
    error: str | None
    """Its last error, or why it is done without a result."""
    input: Any
    """The spawned value, as it is stored."""

    @property
    def status(self) -> JobStatus:
        """As that of a `Job`."""
        return status_of(self.state)


def stored_result(job: Job) -> Any:
    return job.result


async def read_page(transport: Transport, route: str, id: str, page_token: str | None) -> _wire.JobList:
    page: _wire.JobList = await transport.json("GET", f"{job_route(route, id)}/children", query={"limit": _PAGE_MAX, "page_token": page_token})
    return page


class ChildPages:
    """Each iteration begins with the first child."""

    def __init__(self, read: ReadPage, id: str, decode: DecodeResult = stored_result) -> None:
        self._read, self._id, self._decode = read, id, decode

    def _outcome(self, job: Job) -> ChildOutcome:
        error = job.result_error if job.state == "done" else job.last_error
        return ChildOutcome(job.id, job.task, job.state, self._decode(job) if job.has_result else None, error, job.input)

    async def _page(self, token: str | None) -> tuple[list[ChildOutcome], str | None]:
        page = await self._read(self._id, token)
        return [self._outcome(decode_job(job)) for job in page["jobs"]], page.get("next_page_token")

    def _await_page(self, token: str | None) -> Awaitable[tuple[list[ChildOutcome], str | None]]:
        return self._page(token)

    def __iter__(self) -> Iterator[ChildOutcome]:
        outcomes, token = finish(self._page(None))
        yield from outcomes
        while token:
            outcomes, token = finish(self._page(token))
            yield from outcomes

    async def __aiter__(self) -> AsyncIterator[ChildOutcome]:
        token = None
        while True:
            outcomes, token = await self._await_page(token)
            for outcome in outcomes:
                yield outcome
            if not token:
                return


class Children(ChildPages):
    """The outcomes that `then` reads: with `for` in a thread, and with `async for` in a coroutine."""

    def _await_page(self, token: str | None) -> Awaitable[tuple[list[ChildOutcome], str | None]]:
        # A worker's connections block, whichever client it has.
        return asyncio.to_thread(lambda: finish(self._page(token)))
