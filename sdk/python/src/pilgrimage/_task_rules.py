"""The options of a task, and what becomes of its jobs. No I/O. `sdk/tasks.json` has the cases that all clients share."""

import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, TypedDict

from ._job_options import Priority, checked_priority
from ._outcomes import Reject, Retry, Snooze
from ._time import Duration, option_seconds, positive_seconds

DEADLINE = 20
ON_DEAD_HEADER = "task-on-dead"
_NAME = re.compile(r"[A-Za-z0-9_.-]{1,128}")
_MAX_RETRIES = 998
_MAX_BACKOFF = 7 * 86400
# A node counts each further snooze as a failure.
_MAX_SNOOZES = 1000
_SNOOZE_STEP = 0.5
# Idle old workers can take a job many times before a new one gets it.
_SHORT_SNOOZES = 120
_MAX_SNOOZE = 300
_HOOK_ATTEMPTS = 240


@dataclass(frozen=True, slots=True)
class DeadJob:
    """A job that has failed for good, as its task's `on_dead` gets it."""

    id: str
    task: str
    key: str | bytes | None
    arguments: Any
    """A dict by parameter name, decoded by the task's annotations. Arguments that do not fit them stay as they were stored."""
    error: str
    stack: str | None
    attempts: int


class TaskOptions(TypedDict, total=False):
    """What `app.task` takes."""

    name: str
    queue: str
    retries: int
    retry_on: type[Exception] | tuple[type[Exception], ...]
    """Any other error makes the job dead at once. `Retry`, a timeout and a crash are always retried."""
    throws: type[Exception] | tuple[type[Exception], ...]
    """Expected errors. The job is done, with the error in place of a result, and is neither retried nor logged."""
    backoff: Duration
    max_backoff: Duration
    jitter: bool
    timeout: Duration | None
    priority: Priority | None
    expires: Duration | None
    """Both are defaults for `options`. The ticks of `cron` have neither."""
    cron: str | None
    timezone: str | None
    on_dead: Callable[[DeadJob], object] | None


def checked_name(option: str, name: object) -> str:
    if not isinstance(name, str) or not _NAME.fullmatch(name):
        raise ValueError(f"{option} must have 1 to 128 ASCII letters, digits, '_', '.' or '-', not {name!r}")
    return name


def _checked_classes(option: str, given: object) -> tuple[type[Exception], ...]:
    kinds = given if isinstance(given, tuple) else (given,)
    if not all(isinstance(kind, type) and issubclass(kind, Exception) for kind in kinds):
        raise TypeError(f"{option} must be an exception class or a tuple of them, not {given!r}")
    return kinds


class Rules:
    """The validated options of a task. Durations are in seconds."""

    def __init__(self, name: str, queue: str, options: TaskOptions) -> None:
        if unknown := options.keys() - TaskOptions.__optional_keys__:
            raise TypeError(f"a task has no option {min(unknown)!r}; its options are {', '.join(TaskOptions.__annotations__)}")
        self.name, self.queue = checked_name("name", options.get("name", name)), checked_name("queue", options.get("queue", queue))
        self.retries, self.jitter = options.get("retries", 3), options.get("jitter", True)
        self.backoff = option_seconds("backoff", options.get("backoff", 1))
        self.max_backoff = option_seconds("max_backoff", options.get("max_backoff", 600))
        self.timeout = None if (timeout := options.get("timeout")) is None else positive_seconds("timeout", timeout)
        self.priority = checked_priority(options.get("priority"))
        self.expires = None if (expires := options.get("expires")) is None else positive_seconds("expires", expires)
        self.cron, self.timezone, self.on_dead = options.get("cron"), options.get("timezone"), options.get("on_dead")
        self.retry_on, self.throws = _checked_classes("retry_on", options.get("retry_on", Exception)), _checked_classes("throws", options.get("throws", ()))
        if type(self.retries) is not int or not 0 <= self.retries <= _MAX_RETRIES:
            raise ValueError(f"retries must be an integer from 0 to {_MAX_RETRIES}, not {self.retries!r}")
        if self.max_backoff > _MAX_BACKOFF:
            raise ValueError("max_backoff must be at most 7 days")
        if not isinstance(self.jitter, bool):
            raise TypeError(f"jitter must be True or False, not {self.jitter!r}")
        if self.cron is not None and not (isinstance(self.cron, str) and self.cron.strip()):
            raise ValueError(f"cron must be an expression such as '0 3 * * *', not {self.cron!r}")
        if self.timezone is not None and (self.cron is None or not isinstance(self.timezone, str)):
            raise ValueError("timezone must be a name such as 'Europe/Berlin', and needs cron")
        if self.on_dead is not None and not callable(self.on_dead):
            raise TypeError(f"on_dead must be a function, not {self.on_dead!r}")

    def is_last(self, failures: int) -> bool:
        return failures >= self.retries

    def on_failure(self, retry: Retry, failures: int, random: float) -> Retry | Reject:
        """`failures` counts the earlier ones, and `random` is between 0 and 1."""
        verdict: Retry | Reject
        if self.is_last(failures):
            verdict = Reject(retry.reason or "")
        elif retry.delay is None:
            delay = min(self.backoff * 2.0**failures, self.max_backoff)
            verdict = Retry(delay * (1 + random) / 2 if self.jitter else delay, reason=retry.reason)
        else:
            return retry
        verdict._stack = retry._stack
        return verdict


def on_unknown(task: str, attempt: int, failures: int) -> Snooze | Retry:
    """Old workers meet new tasks in every deploy."""
    if attempt - 1 - failures >= _MAX_SNOOZES:
        return Retry(reason=f"no worker knows the task {task!r}")
    return Snooze(min(max(attempt - _SHORT_SNOOZES, 1) * _SNOOZE_STEP, _MAX_SNOOZE), reason=f"the last worker did not know the task {task!r}")


def on_unknown_parameter(attempt: int, failures: int) -> Snooze | None:
    """A new worker may have submitted the job, and then gets it within a minute. After that, the argument counts as a mistake."""
    return Snooze(_SNOOZE_STEP, reason="the last worker did not know one of its arguments") if attempt - failures <= _SHORT_SNOOZES else None


def awaits_hook(headers: Mapping[str, object], attempt: int) -> bool:
    """Whether a worker without a hook leaves a dead letter to others. A deploy may have added the hook, or removed it."""
    return headers.get(ON_DEAD_HEADER) == "true" and attempt <= _HOOK_ATTEMPTS


def raised_deliveries(retries: Iterable[int], max_deliveries: int) -> int | None:
    """The `max_deliveries` that a queue needs, unless it has enough. One is for the first attempt, and one is spare for a worker that dies."""
    needed = max(retries) + 2
    return needed if max_deliveries < needed else None
