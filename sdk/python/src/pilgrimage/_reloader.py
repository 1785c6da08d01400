"""Runs this program in a child process, and restarts that whenever a Python file in the working directory changes."""

import os
import signal
import subprocess
import sys

import watchfiles

from ._transport import log

_CHECK_INTERVAL_MS = 200


def supervise(environment: dict[str, str]) -> None:
    """Returns after a signal, once the child has ended. After an error, such as one of syntax, the child starts again with the next change."""
    child: subprocess.Popen[bytes] | None = None
    is_stopping = has_reported = False

    def stop(*_: object) -> None:
        nonlocal is_stopping
        is_stopping = True
        if child is not None:
            child.terminate()

    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, stop)
    watched = watchfiles.watch(os.getcwd(), watch_filter=watchfiles.PythonFilter(), rust_timeout=_CHECK_INTERVAL_MS, yield_on_timeout=True, ignore_permission_denied=True)
    for changes in watched:
        if changes and child is not None and not is_stopping:
            log.info("restarting, because %s has changed", os.path.relpath(min(file for _, file in changes)))
            child.terminate()
            child.wait()
            child = None
        if is_stopping:
            break
        if child is None:
            # In a session of its own, it does not get a Ctrl-C twice.
            child, has_reported = subprocess.Popen([sys.executable, *sys.orig_argv[1:]], env=os.environ | environment, start_new_session=True), False
            if is_stopping:
                stop()
        elif child.poll() is not None and not has_reported:
            log.error("the worker has ended with status %d, and starts again when a file changes", child.returncode)
            has_reported = True
    if child is not None:
        child.wait()
