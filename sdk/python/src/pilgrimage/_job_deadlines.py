"""The rules of the deadlines at which a node ends deliveries, in case their worker hangs. No I/O: the time comes in as a value.

A node counts from the delivery, but a handler's timeout counts from its own start. Renewals make up the difference.
"""

from ._running_job import Attempt
from ._threads import PerProcess

# In this time, a healthy worker stops the handler and reports that.
_MARGIN = 5.0
_MAX_TIMEOUT = 7 * 86400
_LATE = 0.5

BUSY_TIMES: PerProcess[dict[object, float]] = PerProcess(dict)
"""How long each worker's handlers can hold the GIL, one after another and each within its timeout. No deadline moves meanwhile."""


def node_timeout() -> float | None:
    """The timeout of an acquire, unless a node takes none as long."""
    timeout = sum(BUSY_TIMES.get().copy().values()) + _MARGIN
    return timeout if timeout <= _MAX_TIMEOUT else None


def moved_timeout(timeout: float, attempt: Attempt | None, now: float) -> float | None:
    """The timeout that a renewal must carry, if any. A handler that ignores its stop keeps its job, so that no other attempt runs beside it."""
    if attempt is None or attempt.began is None or attempt.has_ended or attempt.stopped is not None:
        return timeout
    if attempt.began - attempt.deadline_from > _LATE and (left := attempt.began + timeout - now) > 0:
        return min(left, timeout)
    return None


def is_too_near(attempt: Attempt, now: float) -> bool:
    """Whether renewals were missed, so that a handler that began now might not get its time."""
    return now - attempt.deadline_from > _MARGIN / 2
