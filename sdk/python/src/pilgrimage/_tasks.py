"""An app: named tasks that share a client and workers."""

from collections.abc import Callable, Coroutine, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import partial
from importlib import import_module
from typing import Any, Protocol, Unpack, overload

from ._client import AsyncClient
from ._job_handler import Around
from ._job_policy import Policy
from ._running_job import RunningJob
from ._sync import Client
from ._task import AsyncTask, Task
from ._task_declaration import Declaration
from ._task_dispatch import CURRENT_JOB, Dispatch, Function
from ._task_policy import TaskPolicy
from ._task_rules import DEADLINE, TaskOptions, checked_name
from ._task_setup import Setup, is_deleted, on_dead_queue
from ._task_store import ClusterStore, Store
from ._task_testing import AsyncCollectedJobs, CollectedJobs, MemoryStore
from ._time import Duration, positive_seconds
from ._transport import Transport
from ._work import Assignment, WorkOptions, work, work_async
from ._worker import Declare

# The hooks of a queue run one at a time, so one that hangs would block all others.
_HOOK_TIMEOUT = 300


class _App:
    def __init__(self, transport: Transport, queue: str, deadline: Duration, around: Around | None) -> None:
        self.queue, self._deadline = checked_name("queue", queue), positive_seconds("deadline", deadline)
        self._transport, self._around = transport, around
        self._tasks: dict[str, Declaration] = {}
        # Further queues to work, to which a subclass submits tasks.
        self._open_queues: list[str] = []
        self._store: Store = ClusterStore(transport)

    def current_job(self) -> RunningJob:
        """The job of the running task, with `progress`, `attempt`, `key` and `stopping`."""
        try:
            return CURRENT_JOB.get()
        except LookupError:
            raise RuntimeError("no job is running: a task has none when it is called directly, so submit it, as under app.testing()") from None

    def _declare(self, kind: Callable[..., object], function: Function | None, options: TaskOptions) -> Any:
        if function is None:
            return lambda function: self._declare(kind, function, options)
        task = Declaration(function, self.queue, options)
        if (other := self._tasks.setdefault(task.name, task)) is not task:
            raise ValueError(f"the app already has a task {task.name!r}, in module {other.function.__module__}; choose another with name=")
        return kind(self, task)

    def _on_commit(self, send: Callable[[], object]) -> None:
        try:
            transaction = import_module("django.db.transaction")
        except ImportError:
            raise RuntimeError("on_commit needs Django; without it, call submit after your transaction has committed") from None
        transaction.on_commit(send)

    def _adapt(self, function: Function) -> Function:
        """A subclass can replace a task's function or hook before each call."""
        return function

    def _before_test_step(self) -> None:
        """A subclass can submit jobs before a test looks at them, and before each that it runs."""

    def _around_test_attempt(self) -> AbstractContextManager[object]:
        """A subclass can enclose each attempt that a test runs. It sees none of the task's errors."""
        return nullcontext()

    @contextmanager
    def _testing[T](self, collected: Callable[[MemoryStore], T], is_async: bool) -> Iterator[T]:
        store = MemoryStore(self._tasks, Dispatch(self._tasks, self._adapt, lambda _: False), self._before_test_step, self._around_test_attempt, is_async)
        previous, self._store = self._store, store
        try:
            yield collected(store)
        finally:
            self._store = previous

    def _plan(self, chosen: Iterable[str] | None, options: WorkOptions) -> tuple[list[Assignment], Declare]:
        if isinstance(self._store, MemoryStore):
            raise RuntimeError("under app.testing(), drain() runs the jobs")
        options["around"] = options.get("around") or self._around
        tasks = [task.rules for task in self._tasks.values()]
        known = list(dict.fromkeys([*(task.queue for task in tasks), *self._open_queues])) or [self.queue]
        names = known if chosen is None else [chosen] if isinstance(chosen, str) else list(chosen)
        if not names or not set(names) <= set(known):
            raise ValueError(f"queues must be some of the app's, which are {known}, not {names}")
        queues = {queue: [task for task in tasks if task.queue == queue] for queue in names}
        dispatch = Dispatch(self._tasks, self._adapt, partial(is_deleted, self._transport.lasting().blocking()))
        policy = TaskPolicy({task.name: task for task in tasks})
        assignments = [Assignment(queue, dispatch.run_job, policy) for queue in queues]
        for queue, its_tasks in queues.items():
            if any(task.on_dead is not None for task in its_tasks):
                assignments.append(Assignment(on_dead_queue(queue), partial(dispatch.run_letter, queue), Policy(_HOOK_TIMEOUT), is_serial=True))
        return assignments, Setup(self.queue, tasks, queues).declare


