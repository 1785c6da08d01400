"""A process that forks a worker's children, and kills them when the worker ends.

A fork copies the locks of other threads in any state. The server is therefore forked before the worker has threads, and never has any itself.
Its children share the memory of all that the program had imported by then.
"""

import gc
import os
import signal
import socket
import sys
import threading
import traceback
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import NoReturn

from ._channel import Channel

_NUMBER_BYTES = 8
_SPAWN = 0
# Another fork of the worker can keep the connection open, so its end is not the only sign that the worker has died.
_ORPHAN_CHECK_INTERVAL = 0.5
# What the worker still uses, and whose finalizers must therefore not run in a fork.
_INHERITED: list[object] = []

Main = Callable[[Channel, Channel], None]
"""The program of a child. It gets its channels for jobs and for stops."""


class ForkServer:
    """A request is the id of a child to end, or `_SPAWN`. The server collects no child unasked, so no id is reused while the worker knows it."""

    def __init__(self, main: Main) -> None:
        if not hasattr(os, "fork"):
            raise ValueError("processes needs fork, which this system lacks; use concurrency, or run several workers")
        self._main, self._mutex = main, threading.Lock()

    def start(self) -> None:
        self._connection, theirs = socket.socketpair()
        self._connection.setblocking(True)
        with theirs:
            self._pid = _fork(partial(_serve, theirs, os.getpid(), self._main), [self._connection])

    def spawn(self) -> tuple[int, Channel, Channel]:
        pid, descriptors = self._request(_SPAWN)
        if pid < 0:
            raise OSError(-pid, f"cannot start a child process: {os.strerror(-pid)}")
        jobs, stops = (Channel(socket.socket(fileno=descriptor)) for descriptor in descriptors)
        return pid, jobs, stops

    def end(self, pid: int) -> int:
        """Kills a child's process group, and returns the child's exit code, or its signal as a negative number."""
        return self._request(pid)[0]

    def close(self) -> None:
        with self._mutex, self._connection, suppress(OSError):
            self._connection.shutdown(socket.SHUT_RDWR)
            os.waitpid(self._pid, 0)

    def _request(self, number: int) -> tuple[int, list[int]]:
        response = b""
        with self._mutex, suppress(OSError):
            self._connection.sendall(_encoded(number))
            response, descriptors, _, _ = socket.recv_fds(self._connection, _NUMBER_BYTES, 2)
        if not response:
            raise RuntimeError("the process that starts the worker's children has died")
        for descriptor in descriptors:
            os.set_inheritable(descriptor, False)
        return int.from_bytes(response, signed=True), descriptors


def _encoded(number: int) -> bytes:
    return number.to_bytes(_NUMBER_BYTES, signed=True)


def flush_output() -> None:
    for stream in (sys.stdout, sys.stderr):
        with suppress(Exception):
            stream.flush()


def _fork(main: Callable[[], None], unneeded: list[socket.socket]) -> int:
    flush_output()
    return os.fork() or _run(main, unneeded)


def _run(main: Callable[[], None], unneeded: list[socket.socket]) -> NoReturn:
    """Runs none of the program's `finally` blocks and `atexit` functions, which are the worker's."""
    try:
        for connection in unneeded:
            connection.close()
        main()
        os._exit(0)
    except BaseException:
        traceback.print_exc()
        flush_output()
    finally:
        os._exit(1)


def _serve(connection: socket.socket, worker: int, main: Main) -> None:
    _detach()
    children: set[int] = set()
    connection.settimeout(_ORPHAN_CHECK_INTERVAL)
    try:
        while os.getppid() == worker:
            with suppress(TimeoutError):
                if not (request := connection.recv(_NUMBER_BYTES)):
                    return
                if (pid := int.from_bytes(request)) == _SPAWN:
                    _spawn(connection, main, children)
                else:
                    children.remove(pid)
                    connection.sendall(_encoded(_end(pid)))
    except ConnectionError:
        return
    finally:
        for pid in children:
            _end(pid)


def _detach() -> None:
    """Only the worker decides when its children stop, although a terminal or a service manager signals every process."""
    os.setsid()
    signal.set_wakeup_fd(-1)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    for number in (signal.SIGINT, signal.SIGTERM):
        # The programs that a handler runs would inherit SIG_IGN.
        signal.signal(number, lambda *_: None)
    _forget_django_connections()
    # The collector would write to every shared page.
    gc.freeze()


def _forget_django_connections() -> None:
    """Django opens new ones when it needs them. Closing these would end the worker's sessions."""
    if "django.conf" not in sys.modules or not sys.modules["django.conf"].settings.configured:
        return
    for module, name in (("django.db", "connections"), ("django.core.cache", "caches")):
        if (handler := getattr(sys.modules.get(module), name, None)) is None:
            continue
        for connection in handler.all(initialized_only=True):
            pools = getattr(connection, "_connection_pools", {})
            _INHERITED.extend((connection, *pools.values()))
            pools.clear()
        for alias in handler:
            with suppress(AttributeError):
                del handler[alias]


def _spawn(connection: socket.socket, main: Main, children: set[int]) -> None:
    (jobs, their_jobs), (stops, their_stops) = socket.socketpair(), socket.socketpair()
    with jobs, their_jobs, stops, their_stops:
        try:
            pid = _fork(partial(_start_child, main, their_jobs, their_stops), [connection, jobs, stops])
        except OSError as error:
            connection.sendall(_encoded(-(error.errno or 1)))
            return
        children.add(pid)
        # The child gets no job before this, so all that it starts is in its group.
        with suppress(OSError):
            os.setpgid(pid, pid)
        socket.send_fds(connection, [_encoded(pid)], [jobs.fileno(), stops.fileno()])


def _start_child(main: Main, jobs: socket.socket, stops: socket.socket) -> None:
    def leave_worker() -> None:
        """A process that a handler forks must be stoppable, and must not hide the child's end by keeping its channels open."""
        signal.signal(signal.SIGINT, signal.default_int_handler)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        for connection in (jobs, stops):
            if connection.fileno() >= 0:
                os.close(connection.detach())

    os.register_at_fork(after_in_child=leave_worker)
    main(Channel(jobs), Channel(stops))


def _end(pid: int) -> int:
    # The child may have left its group.
    for kill in (os.killpg, os.kill):
        with suppress(OSError):
            kill(pid, signal.SIGKILL)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
