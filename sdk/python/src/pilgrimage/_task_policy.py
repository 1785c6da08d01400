"""Applies each task's options to its jobs in a worker."""

import math
import random
from collections.abc import Mapping

from ._job_policy import Policy
from ._outcomes import Reject, Retry
from ._task_rules import Rules


class TaskPolicy(Policy):
    """The queue's settings decide for a job of an unknown task."""

    def __init__(self, tasks: Mapping[str | None, Rules]) -> None:
        super().__init__(max((task.timeout or math.inf for task in tasks.values()), default=None))
        self._tasks = tasks

    def timeout(self, task: str | None) -> float:
        return (task in self._tasks and self._tasks[task].timeout) or self.longest_timeout

    def is_last(self, task: str | None, failures: int) -> bool:
        return task in self._tasks and self._tasks[task].is_last(failures)

    def verdict(self, task: str | None, failures: int, failure: Retry) -> Retry | Reject:
        return self._tasks[task].on_failure(failure, failures, random.random()) if task in self._tasks else failure
