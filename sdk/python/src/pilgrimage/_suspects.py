"""The rules by which a job that may have killed its last worker runs alone. No I/O. `sdk/isolation.json` has the cases that all clients share.

A node marks such a job as a suspect. If it kills this process too, no other job loses a delivery.
"""

from collections.abc import Sequence
from typing import Literal, NamedTuple

# A handler that has run for so long is presumed harmless, which bounds every wait.
_YOUNG = 60.0
_SPREAD_PER_ATTEMPT = 0.5
_MAX_SPREAD = 300.0

Action = Literal["run", "hold", "snooze", "spread"]
"""A job that is held begins when `may_begin` says so. `snooze` gives it back at once, and `spread` for a random time."""


class Held(NamedTuple):
    """A job whose lock the process has. `ran` is 0 until its handler begins."""

    is_suspect: bool
    ran: float


class Arrival(NamedTuple):
    is_suspect: bool
    is_last: bool


def _young(held: Sequence[Held]) -> list[Held]:
    return [job for job in held if job.ran < _YOUNG]


def admit(held: Sequence[Held], arrivals: Sequence[Arrival]) -> tuple[list[Action], bool]:
    """What becomes of the jobs of one response, and whether the process must drain, so that it can hold a suspect that it gives back."""
    young = _young(held)
    has_suspect, drains = any(job.is_suspect for job in young), False
    actions: dict[int, Action] = {}
    for index, job in enumerate(arrivals):
        if not job.is_suspect:
            continue
        if has_suspect:
            actions[index] = "spread"
        elif job.is_last and young:
            # A crash of one of the others would make it dead.
            actions[index], drains = "snooze", True
        else:
            actions[index], has_suspect = "hold", True
    return [actions.get(index, "snooze" if has_suspect else "run") for index in range(len(arrivals))], drains


def may_acquire(held: Sequence[Held], is_draining: bool) -> bool:
    return not any(is_draining or job.is_suspect for job in _young(held))


def may_begin(others: Sequence[Held], is_quiet: bool) -> bool:
    """Whether the suspect may. A process `is_quiet` if no acquire is under way, and all its verdicts are confirmed."""
    return is_quiet and not _young(others)


def longest_spread(attempt: int) -> float:
    return min(attempt * _SPREAD_PER_ATTEMPT, _MAX_SPREAD)
