"""Starts a Python program so that this process does not wait for it among its children.

It runs under a keeper, which this process reaps. Where there can be none, a launcher forks and ends, which leaves an orphan.
That is the second choice, since the first process of a container may never reap it.
"""

import os
import signal
import socket
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from importlib.machinery import BuiltinImporter, ModuleSpec
from importlib.util import module_from_spec
from typing import Any

_POLL_INTERVAL = 0.002

# A terminal or a service manager signals both processes, and an inherited pipe or listening socket would stay open.
_LAUNCHER = """
import os, signal, sys
signal.pthread_sigmask(signal.SIG_SETMASK, (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT))
os.closerange(3, 2**16)
if sys.argv[1] == "fork" and os.fork():
    os._exit(0)
os.execv(sys.argv[2], sys.argv[2:])
"""


class Program:
    """A Python program whose only descriptors are its three standard ones. A thread starts it, and reaps what it has started."""

    def __init__(self, python: str, arguments: list[str]) -> None:
        self._python, self._arguments = python, arguments
        self._posix = _unpatched("posix")
        self._pid: Callable[[], int] = lambda: 0
        self._is_orphaned, self._is_reaped = False, False
        self._error: Exception | None = None

    def start(self, connection: socket.socket, timeout: float) -> None:
        os.set_blocking(connection.fileno(), True)
        # The thread has its own descriptor, since it may still need it after the timeout.
        _unpatched("_thread").start_new_thread(self._run, (_keeper(), os.dup(connection.fileno())))
        if not _until(lambda: self._is_reaped or (self._pid() > 0 and not self._is_orphaned), timeout):
            raise TimeoutError("it did not start in time")
        if self._pid() <= 0:
            raise self._error or OSError(f"{self._python} could not be started")

    def end(self, timeout: float) -> None:
        """Leaves no zombie, even if this process ends next. An orphan is out of reach, and must end when its input does."""
        if not self._is_reaped and (pid := self._pid()) > 0:
            with suppress(OSError):
                os.kill(pid, signal.SIGKILL)
            _until(lambda: self._is_reaped, timeout)

    def _run(self, keeper: Any, descriptor: int) -> None:
        unclosed = [descriptor]

        def wait(child: int, pid: Callable[[], int], options: int = 0) -> None:
            self._posix.close(unclosed.pop())
            self._pid = pid
            # The program may reap it first.
            with suppress(ChildProcessError):
                self._posix.waitpid(child, options)

        try:
            signal.pthread_sigmask(signal.SIG_SETMASK, signal.valid_signals())
            # Orphans return to the first process of a container, and to a subreaper.
            can_orphan = os.getpid() != 1 and not (keeper and keeper.is_subreaper())
            # psutil lists a keeper among the children, and `wait_procs` would never return.
            self._is_orphaned = can_orphan and "psutil" in sys.modules
            if not (keeper and keeper.run(self._command(), descriptor, lambda child, pid: wait(child, pid, keeper.WAIT_FOR_CLONES))):
                self._is_orphaned = can_orphan
                actions = [(os.POSIX_SPAWN_DUP2, descriptor, standard) for standard in range(3)]
                launcher = self._posix.posix_spawn(self._python, self._command(), os.environ, file_actions=actions)
                wait(launcher, lambda: launcher)
        except Exception as error:
            self._error = error
        finally:
            self._is_reaped = True
            if unclosed:
                self._posix.close(descriptor)

    def _command(self) -> list[str]:
        python = [self._python, "-P", "-S"]
        return [*python, "-c", _LAUNCHER, "fork" if self._is_orphaned else "stay", *python, *self._arguments]


def _keeper() -> Any:
    """The keeper's module needs Linux and `ctypes`, which some builds of Python lack."""
    if sys.platform == "linux":
        with suppress(ImportError):
            from . import _standby_keeper

            return _standby_keeper
    return None


def _until(condition: Callable[[], bool], timeout: float) -> bool:
    deadline = time.monotonic() + timeout
    while not condition() and time.monotonic() < deadline:
        time.sleep(_POLL_INTERVAL)
    return condition()


def available(connection: socket.socket, limit: int) -> bytes:
    """Reads without waiting."""
    timeout = connection.gettimeout()
    connection.settimeout(0)
    try:
        return connection.recv(limit)
    except OSError:
        return b""
    finally:
        connection.settimeout(timeout)


def _unpatched(name: str) -> Any:
    """A new copy of a built-in module. Under gevent, a thread would be a greenlet, and its wait would block all others."""
    module = module_from_spec(ModuleSpec(name, BuiltinImporter()))
    BuiltinImporter.exec_module(module)
    return module
