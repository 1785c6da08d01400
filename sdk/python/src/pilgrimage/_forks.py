"""Stops the package's threads in a forked child. Under gevent they are greenlets, which survive a fork."""

import os
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any

# By thread id: the process that started it, and its greenlet. Empty without gevent.
_GREENLETS: dict[int, tuple[int, Any]] = {}


class _Forked(BaseException):
    """Interrupts a greenlet's wait, so that it does not read a response that is meant for the parent."""


def new_thread(job: Callable[[], object], name: str) -> threading.Thread:
    """A daemon thread that will run only in this process."""
    # A greenlet whose wait had already ended at the fork runs before it can be interrupted.
    halt_if_inherited()
    process = os.getpid()

    def run() -> None:
        monkey = sys.modules.get("gevent.monkey")
        if monkey is not None and monkey.is_module_patched("threading"):
            _GREENLETS[threading.get_ident()] = process, sys.modules["gevent"].getcurrent()
        try:
            halt_if_inherited()
            job()
        finally:
            halt_if_inherited()
            _GREENLETS.pop(threading.get_ident(), None)

    return threading.Thread(target=run, name=name, daemon=True)


def halt_if_inherited() -> None:
    """Never returns in a thread of the parent process. Ending it instead would wake the parent's code that waits for it."""
    while (found := _GREENLETS.get(threading.get_ident())) and found[0] != os.getpid():
        with suppress(_Forked):
            threading.Event().wait()


def can_block() -> bool:
    """gevent runs signal handlers in its hub, which must not wait. Once the interpreter finalizes, no other thread runs again."""
    hub = sys.modules.get("gevent.hub")
    return not sys.is_finalizing() and (hub is None or not isinstance(hub.getcurrent(), hub.Hub))


def _interrupt_inherited() -> None:
    # The thread that forked is the child's own.
    _GREENLETS.pop(threading.get_ident(), None)
    for _, greenlet in list(_GREENLETS.values()):
        if greenlet.parent is sys.modules["gevent"].get_hub():
            greenlet.parent.loop.run_callback(greenlet.throw, _Forked)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_interrupt_inherited)
