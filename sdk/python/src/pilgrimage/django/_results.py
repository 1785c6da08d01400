"""Jobs as the results of `django.tasks`."""

import builtins
import re
import sys
from datetime import UTC, datetime
from typing import Any

from django.conf import settings
from django.tasks.base import Task, TaskError, TaskResult, TaskResultStatus
from django.utils import timezone

from .._job_info import Job

# Django counts the attempts by their workers, which a node does not name.
UNKNOWN_WORKER = "unknown"


def new_result[**P, R](task: Task[P, R], id: str, args: list[Any], kwargs: dict[str, Any], enqueued_at: datetime | None) -> TaskResult[P, R]:
    """The result of a job that has not begun."""
    return TaskResult(
        task=task,
        id=id,
        status=TaskResultStatus.READY,
        enqueued_at=enqueued_at,
        started_at=None,
        finished_at=None,
        last_attempted_at=None,
        args=args,
        kwargs=kwargs,
        backend=task.backend,
        errors=[],
        worker_ids=[],
    )


def update(result: TaskResult[..., Any], **fields: object) -> None:
    """A result is frozen, and Django's own backends change it in this way."""
    for name, value in fields.items():
        object.__setattr__(result, name, value)


def time_of(milliseconds: int | None) -> datetime | None:
    if milliseconds is None:
        return None
    time = datetime.fromtimestamp(milliseconds / 1000, UTC)
    return time if settings.USE_TZ else timezone.make_naive(time)


def error_of(reason: str, stack: str | None) -> TaskError:
    """A reason usually starts with the exception's class. Django imports that on demand, so it must be of a package that is loaded."""
    name = match[1] if (match := re.match(r"([\w.]+)(:|$)", reason)) else ""
    package, dot, _ = name.partition(".")
    is_known = package in sys.modules if dot else isinstance(getattr(builtins, name, None), type)
    path = "builtins.Exception" if not is_known else name if dot else f"builtins.{name}"
    return TaskError(exception_class_path=path, traceback=stack or reason)


def result_of(task: Task[..., Any], job: Job) -> TaskResult[..., Any]:
    # A job that another client has submitted can have any value.
    value = job.input if isinstance(job.input, dict) else {}
    result = new_result(task, job.id, value.get("args", []), value.get("kwargs", {}), time_of(job.submitted_at))
    if job.ended:
        status = TaskResultStatus.SUCCESSFUL if job.state == "done" else TaskResultStatus.FAILED
    else:
        status = TaskResultStatus.RUNNING if job.state == "in_flight" else TaskResultStatus.READY
    if reason := job.result_error or job.last_error or (f"the job is {job.state}" if status == TaskResultStatus.FAILED else None):
        result.errors.append(error_of(reason, job.stack))
    result.worker_ids.extend([UNKNOWN_WORKER] * (job.attempt or 0))
    started_at = time_of(job.started_at)
    update(result, status=status, started_at=started_at, last_attempted_at=started_at, finished_at=time_of(job.ended_at), _return_value=job.result)
    return result
