"""The command that runs an app's worker. Django's management command has the same flags."""

import argparse
import asyncio
import inspect
import logging
import math
import os
import signal
import sys
from collections.abc import Callable, Coroutine, Mapping
from contextlib import suppress
from importlib import import_module
from typing import Any

from ._errors import PilgrimageError
from ._job_policy import limit_seconds
from ._tasks import AsyncTasks, Tasks
from ._thread_calls import note_thread_calls
from ._transport import log

_WORK_OPTIONS = ("queues", "concurrency", "processes", "max_jobs_per_process", "grace")
_RELOADER_VARIABLE = "PILGRIMAGE_RELOADER"


def _count(text: str) -> int:
    if not text.isdecimal() or not int(text):
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number above 0")
    return int(text)


def _grace(text: str) -> float:
    with suppress(ValueError):
        return limit_seconds(float(text))
    with suppress(ValueError):
        return math.inf if text == "none" else limit_seconds(text)
    raise argparse.ArgumentTypeError(f"{text!r} is not a duration such as 30s or 5m, or none")


def add_options(parser: argparse.ArgumentParser) -> None:
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--processes", type=_count, metavar="N", help="run each queue's jobs in N child processes, which a timeout kills")
    mode.add_argument("--concurrency", type=_count, metavar="N", help="run N jobs of each queue at once in this process (default: 1)")
    parser.add_argument("--queue", action="append", dest="queues", metavar="NAME", help="work only this queue of the app; can be repeated")
    parser.add_argument("--max-jobs-per-process", type=_count, metavar="N", help="replace a child process after N jobs")
    parser.add_argument("--grace", type=_grace, metavar="TIME", help="how long running jobs may take after SIGTERM or Ctrl-C, or none for no limit (default: 20s, or 0s with --reload)")
    parser.add_argument("--reload", action="store_true", help="restart when a Python file in the working directory changes")


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m pilgrimage")
    summary = "run the tasks of an app until SIGTERM or Ctrl-C"
    work = parser.add_subparsers(required=True, metavar="COMMAND").add_parser("work", help=summary, description=summary)
    work.add_argument("app", metavar="MODULE:APP", help="where the Tasks object is, such as shop.jobs:app")
    add_options(work)
    options = parser.parse_args()
    run(options.app, vars(options))


def run(target: str, options: Mapping[str, Any]) -> None:
    """Returns after a graceful stop. `options` has the flags of `add_options`."""
    module, _, attribute = target.partition(":")
    if not all(part.isidentifier() for part in (*module.split("."), attribute)):
        raise SystemExit(f"error: {target!r} is not MODULE:APP, such as shop.jobs:app")
    arguments = {name: options[name] for name in _WORK_OPTIONS if options.get(name) is not None}
    if options.get("reload"):
        if (reloader := os.environ.pop(_RELOADER_VARIABLE, None)) is None:
            # A worker should not pay for the memory of the file watcher.
            from ._reloader import supervise

            _configure_logging()
            return supervise({_RELOADER_VARIABLE: str(os.getpid())})
        arguments = {"grace": 0, **arguments, "stop": _Orphaned(int(reloader))}
    work = _load(module, attribute)
    _configure_logging()
    log.info("starting the worker of %s", target)
    try:
        if inspect.iscoroutinefunction(work):
            asyncio.run(_until_signal(work(**arguments)))
        else:
            work(**arguments)
    except (PilgrimageError, ValueError) as error:
        raise SystemExit(f"error: {error}") from None
    except (KeyboardInterrupt, asyncio.CancelledError):
        pass
    except SystemExit as error:
        if error.code != 128 + signal.SIGTERM:
            raise
    log.info("the worker has stopped")


class _Orphaned:
    """Stops a worker whose reloader was killed."""

    def __init__(self, parent: int) -> None:
        self._parent = parent

    def is_set(self) -> bool:
        return os.name == "posix" and os.getppid() != self._parent


def _load(name: str, attribute: str) -> Callable[..., Any]:
    """An error inside the module keeps its traceback."""
    try:
        module = import_module(name)
    except ModuleNotFoundError as error:
        if not f"{name}.".startswith(f"{error.name}."):
            raise
        raise SystemExit(f"error: there is no module {name!r} in {os.getcwd()} or among the installed packages") from None
    if (app := getattr(module, attribute, None)) is None:
        raise SystemExit(f"error: the module {name!r} has no attribute {attribute!r}")
    if not isinstance(app, Tasks | AsyncTasks):
        raise SystemExit(f"error: {name}:{attribute} is a {type(app).__name__}, and not a Tasks or AsyncTasks object")
    return app.work


def _configure_logging() -> None:
    """An app that has configured logging keeps that. The root logger's level stays, so that other libraries remain quiet."""
    if not log.hasHandlers():
        logging.basicConfig(stream=sys.stderr, format="%(asctime)s %(levelname)s %(name)s[%(process)d]: %(message)s")
        log.setLevel(log.level or logging.INFO)


async def _until_signal(work: Coroutine[Any, Any, None]) -> None:
    """The first cancellation lets running jobs finish, and the second gives them back. asyncio does the same for Ctrl-C."""
    task, loop = asyncio.current_task(), asyncio.get_running_loop()
    assert task is not None
    note_thread_calls(loop)
    if signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
        signal.signal(signal.SIGTERM, lambda *_: loop.is_closed() or loop.call_soon_threadsafe(task.cancel))
    await work
