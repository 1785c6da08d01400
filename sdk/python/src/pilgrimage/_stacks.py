"""Stack traces of handlers that have failed or still run."""

import inspect
import os
import sys
import traceback
from contextlib import suppress
from itertools import takewhile
from types import FrameType, TracebackType

from ._transport import log

# A node keeps no more.
_MAX_BYTES = 8 * 1024
_CUT = b"\n[...]\n"
_MAX_CAUSES = 8
_PACKAGE = os.path.dirname(__file__) + os.sep


def _printable(error: BaseException, causes: int = _MAX_CAUSES) -> BaseException:
    """The error, or a plain copy if Python cannot print it, as when its `__getattr__` raises a `KeyError` for `__notes__`."""
    with suppress(Exception):
        list(traceback.TracebackException.from_exception(error, limit=0).format())
        return error
    kind = type(error)
    copy: Exception = type(kind.__name__, (Exception,), {"__module__": kind.__module__, "__qualname__": kind.__qualname__})()
    with suppress(Exception):
        copy.args = (str(error),)
    if causes and error.__cause__ is not None:
        copy.__cause__ = _printable(error.__cause__, causes - 1)
    elif causes and error.__context__ is not None and not error.__suppress_context__:
        copy.__context__ = _printable(error.__context__, causes - 1)
    return copy.with_traceback(error.__traceback__)


def described(error: BaseException) -> str:
    """Its type and its message."""
    return "".join(traceback.format_exception_only(_printable(error))).strip()


def log_error(error: BaseException, message: str, *arguments: object) -> None:
    log.error(message, *arguments, exc_info=_printable(error), stacklevel=2)


def stack_of(error: BaseException) -> str:
    """The text that Python prints, without this package's frames. A long one loses its middle."""
    summary = traceback.TracebackException.from_exception(_printable(error), compact=True)
    summary.stack[:] = [frame for frame in summary.stack if not frame.filename.startswith(_PACKAGE)]
    text = "".join(summary.format()).strip().encode(errors="replace")
    if len(text) > _MAX_BYTES:
        half = (_MAX_BYTES - len(_CUT)) // 2
        text = text[:half] + _CUT + text[-half:]
    return text.decode(errors="ignore")


def present_traceback(thread: int, pending: object) -> TracebackType | None:
    """Where a handler is now: in the coroutine that is `pending`, or else in its `thread`."""
    frames: list[FrameType] = []
    if pending is None or getattr(pending, "cr_running", False):
        if innermost := sys._current_frames().get(thread):
            callers = (frame for frame, _ in traceback.walk_stack(innermost))
            frames += takewhile(lambda frame: frame.f_globals.get("__name__") != f"{__package__}._job_handler", callers)
    else:
        while inspect.iscoroutine(pending) and (frame := pending.cr_frame):
            frames.insert(0, frame)
            pending = pending.cr_await
    found = None
    for frame in frames:
        found = TracebackType(found, frame, frame.f_lasti, frame.f_lineno or 0)
    return found
