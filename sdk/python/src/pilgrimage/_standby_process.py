"""A program that renews the locks whose renewal a worker has missed, as when a handler holds the GIL.

It uses only the standard library, so that it is small and starts quickly. Each line of its input is `[worker, action, argument]`.
"""

import json
import os
import ssl
import sys
import threading
import time
from collections import deque
from http.client import HTTPException
from typing import Any, NamedTuple
from urllib import request

_POLL_INTERVAL = 0.1
_MAX_RENEWALS = 1000


class Owner(NamedTuple):
    """The process of the workers. Where there is a /proc, `link` is its end of the input, and points to `target`."""

    pid: int
    link: str
    target: str

    def is_stopped(self) -> bool:
        """A worker that is suspended must lose its messages to the others."""
        return self._state() == b"T"

    def is_gone(self) -> bool:
        """The input can stay open after its death or its `exec`, because other processes may have its descriptors."""
        try:
            os.kill(self.pid, 0)
            return bool(self.target) and os.readlink(self.link) != self.target
        except PermissionError:
            return self._state() == b"Z"
        except OSError:
            return True

    def _state(self) -> bytes:
        try:
            with open(f"{self.link.partition('/fd/')[0]}/stat", "rb") as status:
                return status.read().rpartition(b")")[2].split()[0]
        except OSError:
            return b""


def _tls_context(trust: dict[str, Any]) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    for name, value in trust["settings"].items():
        setattr(context, name, value)
    if trust["authorities"] is None:
        context.load_default_certs()
    elif trust["authorities"]:
        context.load_verify_locations(cadata=trust["authorities"])
    return context


class Renewer:
    """The locks of one worker."""

    def __init__(self, owner: Owner, urls: list[str], proxies: dict[str, tuple[str, dict[str, str]] | None], headers: dict[str, str], trust: dict[str, Any] | None) -> None:
        self._owner, self._urls, self._proxies, self._headers, self._trust = owner, deque(urls), proxies, headers, trust
        self._context: ssl.SSLContext | None = None
        self._mutex = threading.Lock()
        # By token: the duration, and when it began.
        self._locks: dict[str, tuple[float, float]] = {}
        self._has_warned = False
        self.closed = threading.Event()

    def update(self, locks: dict[str, tuple[float, float] | None]) -> None:
        with self._mutex:
            for token, lock in locks.items():
                if lock is None:
                    self._locks.pop(token, None)
                else:
                    self._locks[token] = lock

    def run(self) -> None:
        while not self.closed.wait(_POLL_INTERVAL):
            if self._owner.is_gone():
                os._exit(0)
            now = time.monotonic()
            with self._mutex:
                due = [(token, duration) for token, (duration, since) in self._locks.items() if since + duration / 2 <= now]
            if due and not self._owner.is_stopped():
                self._renew(dict(due[:_MAX_RENEWALS]), now)

    def _renew(self, durations: dict[str, float], now: float) -> None:
        renewals = [{"token": token, "lock": f"{round(duration * 1000)}ms"} for token, duration in durations.items()]
        timeout = min(max(min(durations.values()) / 6, 1), 30)
        try:
            lost = self._post(self._urls[0], {"renew": renewals}, timeout)["lost"]
        except (OSError, HTTPException, ValueError, KeyError, TypeError) as error:
            if not self._has_warned:
                print(f"it could not renew locks at {self._urls[0]}: {error}", file=sys.stderr)
            self._has_warned = True
            self._urls.rotate(-1)
            self.closed.wait(timeout / 10)
            return
        with self._mutex:
            self._locks.update({token: (duration, now) for token, duration in durations.items() if token in self._locks})
        self.update(dict.fromkeys(lost))

    def _post(self, url: str, body: object, timeout: float) -> Any:
        # Unlike the default opener, this one follows no redirect, which would pass on the credentials.
        opener = request.OpenerDirector()
        for handler in (request.HTTPHandler(), request.UnknownHandler(), request.HTTPErrorProcessor(), request.HTTPDefaultErrorHandler()):
            opener.add_handler(handler)
        if self._trust is not None:
            self._context = self._context or _tls_context(self._trust)
            opener.add_handler(request.HTTPSHandler(context=self._context))
        address, credentials = self._proxies[url] or (None, {})
        post = request.Request(url, json.dumps(body).encode(), self._headers | credentials)
        if address is not None:
            post.set_proxy(address, "http")
        with opener.open(post, timeout=timeout) as response:
            return json.load(response)


def main(owner: Owner) -> None:
    renewers: dict[int, Renewer] = {}
    while (line := sys.stdin.buffer.readline()).endswith(b"\n"):
        worker, action, argument = json.loads(line)
        if action == "open":
            renewers[worker] = Renewer(owner, **argument)
            threading.Thread(target=renewers[worker].run, daemon=True).start()
        elif action == "update":
            renewers[worker].update(argument)
        else:
            renewers.pop(worker).closed.set()


if __name__ == "__main__":
    main(Owner(int(sys.argv[1]), *sys.argv[2:]))