class _Decorator(Protocol):
    @overload
    def __call__[**P, R](self, function: Callable[P, Coroutine[Any, Any, R]], /) -> Task[P, Coroutine[Any, Any, R], R]: ...
    @overload
    def __call__[**P, R](self, function: Callable[P, R], /) -> Task[P, R, R]: ...


class Tasks(_App):
    """An app of named tasks. Creating it and declaring tasks make no request.

    `queue` is the default queue of its tasks, and names its schedules. `deadline` bounds a submission with all its retries.
    `around(job)` returns a context manager, inside which a worker runs each task and hook.
    """

    def __init__(self, client: Client, queue: str = "default", *, deadline: Duration = DEADLINE, around: Around | None = None) -> None:
        if not isinstance(client, Client):
            raise TypeError(f"Tasks needs a Client, not {type(client).__name__}; an AsyncClient needs AsyncTasks")
        super().__init__(client._transport, queue, deadline, around)
        self.client = client

    @overload
    def task[**P, R](self, function: Callable[P, Coroutine[Any, Any, R]], /, **options: Unpack[TaskOptions]) -> Task[P, Coroutine[Any, Any, R], R]: ...
    @overload
    def task[**P, R](self, function: Callable[P, R], /, **options: Unpack[TaskOptions]) -> Task[P, R, R]: ...
    @overload
    def task(self, /, **options: Unpack[TaskOptions]) -> _Decorator: ...
    def task(self, function: Function | None = None, /, **options: Unpack[TaskOptions]) -> Any:
        """Declares a function as a task, by default under its own name. Use it as `@app.task` or `@app.task(retries=5)`."""
        return self._declare(Task, function, options)

    def work(self, *, queues: Iterable[str] | None = None, **options: Unpack[WorkOptions]) -> None:
        """Runs the jobs of the app's queues, or of the chosen ones, and declares its schedules. It stops as `Jobs.work` does."""
        assignments, declare = self._plan(queues, options)
        work(self._transport, assignments, declare, **options)

    def testing(self) -> AbstractContextManager[CollectedJobs]:
        """While it is entered, the app's jobs are collected in memory, from all threads, and no request is made."""
        return self._testing(CollectedJobs, is_async=False)


class _AsyncDecorator(Protocol):
    @overload
    def __call__[**P, R](self, function: Callable[P, Coroutine[Any, Any, R]], /) -> AsyncTask[P, Coroutine[Any, Any, R], R]: ...
    @overload
    def __call__[**P, R](self, function: Callable[P, R], /) -> AsyncTask[P, R, R]: ...


class AsyncTasks(_App):
    """As `Tasks`, for an `AsyncClient`."""

    def __init__(self, client: AsyncClient, queue: str = "default", *, deadline: Duration = DEADLINE, around: Around | None = None) -> None:
        if not isinstance(client, AsyncClient):
            raise TypeError(f"AsyncTasks needs an AsyncClient, not {type(client).__name__}; a Client needs Tasks")
        super().__init__(client._transport, queue, deadline, around)
        self.client = client

    @overload
    def task[**P, R](self, function: Callable[P, Coroutine[Any, Any, R]], /, **options: Unpack[TaskOptions]) -> AsyncTask[P, Coroutine[Any, Any, R], R]: ...
    @overload
    def task[**P, R](self, function: Callable[P, R], /, **options: Unpack[TaskOptions]) -> AsyncTask[P, R, R]: ...
    @overload
    def task(self, /, **options: Unpack[TaskOptions]) -> _AsyncDecorator: ...
    def task(self, function: Function | None = None, /, **options: Unpack[TaskOptions]) -> Any:
        """Declares a function as a task, by default under its own name. Use it as `@app.task` or `@app.task(retries=5)`."""
        return self._declare(AsyncTask, function, options)

    async def work(self, *, queues: Iterable[str] | None = None, **options: Unpack[WorkOptions]) -> None:
        """Runs the jobs of the app's queues, or of the chosen ones, and declares its schedules. It stops as `AsyncJobs.work` does."""
        assignments, declare = self._plan(queues, options)
        await work_async(self._transport, assignments, declare, **options)

    def testing(self) -> AbstractContextManager[AsyncCollectedJobs]:
        """While it is entered, the app's jobs are collected in memory, from all threads, and no request is made."""
        return self._testing(AsyncCollectedJobs, is_async=True)
