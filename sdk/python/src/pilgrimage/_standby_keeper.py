"""Runs a command under a keeper: a child without an exit signal, which `wait` does not see and no SIGCHLD announces.

Linux makes an ordinary child of one that calls `exec`, so the keeper can be no program of its own. It is a fixed list of C calls.
It borrows this address space, because a copy would hold on to every page that the program later changes or frees.
It has its own stack, descriptors and signal handlers, and its calls take no lock and use no static state of libc.
"""

import ctypes
import os
import sys
from collections.abc import Callable, Sequence
from ctypes import c_char_p, c_int, c_long, c_size_t, c_void_p
from typing import Any

WAIT_FOR_CLONES = 0x40000000
_CLONE_VM, _F_SETFD, _PR_SET_NAME, _PR_GET_CHILD_SUBREAPER = 0x100, 2, 15, 37
_SYS_CLOSE_RANGE, _LAST_DESCRIPTOR = 436, 2**32 - 1
# On these machines, glibc's `makecontext` passes whole pointers.
_SYS_WAIT4 = {"x86_64": 61, "aarch64": 260}
_STEP_BYTES = 2**16
_CONTEXT_BYTES = 2**13


class _Context(ctypes.Structure):
    """The beginning of a `ucontext_t`."""

    _fields_ = (("flags", c_long), ("next", c_void_p), ("stack", c_void_p), ("stack_flags", c_int), ("stack_bytes", c_size_t))


def is_subreaper() -> bool:
    flag = c_int()
    ctypes.CDLL(None).prctl(_PR_GET_CHILD_SUBREAPER, ctypes.byref(flag), 0, 0, 0)
    return bool(flag.value)


def run(command: list[str], descriptor: int, wait: Callable[[int, Callable[[], int]], None]) -> bool:
    """Returns once the command has ended, or `False` if the host allows no keeper. `descriptor` becomes the three standard ones.

    `wait` gets the keeper's id, and a function that returns the command's id, which is 0 until it has started.
    The keeper borrows the calling thread's `errno` and signal mask, so that thread must block all signals and only wait.
    """
    libc, wait4 = ctypes.CDLL(None), _SYS_WAIT4.get(os.uname().machine)
    if wait4 is None or sys.maxsize < 2**32 or not hasattr(libc, "gnu_get_libc_version"):
        return False
    if libc.syscall(*map(c_long, (_SYS_CLOSE_RANGE, _LAST_DESCRIPTOR, _LAST_DESCRIPTOR, 0))):
        return False
    pid, arguments = c_int(), _strings([os.fsencode(word) for word in command])
    environment = _strings([name + b"=" + value for name, value in os.environb.copy().items()])
    steps: list[tuple[Any, ...]] = [
        (libc.fcntl, descriptor, _F_SETFD, 0),
        *((libc.dup2, descriptor, standard) for standard in range(3)),
        (libc.syscall, _SYS_CLOSE_RANGE, 3, _LAST_DESCRIPTOR, 0),
        (libc.prctl, _PR_SET_NAME, b"standby-keeper"),
        (libc.posix_spawn, ctypes.byref(pid), os.fsencode(command[0]), 0, 0, arguments, environment),
        (libc.syscall, wait4, -1, 0, 0, 0),
        (libc["_exit"], 0),
    ]
    # Unlike a Python object, this memory outlasts the interpreter. Its last part is the keeper's first stack.
    libc.malloc.restype, size = c_void_p, (len(steps) + 1) * _STEP_BYTES
    if not (memory := libc.malloc(c_size_t(size))):
        return False
    keeper = -1
    if _chain(libc, steps, memory):
        keeper = libc.clone(libc.setcontext, c_void_p(memory + size), _CLONE_VM, c_void_p(memory))
    if keeper > 0:
        wait(keeper, lambda: pid.value)
    libc.free(c_void_p(memory))
    return keeper > 0


def _strings(words: Sequence[bytes]) -> ctypes.Array[c_char_p]:
    return (c_char_p * (len(words) + 1))(*words)


def _chain(libc: ctypes.CDLL, steps: Sequence[tuple[Any, ...]], memory: int) -> bool:
    """Gives each step a context and a stack in `memory`. When its function returns, the next step begins."""
    for index, (function, *arguments) in enumerate(steps):
        address = memory + index * _STEP_BYTES
        ctypes.memset(address, 0, _CONTEXT_BYTES)
        if libc.getcontext(c_void_p(address)):
            return False
        context = _Context.from_address(address)
        context.next, context.stack, context.stack_bytes = address + _STEP_BYTES, address + _CONTEXT_BYTES, _STEP_BYTES - _CONTEXT_BYTES
        libc.makecontext(c_void_p(address), function, len(arguments), *(c_long(value) if isinstance(value, int) else value for value in arguments))
    return True
