"""A declared task, which submits its jobs."""

import copy
from collections.abc import Callable, Iterable, Mapping
from datetime import datetime
from functools import partial, update_wrapper
from typing import (
    Any,
    Protocol,
    Self,
    TypedDict,
    Unpack,
    cast,
    overload,
)

from ._errors import note_stored
from ._job_info import checked_id
from ._job_options import JobHeaders, Priority, Unique, destination
from ._job_spawns import Call, CallOptions, Spawn
from ._records import Draft, Headers, RecordOptions, header_pairs, to_json
from ._task_declaration import Declaration
from ._task_handles import AsyncTaskHandle, TaskHandle, results_of
from ._task_rules import ON_DEAD_HEADER
from ._task_store import Store, Target
from ._threads import finish
from ._time import Duration, positive_seconds
from ._writes import check_key

Arguments = tuple[Any, ...] | Mapping[str, Any]
"""The positional arguments of one job, or its arguments by name."""


class SubmitOptions(TypedDict, total=False):
    """What `task.options` takes."""

    key: str | bytes | None
    delay: Duration | datetime | None
    headers: Headers | None
    idempotency_key: str | None
    deadline: Duration
    topic: str
    priority: Priority | None
    unique: Unique | None
    """A name of this task that has at most one waiting and one running job. A function gets each job's arguments."""
    max_delay: Duration | None
    """How long after the first waiting submit of a name its job is due at the latest."""
    expires: Duration | None
    """How long after it is due a job may wait for its first attempt."""


# A spawned job has its parent's topic and key, and no request of its own.
_NOT_FOR_CALLS = ("key", "topic", "priority", "unique", "max_delay", "idempotency_key")


class App(Protocol):
    _store: Store
    _deadline: float
    _tasks: dict[str, Declaration]

    def _on_commit(self, send: Callable[[], object]) -> None: ...


class _Task[**P, Returned, R]:
    """`Returned` is what a direct call returns, and `R` the result of a job. They differ for a coroutine function."""

    def __init__(self, app: App, declaration: Declaration) -> None:
        update_wrapper(self, declaration.function, updated=())
        self._app, self._declaration = app, declaration
        self.name, self.queue = declaration.name, declaration.rules.queue
        # Made at the first `call`, because few tasks need them.
        self._call_options: CallOptions | None = None
        self._choose({})

    def __repr__(self) -> str:
        return f"<task {self.name}>"

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> Returned:
        """Runs the function here and now, without a job."""
        return cast(Returned, self._declaration.function(*args, **kwargs))

    def options(self, **options: Unpack[SubmitOptions]) -> Self:
        """The same task, whose jobs are submitted with these options."""
        if unknown := options.keys() - SubmitOptions.__optional_keys__:
            raise TypeError(f"a submission has no option {min(unknown)!r}; its options are {', '.join(SubmitOptions.__annotations__)}")
        task = copy.copy(self)
        task._choose({**self._options, **options})
        return task

    def on_commit(self, /, *args: P.args, **kwargs: P.kwargs) -> None:
        """Submits a job when Django's current transaction commits, or at once outside of one. The job is lost if the process dies in between."""
        store, draft = self._app._store.blocking(), self._draft(args, kwargs)
        self._app._on_commit(lambda: finish(store.submit(self._to, draft)))

    def call(self, /, *args: P.args, **kwargs: P.kwargs) -> Call[R]:
        """A child or the `then` for `job.spawn`. It checks the arguments as `submit` does, and stores nothing."""
        if self._call_options is None:
            options = self._options
            if refused := [name for name in _NOT_FOR_CALLS if options.get(name) is not None]:
                raise ValueError(f"a child or then has its parent's key and priority, and cannot have the option {refused[0]!r}")
            default_expires = None if "expires" in options else self._declaration.rules.expires
            self._call_options = CallOptions(self._headers, options.get("delay"), options.get("expires"), default_expires, self.queue)
        return self._encoded(args, kwargs, partial(Call, options=self._call_options))

    def _in_queue(self, queue: str) -> Self:
        """The same task, whose jobs go to another queue of its app."""
        task = copy.copy(self)
        task.queue = queue
        task._choose(self._options)
        return task

    def _choose(self, options: SubmitOptions) -> None:
        rules, headers = self._declaration.rules, header_pairs(options.get("headers"))
        if any(str(name).lower() == "task" for name, _ in headers):
            raise ValueError("the header 'task' holds the task's name, and cannot be set")
        check_key(key := options.get("idempotency_key"))
        deadline = positive_seconds("deadline", options.get("deadline", self._app._deadline))
        self._options: SubmitOptions = {**options, "headers": headers}
        self._job_headers = JobHeaders(options.get("unique"), options.get("max_delay"), options.get("expires", rules.expires))
        priority = options.get("priority", None if "topic" in options else rules.priority)
        self._to = Target(self.queue, destination(self.queue, options.get("topic"), priority, self._job_headers), key, deadline)
        self._headers = [("task", self.name), *([] if rules.on_dead is None else [(ON_DEAD_HEADER, "true")]), *headers]
        self._record: RecordOptions = {"key": options.get("key"), "delay": options.get("delay"), "headers": self._headers}
        self._call_options = None
        # Otherwise a bad key, delay or header would be blamed on the arguments.
        Draft({}, self._record, False)

    def _draft(self, args: tuple[object, ...], kwargs: Mapping[str, object]) -> Draft:
        def draft(value: object) -> Draft:
            if not self._job_headers:
                return Draft(value, self._record, False)
            return Draft(value, {**self._record, "headers": [*self._headers, *self._job_headers.of(*args, **kwargs)]}, False)

        return self._encoded(args, kwargs, draft)

    def _encoded[T](self, args: tuple[object, ...], kwargs: Mapping[str, object], serialise: Callable[[object], T]) -> T:
        values = self._declaration.values
        value = values.encode(args, kwargs)
        try:
            return serialise(value)
        except ValueError:
            for name, argument in value.items():
                try:
                    to_json(argument)
                except ValueError as error:
                    raise ValueError(values.misfit(name, f"{error} (JSON has no NaN or infinity)" if "float" in str(error) else error)) from None
            raise

    def _draft_of(self, call: Arguments) -> Draft:
        if isinstance(call, tuple):
            return self._draft(call, {})
        if isinstance(call, Mapping):
            return self._draft((), call)
        raise TypeError(f"each item of submit_many must be a tuple of arguments, such as (id,), or a dict by name, not a value of type {type(call).__name__}")

    def _handle(self, id: str) -> AsyncTaskHandle[R]:
        return AsyncTaskHandle(self._declaration, self._app._tasks, self._app._store.jobs(self.queue), checked_id(id))

    async def _submit(self, args: tuple[object, ...], kwargs: Mapping[str, object]) -> AsyncTaskHandle[R]:
        store = self._app._store
        return AsyncTaskHandle(self._declaration, self._app._tasks, store.jobs(self.queue), await store.submit(self._to, self._draft(args, kwargs)))

    async def _submit_many[H](self, calls: Iterable[Arguments], wrap: Callable[[AsyncTaskHandle[R]], H]) -> list[H]:
        self._job_headers.check_many()
        store = self._app._store
        ids: list[str] = []

        def handles() -> list[H]:
            jobs = store.jobs(self.queue)
            return [wrap(AsyncTaskHandle(self._declaration, self._app._tasks, jobs, id)) for id in ids]

        try:
            await store.submit_many(self._to, map(self._draft_of, calls), ids)
        except BaseException as error:
            note_stored(error, "handles", handles())
            raise
        return handles()


