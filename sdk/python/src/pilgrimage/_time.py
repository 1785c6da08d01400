"""Durations and times, in the forms that the API takes. A naive `datetime` is in local time, as everywhere in Python."""

import math
import re
from datetime import UTC, datetime, timedelta

Duration = float | timedelta | str
"""Seconds, a `timedelta`, or text such as `500ms` or `1h30m`."""

Start = str | datetime | timedelta
"""`earliest`, `latest`, a time, or how long ago."""

_UNITS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86400, "w": 604800}
_PART = r"(\d+(?:\.\d+)?)(ms|[smhdw])"


def seconds(duration: Duration) -> float:
    if isinstance(duration, str):
        if not re.fullmatch(f"(?:{_PART})+", duration):
            raise ValueError(f"{duration!r} is not a duration such as '500ms', '30s' or '1h30m'; write months as days")
        return sum(float(number) * _UNITS[unit] for number, unit in re.findall(_PART, duration))
    if isinstance(duration, datetime):
        raise TypeError(f"expected a duration (seconds, a timedelta, or text such as '5m'), not the time {duration}")
    value = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if not 0 <= value < math.inf:
        raise ValueError(f"a duration must be finite and not negative: {duration!r}")
    return value


def option_seconds(option: str, duration: Duration) -> float:
    try:
        return seconds(duration)
    except (TypeError, ValueError):
        raise ValueError(f"{option} must be a duration (seconds, a timedelta, or text such as '30s'), not {duration!r}") from None


def positive_seconds(option: str, duration: Duration) -> float:
    if not (value := option_seconds(option, duration)):
        raise ValueError(f"{option} must be greater than 0")
    return value


def duration_text(duration: Duration) -> str:
    return f"{math.ceil(round(seconds(duration) * 1000, 3))}ms"


def duration_fields(**durations: Duration | None) -> dict[str, str]:
    """The durations that are given, as fields of a request."""
    return {name: duration_text(duration) for name, duration in durations.items() if duration is not None}


def seconds_until(time: datetime) -> float:
    """By this machine's clock, and 0 for a time in the past."""
    return max(time.timestamp() - datetime.now(UTC).timestamp(), 0)


def time_text(time: datetime) -> str:
    return time.astimezone(UTC).isoformat()


def epoch_ms(time: datetime | int) -> int:
    if isinstance(time, timedelta):
        raise TypeError(f"expected a time (a datetime, or milliseconds since the epoch), not the duration {time}")
    return round(time.timestamp() * 1000) if isinstance(time, datetime) else time


def start_text(start: Start | int) -> str:
    if isinstance(start, datetime):
        return f"timestamp:{epoch_ms(start)}"
    if isinstance(start, timedelta):
        return f"-{duration_text(start)}"
    return str(start)
