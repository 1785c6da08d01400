"""Starts a Python program so that this process does not count it among its children.

A launcher forks and ends, which leaves an orphan. On Linux, the launcher's parent is a clone without an exit signal,
which `wait` does not see and no SIGCHLD announces. If orphans return to this process, that clone stays as the program's parent.
"""

import os
import shlex
import signal
import socket
import sys
import time
from contextlib import suppress
from importlib.machinery import BuiltinImporter
from importlib.util import module_from_spec, spec_from_loader
from typing import Any

_POLL_INTERVAL = 0.002
_STACK_BYTES = 2**18
_CLONE_VM, _CLONE_FILES, _WAIT_FOR_CLONES, _PR_GET_CHILD_SUBREAPER = 0x100, 0x400, 0x40000000, 37

# A terminal or a service manager signals both processes, and an inherited pipe or listening socket would stay open.
_LAUNCHER = """
import os, signal, sys
signal.pthread_sigmask(signal.SIG_SETMASK, (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT))
for standard in range(3):
    os.dup2(int(sys.argv[1]), standard)
os.closerange(3, 2**16)
if sys.argv[2] == "stay":
    os.write(1, b".")
elif os.fork():
    os._exit(0)
os.execv(sys.argv[3], sys.argv[3:])
"""


def start(python: str, arguments: list[str], ours: socket.socket, theirs: socket.socket, timeout: float) -> None:
    """The program's only descriptors are its three standard ones, which are all `theirs`."""
    libc = _libc()
    stays = _adopts_orphans(libc)
    command = [python, "-P", "-S", "-c", _LAUNCHER, str(theirs.fileno()), "stay" if stays else "fork", python, "-P", "-S", *arguments]
    os.set_blocking(theirs.fileno(), True)
    theirs.set_inheritable(True)
    posix, errors = _unpatched("posix"), list[OSError | None]()

    def run() -> None:
        # The clone shares this memory, so it must run none of this process's signal handlers.
        signal.pthread_sigmask(signal.SIG_SETMASK, signal.valid_signals())
        try:
            if libc is None or not _run_in_clone(libc, posix, command):
                # The program may reap it first.
                with suppress(ChildProcessError):
                    posix.waitpid(posix.posix_spawn(python, command, os.environ), 0)
        except OSError as error:
            errors.append(error)
        finally:
            errors.append(None)

    _unpatched("_thread").start_new_thread(run, ())
    deadline = time.monotonic() + timeout
    while not errors and not (stays and available(ours, 1)):
        if deadline < time.monotonic():
            raise TimeoutError("it did not start in time")
        time.sleep(_POLL_INTERVAL)
    if errors and errors[0] is not None:
        raise errors[0]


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
    spec = spec_from_loader(name, BuiltinImporter())
    assert spec is not None
    module = module_from_spec(spec)
    BuiltinImporter.exec_module(module)
    return module


def _libc() -> Any:
    if sys.platform != "linux":
        return None
    try:
        import ctypes

        libc, pointer = ctypes.CDLL(None), ctypes.c_void_p
        libc.malloc.argtypes, libc.malloc.restype, libc.free.argtypes = [ctypes.c_size_t], pointer, [pointer]
        libc.clone.argtypes = [pointer, pointer, ctypes.c_int, ctypes.c_char_p]
    except (ImportError, OSError, AttributeError):
        return None
    return libc


def _adopts_orphans(libc: Any) -> bool:
    """The first process of a container does, and a subreaper."""
    if libc is not None:
        import ctypes

        flag = ctypes.c_int()
        libc.prctl(_PR_GET_CHILD_SUBREAPER, ctypes.byref(flag), 0, 0, 0)
        return os.getpid() == 1 or bool(flag.value)
    return os.getpid() == 1


def _run_in_clone(libc: Any, posix: Any, command: list[str]) -> bool:
    """Returns once the command has ended, or `False` if the host allows no such clone.

    The clone calls `system`, since an `exec` of its own would make it an ordinary child. It copies neither memory nor descriptors.
    It borrows the calling thread's local storage, so that thread must do nothing but wait.
    """
    # Unlike a Python object, this stack outlasts the interpreter.
    if not os.access("/bin/sh", os.X_OK) or not (stack := libc.malloc(_STACK_BYTES)):
        return False
    line = os.fsencode(f"exec {shlex.join(command)}")
    clone: int = libc.clone(libc.system, stack + _STACK_BYTES, _CLONE_VM | _CLONE_FILES, line)
    if clone > 0:
        with suppress(ChildProcessError):
            posix.waitpid(clone, _WAIT_FOR_CLONES)
    libc.free(stack)
    return clone > 0
