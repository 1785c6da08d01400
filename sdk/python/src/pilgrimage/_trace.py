"""W3C Trace Context, if OpenTelemetry is installed."""

from collections.abc import Iterable
from importlib import import_module
from typing import Any

_HEADERS = ("traceparent", "tracestate")

try:
    _propagate: Any = import_module("opentelemetry.propagate")
    _context: Any = import_module("opentelemetry.context")
except ImportError:
    _propagate = _context = None


def current_trace() -> dict[str, str]:
    """The headers of the current span. Baggage is left out, because it would be stored with every record."""
    if _propagate is None:
        return {}
    carrier: dict[str, str] = {}
    _propagate.inject(carrier)
    return {name: carrier[name] for name in _HEADERS if name in carrier} if carrier else carrier


class RecordTrace:
    """Makes the span that wrote a record the parent of new spans. A frozen exception could not pass `@contextmanager`."""

    def __init__(self, headers: Iterable[tuple[str, str | bytes]]) -> None:
        self._carrier = {name.lower(): value for name, value in headers if name.lower() in _HEADERS and isinstance(value, str)} if _propagate else {}

    def __enter__(self) -> None:
        self._token = _context.attach(_propagate.extract(self._carrier, _context.get_current())) if self._carrier else None

    def __exit__(self, *_: object) -> None:
        if self._token is not None:
            _context.detach(self._token)
