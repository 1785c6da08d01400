"""A task as its app knows it, whichever client it has."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from ._handlers import check_handler
from ._job_info import Job
from ._task_rules import Rules, TaskOptions
from ._task_values import Values, signature_of


class Declaration:
    """A function, its validated options, and the conversion of its values."""

    def __init__(self, function: Callable[..., Any], queue: str, options: TaskOptions) -> None:
        if isinstance(function, str):
            raise TypeError(f"give a task's name as a keyword: @app.task(name={function!r})")
        check_handler(function)
        self.function, self.rules = function, Rules(getattr(function, "__name__", ""), queue, options)
        self.name, self.values = self.rules.name, Values(self.rules.name, function)
        if self.rules.cron is not None and self.values.required:
            raise TypeError(f"task {self.name!r} has cron, so its parameter {self.values.required[0]!r} needs a default")
        if (hook := self.rules.on_dead) is not None:
            check_handler(hook)
            try:
                signature_of(hook).bind(None)
            except TypeError:
                raise TypeError(f"on_dead of task {self.name!r} must take one argument, the dead job") from None


def child_result(tasks: Mapping[str, Declaration], child: Job) -> Any:
    """The result of an unknown task, or one that does not fit, stays as it is stored, so that it hides no other child."""
    if child.task is not None and child.task in tasks:
        with suppress(TypeError):
            return tasks[child.task].values.decode_result(child.result)
    return child.result
