"""Keeps the standby process informed of a worker's locks.

No thread runs while a handler holds the GIL, or computes under gevent, so only another process can renew locks then.
Workers do not depend on it: if it fails, they log that and go on.
"""

import os
import socket
import ssl
import sys
import threading
import time
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from . import _detached
from ._forks import halt_if_inherited
from ._records import to_json
from ._threads import PerProcess
from ._transport import Transport, log

_PROGRAM = Path(__file__).absolute().with_name("_standby_process.py")
_SEND_TIMEOUT = 5.0
_RESTART_INTERVAL = 10.0
_OUTPUT_INTERVAL = 1.0


def _interpreter() -> Path | None:
    """In a host such as uWSGI, or in a frozen program, `sys.executable` is not Python."""
    if hasattr(os, "posix_spawn") and not getattr(sys, "frozen", False) and _PROGRAM.exists():
        for file in (Path(sys.executable or ""), Path(sys.base_exec_prefix, "bin", f"python3.{sys.version_info.minor}")):
            if file.name.lower().startswith(("python", "pypy")) and file.exists():
                return file
    return None


def _trust(context: ssl.SSLContext) -> dict[str, Any]:
    try:
        authorities = "".join(map(ssl.DER_cert_to_PEM_cert, context.get_ca_certs(binary_form=True)))
    except NotImplementedError:
        # The context uses the operating system's store.
        authorities = None
    settings = {name: getattr(context, name) for name in ("check_hostname", "verify_mode", "verify_flags", "minimum_version")}
    return {"authorities": authorities, "settings": settings}


class Standby:
    """One worker's view of the standby process."""

    def __init__(self, transport: Transport, route: str) -> None:
        self._transport, self._route = transport, route

    def hold(self, durations: Mapping[str, float], since: float) -> None:
        """These locks began, or were renewed, at the monotonic time `since`."""
        if durations:
            _PROCESS.get().update(self, {token: (duration, since) for token, duration in durations.items()})

    def drop(self, tokens: Iterable[str]) -> None:
        if locks := dict.fromkeys(tokens):
            _PROCESS.get().update(self, locks)

    def close(self) -> None:
        _PROCESS.get().leave(self)

    def target(self) -> dict[str, Any]:
        """Where and how renewals are sent."""
        access, urls = self._transport.access, [url + self._route for url in self._transport.urls]
        is_secure = any(url.startswith("https:") for url in urls)
        proxies = {node + self._route: route.proxy for node, route in access.routes.items()}
        return {"urls": urls, "proxies": proxies, "headers": {**access.headers, "content-type": "application/json"}, "trust": _trust(access.tls.get()) if is_secure else None}


class NoStandby(Standby):
    """For a worker that runs no handler in its own process."""

    def hold(self, durations: Mapping[str, float], since: float) -> None:
        pass

    def drop(self, tokens: Iterable[str]) -> None:
        pass


class _Process:
    """The standby process. All workers share it, from their first message until the last of them ends."""

    def __init__(self) -> None:
        self._mutex = threading.Lock()
        self._input: socket.socket | None = None
        self._program: _detached.Program | None = None
        self._workers: set[Standby] = set()
        self._restart_at, self._read_at, self._has_warned = 0.0, 0.0, False
        self._python = _interpreter()

    def update(self, worker: Standby, locks: Mapping[str, object]) -> None:
        halt_if_inherited()
        with self._mutex:
            while self._python is not None and (self._input is not None or self._restart_at <= time.monotonic()):
                try:
                    if self._input is None:
                        self._start()
                    if worker not in self._workers:
                        self._send(worker, "open", worker.target())
                        self._workers.add(worker)
                    self._send(worker, "update", locks)
                    if self._read_at <= time.monotonic():
                        self._log_output()
                    return
                except Exception as error:
                    self._end()
                    if not self._has_warned:
                        log.warning("without the standby process, a handler that holds the GIL keeps locks from being renewed: %s", error)
                    self._has_warned = True

    def leave(self, worker: Standby) -> None:
        halt_if_inherited()
        with self._mutex:
            if worker not in self._workers:
                return
            self._workers.remove(worker)
            if self._workers:
                with suppress(OSError):
                    return self._send(worker, "close", None)
            self._end()
            self._restart_at = 0.0

    def _start(self) -> None:
        self._restart_at = time.monotonic() + _RESTART_INTERVAL
        self._input, theirs = socket.socketpair()
        self._input.settimeout(_SEND_TIMEOUT)
        with theirs:
            link, target = f"{os.path.realpath('/proc/self')}/fd/{self._input.fileno()}", ""
            with suppress(OSError):
                target = os.readlink(link)
            self._program = _detached.Program(str(self._python), [str(_PROGRAM), str(os.getpid()), link, target])
            self._program.start(theirs, _SEND_TIMEOUT)

    def _log_output(self) -> None:
        self._read_at = time.monotonic() + _OUTPUT_INTERVAL
        if self._input is not None and (output := _detached.available(self._input, 2**16).strip()):
            log.warning("the standby process reports: %s", output.decode(errors="replace"))

    def _send(self, worker: Standby, action: str, argument: object) -> None:
        assert self._input is not None
        self._input.sendall(to_json([id(worker), action, argument]) + b"\n", getattr(socket, "MSG_NOSIGNAL", 0))

    def _end(self) -> None:
        self._log_output()
        if self._input is not None:
            # Unlike `close`, this ends its input even if a forked process has a copy.
            with suppress(OSError):
                self._input.shutdown(socket.SHUT_RDWR)
            self._input.close()
        if self._program is not None:
            self._program.end(_SEND_TIMEOUT)
        self._input, self._program = None, None
        self._workers.clear()


_PROCESS = PerProcess(_Process)