class AsyncTask[**P, Returned, R](_Task[P, Returned, R]):
    """A function that workers run. Calling it runs it here."""

    async def submit(self, /, *args: P.args, **kwargs: P.kwargs) -> AsyncTaskHandle[R]:
        """Stores a job. Arguments that do not fit raise `TypeError` or `ValueError` before anything is sent."""
        return await self._submit(args, kwargs)

    async def submit_many(self, calls: Iterable[Arguments]) -> list[AsyncTaskHandle[R]]:
        """Stores a job for each tuple or dict of arguments, in full requests. If it fails, the error has the `handles` of the jobs that are stored."""
        return await self._submit_many(calls, lambda handle: handle)

    @overload
    async def results[T](self, handles: Iterable[AsyncTaskHandle[Spawn[T]]], wait: Duration = 0) -> list[T]: ...
    @overload
    async def results[T](self, handles: Iterable[AsyncTaskHandle[Spawn[T] | T]], wait: Duration = 0) -> list[T]: ...
    async def results(self, handles: Iterable[AsyncTaskHandle[object]], wait: Duration = 0) -> list[Any]:
        """Waits up to `wait` for all these jobs, with few requests, and returns their results in order. It raises as `result` does for the first without one."""
        return await results_of(list(handles), wait)

    def handle(self, id: str) -> AsyncTaskHandle[R]:
        """The handle of a job that was submitted before. It makes no request."""
        return self._handle(id)


class Task[**P, Returned, R](_Task[P, Returned, R]):
    """A function that workers run. Calling it runs it here."""

    def submit(self, /, *args: P.args, **kwargs: P.kwargs) -> TaskHandle[R]:
        """Stores a job. Arguments that do not fit raise `TypeError` or `ValueError` before anything is sent."""
        return TaskHandle(finish(self._submit(args, kwargs)))

    def submit_many(self, calls: Iterable[Arguments]) -> list[TaskHandle[R]]:
        """Stores a job for each tuple or dict of arguments, in full requests. If it fails, the error has the `handles` of the jobs that are stored."""
        return finish(self._submit_many(calls, TaskHandle))

    @overload
    def results[T](self, handles: Iterable[TaskHandle[Spawn[T]]], wait: Duration = 0) -> list[T]: ...
    @overload
    def results[T](self, handles: Iterable[TaskHandle[Spawn[T] | T]], wait: Duration = 0) -> list[T]: ...
    def results(self, handles: Iterable[TaskHandle[object]], wait: Duration = 0) -> list[Any]:
        """Waits up to `wait` for all these jobs, with few requests, and returns their results in order. It raises as `result` does for the first without one."""
        return finish(results_of([handle._twin for handle in handles], wait))

    def handle(self, id: str) -> TaskHandle[R]:
        """The handle of a job that was submitted before. It makes no request."""
        return TaskHandle(self._handle(id))
