"""The handlers of an app's jobs and dead letters. A job's header chooses among the declared tasks, and nothing else."""

import inspect
import math
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from contextvars import ContextVar
from functools import partial
from typing import Any

from ._handlers import awaited
from ._job_info import job_id
from ._outcomes import Reject
from ._running_job import RunningJob, logged
from ._task_declaration import Declaration, child_result
from ._task_rules import DeadJob, awaits_hook, on_unknown, on_unknown_parameter
from ._task_span import TaskSpan
from ._task_values import UnknownParameterError
from ._transport import log

CURRENT_JOB: ContextVar[RunningJob] = ContextVar("pilgrimage_job")
_WARNING_INTERVAL = 60

Function = Callable[..., Any]


class _ExitFails:
    """A task that calls a script's `main` must not stop the worker. This is a class for the same reason as `TaskSpan`."""

    def __enter__(self) -> None:
        pass

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        if isinstance(error, SystemExit):
            raise RuntimeError(f"the task called sys.exit({error.code!r})") from error


class Dispatch:
    """Its handlers return an awaitable for a coroutine function. `adapt` replaces a function before it is called."""

    def __init__(self, tasks: Mapping[str, Declaration], adapt: Callable[[Function], Function], is_deleted: Callable[[str], bool]) -> None:
        self._tasks, self._adapt, self._is_deleted = tasks, adapt, is_deleted
        self._warned_at, self._child_result = -math.inf, partial(child_result, tasks)

    def run_job(self, job: RunningJob) -> object:
        if job.task is None:
            raise Reject("the job has no header 'task', so a worker of tasks cannot run it")
        if (task := self._tasks.get(job.task)) is None:
            # The task was removed, and this is one of its last ticks.
            if isinstance(schedule := job.headers.get("schedule-name"), str) and self._is_deleted(schedule):
                return None
            raise self._unknown("the task", job.task, job)
        try:
            bound = task.values.bind(task.values.decode(job.value))
        except TypeError as error:
            if isinstance(error, UnknownParameterError) and (snooze := on_unknown_parameter(job.attempt, job.failures)):
                self._warn(str(error), job)
                raise snooze from None
            raise logged(job._attempt, Reject(str(error))) from None
        attempt = job._attempt
        attempt.runs_task, attempt.decode_result, attempt.retry_on, attempt.throws = True, self._child_result, task.rules.retry_on, task.rules.throws
        return self._call(job, task.name, task.function, bound.args, bound.kwargs, task.values.encode_result)

    def run_letter(self, queue: str, letter: RunningJob) -> object:
        headers = {name.removeprefix("dead-letter-"): str(value) for name, value in letter.header_pairs if name.startswith("dead-letter-")}
        if headers.get("queue") != queue or letter.task is None:
            return None
        if (task := self._tasks.get(letter.task)) is None:
            raise self._unknown("the task", letter.task, letter)
        if task.rules.on_dead is None:
            if awaits_hook(letter.headers, letter.attempt):
                raise self._unknown("the on_dead hook of task", task.name, letter)
            return None
        arguments = letter.value
        with suppress(TypeError):
            arguments = task.values.decode(arguments)
        id = job_id(headers["topic"], int(headers["partition"]), int(headers["offset"]), int(headers["timestamp"]))
        dead = DeadJob(id, task.name, letter.key, arguments, headers.get("lapse") or headers.get("reason", ""), headers.get("stack"), int(headers["attempts"]))
        return self._call(letter, f"{task.name}.on_dead", task.rules.on_dead, (dead,), {}, lambda _: None)

    def _unknown(self, what: str, task: str, job: RunningJob) -> Exception:
        self._warn(f"this worker does not know {what} {task!r}", job)
        return on_unknown(task, job.attempt, job.failures)

    def _warn(self, cause: str, job: RunningJob) -> None:
        if self._warned_at + _WARNING_INTERVAL <= (now := time.monotonic()):
            self._warned_at = now
            log.warning("%s, so job %s waits for another worker", cause, job.id)

    def _call(self, job: RunningJob, name: str, function: Function, args: tuple[Any, ...], kwargs: dict[str, Any], encode: Callable[[object], object]) -> object:
        async def later(start: Callable[[], Awaitable[object]]) -> object:
            with TaskSpan(name, job.id, job._attempt.throws), _ExitFails():
                return encode(await awaited(start()))

        # Each job has a context of its own.
        CURRENT_JOB.set(job)
        function = self._adapt(function)
        if inspect.iscoroutinefunction(function):
            return later(lambda: function(*args, **kwargs))
        with TaskSpan(name, job.id, job._attempt.throws), _ExitFails():
            result = function(*args, **kwargs)
        return later(lambda: result) if inspect.isawaitable(result) else encode(result)
