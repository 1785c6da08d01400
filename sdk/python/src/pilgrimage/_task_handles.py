"""The handle of a task's job, and the errors of a result."""

import time
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, overload

from ._job_children import ChildOutcome, ChildPages
from ._job_info import Job
from ._job_spawns import Spawn
from ._task_declaration import Declaration, child_result
from ._task_store import StoredJobs
from ._threads import finish
from ._time import Duration, seconds


class TaskError(Exception):
    """A job has no result to return. `job` is the whole job."""

    def __init__(self, message: str, job: Job) -> None:
        super().__init__(message, job)
        self.job, self.status, self.state, self.stack = job, job.status, job.state, job.stack
        self.error = job.result_error if job.state == "done" else job.last_error

    def __str__(self) -> str:
        return str(self.args[0])


class TaskFailedError(TaskError):
    """The job has ended without a result: it is dead, cancelled or expired, its task has raised an error that it `throws`, or its result was not stored or has expired."""


class TaskPendingError(TaskError):
    """The job has not ended yet."""


def _why_no_result(job: Job) -> str | None:
    if job.state != "done":
        return job.status if job.last_error is None else f"{job.status}: {job.last_error}"
    if job.result_expired:
        return "done, but retention has deleted its result"
    return None if job.has_result else "done, but has no result" + (f": {job.result_error}" if job.result_error else "")


class AsyncTaskHandle[R]:
    """One job of a task."""

    def __init__(self, task: Declaration, tasks: Mapping[str, Declaration], jobs: StoredJobs, id: str) -> None:
        self._task, self._tasks, self._jobs, self.id = task, tasks, jobs, id

    def __repr__(self) -> str:
        return f"<job {self.id} of task {self._task.name}>"

    async def get(self, wait: Duration = 0, *, input: bool = False) -> Job:
        """Waits up to `wait` for the job to end, and returns it as it is then. `input` adds its arguments as they are stored."""
        return await self._jobs.get(self.id, wait=wait, input=input)

    @overload
    async def result[T](self: AsyncTaskHandle[Spawn[T]], wait: Duration = 0) -> T: ...
    @overload
    async def result[T](self: AsyncTaskHandle[Spawn[T] | T], wait: Duration = 0) -> T: ...
    async def result(self, wait: Duration = 0) -> Any:
        """Waits up to `wait` for what the task returns, or its `then`. Raises `TaskPendingError` if the job has not ended, and `TaskFailedError` if it has no result."""
        return self._result_of(await self.get(wait))

    def _result_of(self, job: Job) -> Any:
        is_parent = job.successor is not None and job.parent is not None
        if job.task not in (None, self._task.name) and not is_parent:
            raise ValueError(f"job {self.id} belongs to task {job.task!r}, not to {self._task.name!r}")
        if (why := _why_no_result(job)) is None:
            return self._tasks.get(job.task or "", self._task).values.decode_result(job.result)
        name = f"job {self.id} of task {self._task.name}"
        error = TaskFailedError(f"{name} is {why}", job) if job.ended else TaskPendingError(f"{name} has not ended; its state is {why}", job)
        if job.stack is not None:
            error.add_note(f"In the worker:\n{job.stack}")
        raise error

    def _child_pages(self) -> ChildPages:
        return ChildPages(self._jobs.child_page, self.id, partial(child_result, self._tasks))

    def children(self) -> AsyncIterator[ChildOutcome]:
        """Yields the job's children as they are now, in the order of its spawn. Raises `NotFoundError` if it has not spawned."""
        return aiter(self._child_pages())

    async def cancel(self) -> Job:
        """Cancels the job, and returns it. One that has ended keeps its state and its result."""
        return await self._jobs.cancel(self.id)

    async def events_url(self, *, expires_in: Duration = 900, base_url: str | None = None) -> str:
        """A URL at which a page follows this job alone with `EventSource`. `base_url` is the cluster's address as browsers know it."""
        return await self._jobs.events_url(self.id, expires_in=expires_in, base_url=base_url)


async def results_of(handles: Sequence[AsyncTaskHandle[object]], wait: Duration) -> list[Any]:
    deadline = time.monotonic() + seconds(wait)
    ended = await handles[0]._jobs.ended([handle.id for handle in handles], deadline) if handles else {}
    return [handle._result_of(ended.get(handle.id) or await handle.get(max(deadline - time.monotonic(), 0))) for handle in handles]


class TaskHandle[R]:
    """One job of a task."""

    def __init__(self, twin: AsyncTaskHandle[R]) -> None:
        self._twin, self.id = twin, twin.id

    def __repr__(self) -> str:
        return repr(self._twin)

    def get(self, wait: Duration = 0, *, input: bool = False) -> Job:
        """Waits up to `wait` for the job to end, and returns it as it is then. `input` adds its arguments as they are stored."""
        return finish(self._twin.get(wait, input=input))

    @overload
    def result[T](self: TaskHandle[Spawn[T]], wait: Duration = 0) -> T: ...
    @overload
    def result[T](self: TaskHandle[Spawn[T] | T], wait: Duration = 0) -> T: ...
    def result(self, wait: Duration = 0) -> Any:
        """Waits up to `wait` for what the task returns, or its `then`. Raises `TaskPendingError` if the job has not ended, and `TaskFailedError` if it has no result."""
        return finish(self._twin.result(wait))

    def children(self) -> Iterator[ChildOutcome]:
        """Yields the job's children as they are now, in the order of its spawn. Raises `NotFoundError` if it has not spawned."""
        return iter(self._twin._child_pages())

    def cancel(self) -> Job:
        """Cancels the job, and returns it. One that has ended keeps its state and its result."""
        return finish(self._twin.cancel())

    def events_url(self, *, expires_in: Duration = 900, base_url: str | None = None) -> str:
        """A URL at which a page follows this job alone with `EventSource`. `base_url` is the cluster's address as browsers know it."""
        return finish(self._twin.events_url(expires_in=expires_in, base_url=base_url))
