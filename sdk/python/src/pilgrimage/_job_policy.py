"""What a worker decides for each job. It is consulted in the process that holds the locks, from any of its threads."""

import math

from ._outcomes import Reject, Retry
from ._time import Duration, seconds


def limit_seconds(limit: Duration | None) -> float:
    """`None` and infinity lift a limit."""
    return math.inf if limit is None or limit == math.inf else seconds(limit)


class Policy:
    """The policy of plain jobs: all have one timeout, and the queue's settings decide about retries.

    `task` is a job's header of that name. `failures` counts its earlier attempts that failed, without snoozes and expired locks.
    """

    def __init__(self, timeout: Duration | None = None) -> None:
        self.longest_timeout = limit_seconds(timeout)
        if not self.longest_timeout:
            raise ValueError("timeout must be greater than 0, or None for no limit")

    def timeout(self, task: str | None) -> float:
        """In seconds, or infinity. It must not exceed `longest_timeout`."""
        return self.longest_timeout

    def is_last(self, task: str | None, failures: int) -> bool:
        """Whether `verdict` would reject the job."""
        return False

    def verdict(self, task: str | None, failures: int, failure: Retry) -> Retry | Reject:
        """What follows an exception, a `Retry`, a timeout or the crash of a child process. The worker adds the failure's stack."""
        return failure
