"""W3C Trace Context, from OpenTelemetry if it is installed, or else from Sentry if the program uses it."""

import re
import sys
from collections.abc import Iterable
from importlib import import_module
from typing import Any

TRACE_HEADERS = ("traceparent", "tracestate")
# With tracing off, it lacks the last part. To call that "not sampled" would turn off the tracing of the record's consumers.
_SENTRY_TRACE = re.compile(r"([0-9a-f]{32}-[0-9a-f]{16})-([01])")

try:
    _propagate: Any = import_module("opentelemetry.propagate")
    _context: Any = import_module("opentelemetry.context")
except ImportError:
    _propagate = _context = None


def current_trace() -> dict[str, str]:
    """The headers of the current span. Baggage is left out, because it would be stored with every record."""
    carrier: dict[str, str] = {}
    if _propagate is not None:
        _propagate.inject(carrier)
    if "traceparent" in carrier:
        return {name: carrier[name] for name in TRACE_HEADERS if name in carrier}
    return _sentry_trace()


def _sentry_trace() -> dict[str, str]:
    sentry: Any = sys.modules.get("sentry_sdk")
    try:
        own = sentry and sentry.get_current_span() and _SENTRY_TRACE.fullmatch(str(sentry.get_traceparent()))
    except AttributeError:
        # Another thread is still importing it.
        return {}
    return {"traceparent": f"00-{own[1]}-0{own[2]}"} if own else {}


class RecordTrace:
    """Makes the span that wrote a record the parent of new spans. A frozen exception could not pass `@contextmanager`."""

    def __init__(self, headers: Iterable[tuple[str, str | bytes]]) -> None:
        self._carrier = {name.lower(): value for name, value in headers if name.lower() in TRACE_HEADERS and isinstance(value, str)} if _propagate else {}

    def __enter__(self) -> None:
        self._token = _context.attach(_propagate.extract(self._carrier, _context.get_current())) if self._carrier else None

    def __exit__(self, *_: object) -> None:
        if self._token is not None:
            _context.detach(self._token)
