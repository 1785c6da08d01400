"""The backend of `django.tasks`. Each of its tasks is a task of the app under its dotted path, with the value `{"args": […], "kwargs": {…}}`.

A priority other than 0 is a further member, because a job has only one of four.
"""

import inspect
import sys
from contextlib import suppress
from typing import Any, NamedTuple

from django.tasks import DEFAULT_TASK_QUEUE_NAME
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.base import Task, TaskContext, TaskResult, TaskResultStatus
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist
from django.tasks.signals import task_enqueued, task_finished, task_started
from django.utils import timezone
from django.utils.json import normalize_json

from .. import _task
from .._errors import InvalidError, NotFoundError
from .._job_options import PRIORITIES, Priority, priority_topic
from .._job_spawns import Spawn
from .._outcomes import Snooze
from .._stacks import described, stack_of
from .._task_rules import checked_name
from .._threads import finish
from ._results import UNKNOWN_WORKER, error_of, new_result, result_of, time_of, update
from ._settings import configured_app


class _Declared(NamedTuple):
    task: Task[..., Any]
    ours: _task.Task[..., Any, Any]


# By dotted path. Django makes a backend for each thread and context, so a backend cannot hold them.
_DECLARED: dict[str, _Declared] = {}


class Backend(BaseTaskBackend):
    """As with Django's own backends, a task that raises an error has failed, and is not retried."""

    supports_defer = True
    supports_async_task = True
    supports_get_result = True
    supports_priority = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        self._app = configured_app()

    def validate_task(self, task: Task[..., Any]) -> None:
        """Django calls this for each declaration, and for each copy that `using` makes."""
        super().validate_task(task)
        declared = _DECLARED.get(task.module_path)
        if declared is None or declared.task.func is not task.func:
            self._declare(task)
        elif task.queue_name not in (declared.task.queue_name, *self.queues):
            raise InvalidTask(f"no worker would know the queue {task.queue_name!r}; list it in the backend's QUEUES")

    def enqueue[**P, R](self, task: Task[P, R], args: Any, kwargs: Any) -> TaskResult[P, R]:
        self.validate_task(task)
        try:
            inspect.signature(task.func).bind(*([None] if task.takes_context else []), *args, **kwargs)
            args, kwargs = normalize_json(args), normalize_json(kwargs)
        except TypeError as error:
            raise TypeError(f"task {task.module_path!r}: {error}") from None
        due = timezone.make_aware(task.run_after) if task.run_after and timezone.is_naive(task.run_after) else task.run_after
        ours = _DECLARED[task.module_path].ours._in_queue(self._queue(task.queue_name)).options(delay=due, priority=_priority_of(task.priority))
        handle = ours.submit(args, kwargs, *([int(task.priority)] if task.priority else []))
        result = new_result(task, handle.id, args, kwargs, timezone.now())
        task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> TaskResult[..., Any]:
        self._app.discover()
        # An id may come from a visitor, who must not reach the queues of another project.
        if (queue := self._queue_of(result_id)) is None:
            raise TaskResultDoesNotExist(result_id)
        try:
            job = finish(self._app._store.jobs(queue).get(result_id, wait=0, input=True))
        except (InvalidError, NotFoundError) as error:
            raise TaskResultDoesNotExist(result_id) from error
        if job.task is None or job.task not in _DECLARED or job.result_expired:
            raise TaskResultDoesNotExist(result_id)
        priority = job.input.get("priority", 0) if isinstance(job.input, dict) else 0
        return result_of(self._as_enqueued(_DECLARED[job.task].task, job.id, priority), job)

    def _queue(self, name: str) -> str:
        return self._app.queue if name == DEFAULT_TASK_QUEUE_NAME else name

    def _queue_of(self, id: str) -> str | None:
        """An id starts with its topic, which is that of a queue or of one of its priorities."""
        topic, queues = str(id).partition(":")[0], {*self._app._open_queues, *(declared.ours.queue for declared in _DECLARED.values())}
        return topic if topic in queues else next((queue for queue in queues for priority in PRIORITIES if priority_topic(queue, priority) == topic), None)

    def _as_enqueued(self, task: Task[..., Any], id: str, priority: int) -> Task[..., Any]:
        names: dict[str | None, str] = {self._queue(name): name for name in self.queues}
        return task.using(backend=self.alias, queue_name=names.get(self._queue_of(id)), priority=priority)

    def _declare(self, task: Task[..., Any]) -> None:
        original = getattr(sys.modules.get(task.func.__module__), task.name, None)
        if isinstance(original, Task) and original.func is task.func:
            raise InvalidTask(f"no worker would know {task.module_path}, which is declared for the backend {original.backend!r}")

        def run(args: list[Any] = [], kwargs: dict[str, Any] = {}, priority: int = 0) -> object:  # noqa: B006
            return self._run(task, list(args), dict(kwargs), priority)

        try:
            queues = [checked_name("queue", self._queue(name)) for name in sorted(self.queues)]
            _DECLARED[task.module_path] = _Declared(task, self._app.task(run, name=task.module_path, queue=self._queue(task.queue_name), retries=0))
        except ValueError as error:
            raise InvalidTask(str(error)) from None
        self._app._open_queues += [queue for queue in queues if queue not in self._app._open_queues]

    def _run(self, task: Task[..., Any], args: list[Any], kwargs: dict[str, Any], priority: int) -> object:
        job, now = self._app.current_job(), timezone.now()
        result = new_result(self._as_enqueued(task, job.id, priority), job.id, args, kwargs, time_of(job.timestamp))
        update(result, status=TaskResultStatus.RUNNING, started_at=now, last_attempted_at=now, worker_ids=[UNKNOWN_WORKER] * job.attempt)
        task_started.send_robust(type(self), task_result=result)
        try:
            value = self._app._adapt(task.func)(*([TaskContext(task_result=result)] if task.takes_context else []), *args, **kwargs)
            if isinstance(value, Spawn):
                raise TypeError("a task of django.tasks cannot spawn, because its result would be that of another task; declare it with app.task")
        except (Exception, SystemExit) as error:
            # A job that is snoozed or stopped may run again.
            if not isinstance(error, Snooze) and not job.stopping:
                self._finish(result, status=TaskResultStatus.FAILED, errors=[error_of(described(error), stack_of(error))])
            raise
        # A value that cannot be stored must not undo the success.
        with suppress(TypeError, ValueError):
            value = normalize_json(value)
        self._finish(result, status=TaskResultStatus.SUCCESSFUL, _return_value=value)
        return value

    def _finish(self, result: TaskResult[..., Any], **fields: object) -> None:
        update(result, finished_at=timezone.now(), **fields)
        task_finished.send_robust(type(self), task_result=result)


def _priority_of(number: int) -> Priority | None:
    return "critical" if number > 50 else "high" if number > 0 else "low" if number < 0 else None
