"""What becomes of a message whose handler raises. `sdk/outcomes.json` has the cases that all clients share."""

from collections.abc import Iterator
from datetime import datetime

from ._stacks import described
from ._time import Duration, seconds, seconds_until

# The node refuses a whole acknowledgement for one value beyond these.
_MAX_DELAY = 7 * 86400
_MAX_REASON_BYTES = 1024


def _delay_seconds(delay: Duration | datetime) -> float:
    value = seconds_until(delay) if isinstance(delay, datetime) else seconds(delay)
    if value > _MAX_DELAY:
        raise ValueError("a message can be delayed for at most 7 days")
    return value


class Retry(Exception):
    """Raised by a handler to have its message delivered again after `delay`, or else after the queue's backoff.

    A `datetime` is the time of that delivery, by this machine's clock.
    If that was its last delivery, its dead letter shows the first 1,024 bytes of `reason`.
    """

    delay: float | None = None
    reason: str | None = None
    _stack: str | None = None

    def __init__(self, delay: Duration | datetime | None = None, *, reason: str | None = None) -> None:
        super().__init__(delay)
        self.reason = reason
        self.delay = None if delay is None else _delay_seconds(delay)


class Snooze(Exception):
    """Raised by a handler to have its message delivered again after `delay`, without using up a delivery.

    With `whole_key`, the other messages of its key wait too, for at most an hour. That needs a fair queue.
    Its job shows `reason` as its `last_error`. Nodes before 0.9.0 refuse a reason.
    """

    delay: float = 0
    whole_key: bool = False
    reason: str | None = None

    def __init__(self, delay: Duration | datetime = 0, *, whole_key: bool = False, reason: str | None = None) -> None:
        super().__init__(delay)
        self.reason = reason
        self.delay, self.whole_key = _delay_seconds(delay), bool(whole_key)


class Reject(Exception):
    """Raised by a handler to make its message a dead letter. The first 1,024 bytes of the reason are kept."""

    _stack: str | None = None


Outcome = Retry | Snooze | Reject
"""How a message is settled unless it is accepted."""


def shortened(reason: object) -> str:
    try:
        return str(reason).encode(errors="replace")[:_MAX_REASON_BYTES].decode(errors="ignore")
    except Exception:
        return "the reason cannot be converted to text"


def _leaves(error: Exception) -> Iterator[Exception]:
    if isinstance(error, ExceptionGroup):
        for part in error.exceptions:
            yield from _leaves(part)
    else:
        yield error


def is_failure(error: Exception) -> bool:
    """Whether the handler raised anything besides `Retry`, `Snooze` and `Reject`."""
    return not all(isinstance(leaf, Outcome) for leaf in _leaves(error))


def is_retried(error: Exception, retry_on: tuple[type[Exception], ...]) -> bool:
    return any(isinstance(part, (Retry, *retry_on)) for part in (error, *_leaves(error)))


def expected_error(error: BaseException | None, throws: tuple[type[Exception], ...]) -> Exception | None:
    """The first error of a handler that has raised nothing but what it `throws`. `Retry`, `Snooze` and `Reject` keep their meaning."""
    leaves = list(_leaves(error)) if throws and isinstance(error, Exception) else []
    return leaves[0] if leaves and all(isinstance(leaf, throws) and not isinstance(leaf, Outcome) for leaf in leaves) else None


def _default_reason(verdict: Retry | Reject) -> str:
    return shortened(type(verdict).__name__ if verdict.__cause__ is None else described(verdict.__cause__))


def outcome_of(error: Exception, needs_reason: bool = False) -> Outcome:
    """In a group, a `Reject` wins, and then the longest `Retry` or `Snooze`. The result is a copy, so the worker's threads run no code of the handler's."""
    leaves = list(_leaves(error))
    if rejections := [leaf for leaf in leaves if isinstance(leaf, Reject)]:
        reason = shortened(rejections[0])
        return Reject(_default_reason(rejections[0]) if needs_reason and not reason else reason)
    if retries := [leaf for leaf in leaves if isinstance(leaf, Retry | Snooze)]:
        longest = max(retries, key=lambda retry: retry.delay or 0)
        reason = "" if longest.reason is None else shortened(longest.reason)
        if isinstance(longest, Snooze):
            return Snooze(longest.delay, whole_key=longest.whole_key, reason=reason)
        return Retry(longest.delay, reason=_default_reason(longest) if needs_reason and not reason else reason)
    return Retry(reason=shortened(described(leaves[0])))
