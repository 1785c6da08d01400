"""The options that only jobs have: a unique name, an expiry and a priority. No I/O."""

from collections.abc import Callable
from typing import Literal, NamedTuple, get_args

from ._time import Duration, duration_text, positive_seconds

Priority = Literal["critical", "high", "normal", "low"]
"""A queue delivers the jobs of a better priority first."""

Unique = str | Callable[..., str]
"""A name, or a function that makes one from the arguments of each job."""

PRIORITIES: tuple[Priority, ...] = get_args(Priority)
UNIQUE_HEADER, MAX_DELAY_HEADER, EXPIRES_HEADER = "job-unique", "job-max-delay", "job-expires"
_MAX_NAME_BYTES = 1024


def checked_priority(priority: Priority | None) -> Priority | None:
    if priority is not None and priority not in PRIORITIES:
        raise ValueError(f"priority must be 'critical', 'high', 'normal' or 'low', not {priority!r}")
    return priority


def priority_topic(queue: str, priority: Priority) -> str:
    return queue if priority == "normal" else f"{queue}.{priority}"


def _checked_name(name: object) -> str:
    if not isinstance(name, str):
        raise TypeError(f"unique must be a str, or a function that returns one, not {type(name).__name__}")
    try:
        size = len(name.encode())
    except UnicodeEncodeError:
        raise ValueError(f"unique has a lone surrogate, which UTF-8 cannot hold: {name[:100]!a}") from None
    if not 0 < size <= _MAX_NAME_BYTES:
        raise ValueError(f"unique must have 1 to {_MAX_NAME_BYTES} bytes, not {size}")
    return name


def _duration_header(header: str, option: str, duration: Duration | None) -> list[tuple[str, str]]:
    return [] if duration is None else [(header, duration_text(positive_seconds(option, duration)))]


def expiry_header(expires: Duration | None) -> list[tuple[str, str]]:
    return _duration_header(EXPIRES_HEADER, "expires", expires)


class JobHeaders:
    """The validated options that are headers of a job's record. It is false if there are none."""

    def __init__(self, unique: Unique | None, max_delay: Duration | None, expires: Duration | None) -> None:
        self._unique = unique if unique is None or callable(unique) else _checked_name(unique)
        self._max_delay, self._expiry = _duration_header(MAX_DELAY_HEADER, "max_delay", max_delay), expiry_header(expires)

    def __bool__(self) -> bool:
        return bool(self._unique is not None or self._max_delay or self._expiry)

    def check_many(self) -> None:
        if isinstance(self._unique, str):
            raise ValueError("with submit_many, unique must be a function that names each job, because one name would merge them all")

    def of(self, /, *args: object, **kwargs: object) -> list[tuple[str, str]]:
        """The headers of the job with these arguments."""
        if self._unique is None:
            # This is checked late, so that `options` can get the name in a later call.
            if self._max_delay:
                raise ValueError("max_delay needs unique, because it bounds how long later submits of a name can delay its job")
            return self._expiry
        name = self._unique if isinstance(self._unique, str) else _checked_name(self._unique(*args, **kwargs))
        return [(UNIQUE_HEADER, name), *self._max_delay, *self._expiry]


class Destination(NamedTuple):
    """Where jobs are stored. A request names the `priority` if there is one, and otherwise the `topic`."""

    topic: str
    priority: Priority | None


def destination(queue: str, topic: str | None, priority: Priority | None, headers: JobHeaders) -> Destination:
    if topic is not None:
        if priority is not None:
            raise ValueError("pass either priority or topic, because a priority chooses the topic")
        return Destination(topic, None)
    # An older node would ignore the headers, but it refuses a priority.
    priority = checked_priority(priority) or ("normal" if headers else None)
    return Destination(priority_topic(queue, priority or "normal"), priority)
