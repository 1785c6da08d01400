"""The handle of a task's job, and the errors of a result."""

import time
from collections.abc import Sequence
from typing import Generic, TypeVar, cast

from ._job_info import Job
from ._task_declaration import Declaration
from ._task_store import StoredJobs
from ._threads import finish
from ._time import Duration, seconds

R = TypeVar("R", covariant=True)


class TaskError(Exception):
    """A job has no result to return. `job` is the whole job."""

    def __init__(self, message: str, job: Job) -> None:
        super().__init__(message, job)
        self.job, self.state, self.stack = job, job.state, job.stack
        self.error = job.result_error if job.state == "done" else job.last_error

    def __str__(self) -> str:
        return str(self.args[0])


class TaskFailedError(TaskError):
    """The job has ended without a result: it is dead or cancelled, or it is done and its result was not stored or has expired."""


class TaskPendingError(TaskError):
    """The job has not ended yet."""


def _why_no_result(job: Job) -> str | None:
    if job.state != "done":
        return job.state if job.last_error is None else f"{job.state}: {job.last_error}"
    if job.result_expired:
        return "done, but retention has deleted its result"
    return None if job.has_result else f"done, but {job.result_error or 'it has no result'}"


class AsyncTaskHandle(Generic[R]):
    """One job of a task."""

    def __init__(self, task: Declaration, jobs: StoredJobs, id: str) -> None:
        self._task, self._jobs, self.id = task, jobs, id

    def __repr__(self) -> str:
        return f"<job {self.id} of task {self._task.name}>"

    async def get(self, wait: Duration = 0, *, input: bool = False) -> Job:
        """Waits up to `wait` for the job to end, and returns it as it is then. `input` adds its arguments as they are stored."""
        return await self._jobs.get(self.id, wait=wait, input=input)

    async def result(self, wait: Duration = 0) -> R:
        """Waits up to `wait` for what the task returns. Raises `TaskPendingError` if the job has not ended, and `TaskFailedError` if it has no result."""
        return self._result_of(await self.get(wait))

    def _result_of(self, job: Job) -> R:
        if job.task not in (None, self._task.name):
            raise ValueError(f"job {self.id} belongs to task {job.task!r}, not to {self._task.name!r}")
        if (why := _why_no_result(job)) is None:
            return cast(R, self._task.values.decode_result(job.result))
        name = f"job {self.id} of task {self._task.name}"
        error = TaskFailedError(f"{name} is {why}", job) if job.ended else TaskPendingError(f"{name} has not ended; its state is {why}", job)
        if job.stack is not None:
            error.add_note(f"In the worker:\n{job.stack}")
        raise error

    async def cancel(self) -> Job:
        """Cancels the job, and returns it. One that has ended keeps its state and its result."""
        return await self._jobs.cancel(self.id)

    async def events_url(self, *, expires_in: Duration = 900, base_url: str | None = None) -> str:
        """A URL at which a page follows this job alone with `EventSource`. `base_url` is the cluster's address as browsers know it."""
        return await self._jobs.events_url(self.id, expires_in=expires_in, base_url=base_url)


async def results_of(handles: Sequence[AsyncTaskHandle[R]], wait: Duration) -> list[R]:
    deadline = time.monotonic() + seconds(wait)
    ended = await handles[0]._jobs.ended([handle.id for handle in handles], deadline) if handles else {}
    return [handle._result_of(ended.get(handle.id) or await handle.get(max(deadline - time.monotonic(), 0))) for handle in handles]


class TaskHandle(Generic[R]):
    """One job of a task."""

    def __init__(self, twin: AsyncTaskHandle[R]) -> None:
        self._twin, self.id = twin, twin.id

    def __repr__(self) -> str:
        return repr(self._twin)

    def get(self, wait: Duration = 0, *, input: bool = False) -> Job:
        """Waits up to `wait` for the job to end, and returns it as it is then. `input` adds its arguments as they are stored."""
        return finish(self._twin.get(wait, input=input))

    def result(self, wait: Duration = 0) -> R:
        """Waits up to `wait` for what the task returns. Raises `TaskPendingError` if the job has not ended, and `TaskFailedError` if it has no result."""
        return finish(self._twin.result(wait))

    def cancel(self) -> Job:
        """Cancels the job, and returns it. One that has ended keeps its state and its result."""
        return finish(self._twin.cancel())

    def events_url(self, *, expires_in: Duration = 900, base_url: str | None = None) -> str:
        """A URL at which a page follows this job alone with `EventSource`. `base_url` is the cluster's address as browsers know it."""
        return finish(self._twin.events_url(expires_in=expires_in, base_url=base_url))
