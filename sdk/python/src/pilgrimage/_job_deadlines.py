"""The rules of the deadlines at which a node ends deliveries, in case their worker hangs. No I/O: the time comes in as a value.

A node counts from the delivery, but a handler's timeout counts from its own start. Renewals make up the difference.
"""

from ._running_job import Attempt

# In this time, a healthy worker stops the handler and reports that.
_MARGIN = 5.0
_MAX_TIMEOUT = 7 * 86400
_LATE = 0.5


class Deadlines:
    def __init__(self, handler_timeout: float) -> None:
        self.timeout = handler_timeout + _MARGIN
        self.is_supported = self.timeout <= _MAX_TIMEOUT

    def moved(self, attempt: Attempt | None, now: float) -> float | None:
        """The timeout that a renewal must carry, if any."""
        if attempt is None or attempt.began is None or attempt.has_ended:
            return self.timeout
        if attempt.began - attempt.deadline_from > _LATE and (left := attempt.began + self.timeout - now) > 0:
            return min(left, self.timeout)
        return None

    def is_too_near(self, attempt: Attempt, now: float) -> bool:
        """Whether renewals were missed, so that a handler that began now might not get its time."""
        return now - attempt.deadline_from > _MARGIN / 2
