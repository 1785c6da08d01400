"""Stack traces of handlers that have failed or still run."""

import inspect
import os
import sys
import traceback
from itertools import takewhile
from types import FrameType, TracebackType

# A node keeps no more.
_MAX_BYTES = 8 * 1024
_CUT = b"\n[...]\n"
_PACKAGE = os.path.dirname(__file__) + os.sep


def described(error: BaseException) -> str:
    """Its type and its message."""
    return "".join(traceback.format_exception_only(error)).strip()


def stack_of(error: BaseException) -> str:
    """The text that Python prints, without this package's frames. A long one loses its middle."""
    summary = traceback.TracebackException.from_exception(error, compact=True)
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
