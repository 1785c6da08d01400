"""Stops all consumers of a process on a signal that the program does not handle itself."""

import os
import signal
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

from ._lifetime import SHUTDOWN_POLL_INTERVAL, Consumer, are_busy
from ._sender import flush_at_exit
from ._threads import PerProcess

_DEFAULTS: dict[int, Any] = {signal.SIGINT: signal.default_int_handler, signal.SIGTERM: signal.SIG_DFL}


def in_main_thread() -> bool:
    return threading.current_thread() is threading.main_thread()


class Shutdown:
    """Postpones the usual effect of a signal until the consumers have finished their work.

    If the main thread is blocked in a consumer, that call then raises. Otherwise SIGTERM then ends the process.
    """

    def __init__(self) -> None:
        self.consumers: set[Consumer] = set()
        self._exit: BaseException | None = None
        self._is_blocked = self.is_terminating = False
        self._watchers = 0

    def is_exiting(self) -> bool:
        """A program that catches the exception may start new consumers."""
        return self._exit is not None and (self._is_blocked or not threading.main_thread().is_alive())

    def has_begun(self) -> bool:
        return self.is_terminating or self.is_exiting()

    @contextmanager
    def watching(self, *numbers: int) -> Iterator[None]:
        """Takes over those signals that have their default handler. Python lets only the main thread do so."""
        if not in_main_thread():
            yield
            return
        self._watchers += 1
        try:
            for number in numbers:
                if signal.getsignal(number) is _DEFAULTS[number]:
                    # Some hosts run Python outside the process's main thread.
                    with suppress(ValueError):
                        signal.signal(number, _handle)
            yield
        finally:
            self._watchers -= 1
            if not self._watchers:
                _restore_defaults()

    def block_main_thread(self, start: Callable[[], None], wait: Callable[[], None]) -> None:
        """Runs a blocking consumer. The first signal raises nothing at once, because under gevent that could hit any greenlet."""
        try:
            self._exit, self._is_blocked = None, True
            with self.watching(*_DEFAULTS):
                try:
                    start()
                    wait()
                except (SystemExit, KeyboardInterrupt) as error:
                    # The program's own handler has raised it, or it is the second signal.
                    self._interrupt(error)
                while self._exit is not None and are_busy(self.consumers):
                    time.sleep(SHUTDOWN_POLL_INTERVAL)
        finally:
            if self._exit is not None:
                for consumer in self.consumers.copy():
                    consumer.is_abandoned = True
            self._is_blocked = False
        if self._exit is not None:
            raise self._exit

    def _interrupt(self, error: BaseException) -> None:
        if self._exit is not None:
            raise self._exit
        self._exit = error

    def signalled(self, number: int) -> None:
        if self._is_blocked:
            self._interrupt(KeyboardInterrupt() if number == signal.SIGINT else SystemExit(128 + number))
        # A newer handler of the program may call the one that it has replaced. It then decides itself when to exit.
        elif signal.getsignal(number) is _handle:
            signal.signal(number, _DEFAULTS[number])
            self.is_terminating = self.is_terminating or number == signal.SIGTERM
            if number != signal.SIGTERM or not are_busy(self.consumers):
                signal.raise_signal(number)

    async def terminate_if_due(self, sleep: Callable[[float], Awaitable[None]]) -> None:
        """Called by each consumer that has ended. It does not return after a postponed SIGTERM."""
        if not self.is_terminating:
            return
        while are_busy(self.consumers):
            await sleep(SHUTDOWN_POLL_INTERVAL)
        flush_at_exit()
        signal.raise_signal(signal.SIGTERM)
        # The first process of a container survives that.
        os._exit(128 + signal.SIGTERM)


SHUTDOWN = PerProcess(Shutdown)


def _handle(number: int, _: object) -> None:
    SHUTDOWN.get().signalled(number)


def _restore_defaults() -> None:
    for number, default in _DEFAULTS.items():
        if signal.getsignal(number) is _handle:
            with suppress(ValueError):
                signal.signal(number, default)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_restore_defaults)
