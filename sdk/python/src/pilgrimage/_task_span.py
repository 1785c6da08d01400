"""The span in which a task runs, if OpenTelemetry is installed."""

from importlib import import_module
from typing import Any

from ._outcomes import Snooze, expected_error

try:
    _trace: Any = import_module("opentelemetry.trace")
except ImportError:
    _trace = None

_tracer = _trace and _trace.get_tracer("pilgrimage")


class TaskSpan:
    """The task's exception never passes the span's own `@contextmanager`, which would assign to a frozen one."""

    def __init__(self, name: str, id: str, throws: tuple[type[Exception], ...]) -> None:
        self._throws = throws
        attributes = {"messaging.system": "pilgrimage", "messaging.message.id": id}
        self._scope = _tracer and _tracer.start_as_current_span(name, kind=_trace.SpanKind.CONSUMER, attributes=attributes)

    def __enter__(self) -> None:
        self._span = self._scope and self._scope.__enter__()

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        if self._scope:
            if isinstance(error, Exception) and not isinstance(error, Snooze) and expected_error(error, self._throws) is None:
                self._span.set_status(_trace.StatusCode.ERROR, type(error).__name__)
            self._scope.__exit__(None, None, None)
