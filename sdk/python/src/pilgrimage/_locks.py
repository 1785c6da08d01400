"""The rules of a worker's locks and acknowledgements. No I/O: the time comes in as a value."""

import math
from dataclasses import dataclass
from itertools import islice
from typing import NamedTuple

from . import _wire
from ._outcomes import Outcome, Reject, Retry, Snooze, shortened
from ._records import json_list, to_json
from ._time import Duration, duration_text

MAX_ACKNOWLEDGEMENTS = 1_000
MAX_RESULT_BYTES = 2**18
# Keeps a request below the node's limit of 1 MiB, even if JSON must escape every byte of its reasons.
_MAX_BYTES = 3 * 2**18
_REASON_BYTES = 6 * 1024


class Result(NamedTuple):
    """Accepts a job, and stores `field`, which is its `"value":…` or `"error":…` in JSON."""

    id: str
    field: bytes
    has_progress: bool


Verdicts = dict[str, Outcome | Result | None]
"""By token. `None` accepts a message."""


def results_in(verdicts: Verdicts) -> dict[str, Result]:
    return {token: verdict for token, verdict in verdicts.items() if isinstance(verdict, Result)}


def renewal(token: str, duration: Duration) -> _wire.Renew:
    return {"token": token, "lock": duration_text(duration)}


def release(token: str, retry: Retry) -> _wire.Release:
    entry: _wire.Release = {"token": token, "delay": None if retry.delay is None else duration_text(retry.delay)}
    if retry.reason:
        entry["reason"] = shortened(retry.reason)
        if retry._stack:
            entry["stack"] = retry._stack
    return entry


def _rejection(token: str, reject: Reject) -> _wire.Reject:
    entry: _wire.Reject = {"token": token, "reason": shortened(reject)}
    if entry["reason"] and reject._stack:
        entry["stack"] = reject._stack
    return entry


def snooze(token: str, outcome: Snooze) -> _wire.Snooze:
    entry: _wire.Snooze = {"token": token, "delay": duration_text(outcome.delay), "whole_key": outcome.whole_key}
    if outcome.reason:
        entry["reason"] = shortened(outcome.reason)
    return entry


def _completion(token: str, result: Result) -> bytes:
    return b'{"token":%b,"id":%b,"has_progress":%b,%b}' % (to_json(token), to_json(result.id), b"true" if result.has_progress else b"false", result.field)


def acknowledgement(verdicts: Verdicts, renewals: list[_wire.Renew]) -> bytes:
    """The body of a request."""
    request: _wire.AcknowledgeRequest = {"accept": [], "release": [], "reject": [], "renew": renewals}
    completions = []
    for token, verdict in verdicts.items():
        if verdict is None:
            request["accept"].append(token)
        elif isinstance(verdict, Result):
            completions.append(_completion(token, verdict))
        elif isinstance(verdict, Retry):
            request["release"].append(release(token, verdict))
        elif isinstance(verdict, Snooze):
            request.setdefault("snooze", []).append(snooze(token, verdict))
        else:
            request["reject"].append(_rejection(token, verdict))
    return with_field(to_json(request), b"complete", json_list(completions)) if completions else to_json(request)


def with_field(body: bytes, name: bytes, value: bytes) -> bytes:
    """Adds JSON to an object that is not empty."""
    return b'%b,"%b":%b}' % (body[:-1], name, value)


def _size(verdict: Outcome | Result | None) -> int:
    if isinstance(verdict, Result):
        return len(verdict.id) + len(verdict.field)
    if isinstance(verdict, Reject) or (isinstance(verdict, Retry) and verdict.reason):
        return _REASON_BYTES + (len(to_json(verdict._stack)) if verdict._stack else 0)
    return 0


@dataclass
class _Lock:
    duration: float
    interval: float
    renew_at: float


class Locks:
    """By token: the locks of running handlers, and the verdicts that no request has taken."""

    def __init__(self, max_renewal_interval: float = math.inf) -> None:
        self._max_interval = max_renewal_interval
        self._held: dict[str, _Lock] = {}
        self.verdicts: Verdicts = {}

    def acquired(self, token: str, duration: float, now: float) -> None:
        interval = min(duration / 3, self._max_interval)
        self._held[token] = _Lock(duration, interval, now + interval)

    def forget(self, token: str) -> None:
        """Ends the renewals of a message that needs no acknowledgement."""
        self._held.pop(token, None)

    def handled(self, token: str, verdict: Outcome | Result | None) -> None:
        """A result may need many attempts, so its lock is renewed until it is stored. That of a retry or a snooze is renewed until it is taken."""
        if not isinstance(verdict, Result | Retry | Snooze):
            self._held.pop(token, None)
        self.verdicts[token] = verdict

    def next_renewal(self, now: float) -> float | None:
        """The time until one is due, if one will be."""
        return min((max(lock.renew_at - now, 0) for lock in self._held.values()), default=None)

    def timeout(self, longest: float) -> float:
        """A node that hangs must be given up while the locks still hold."""
        return min([longest, *(max(lock.duration / 3, 1) for lock in self._held.values())])

    def renewals(self, now: float, beside: Verdicts) -> list[_wire.Renew]:
        """Locks that are nearly due go along, so that renewals share requests."""
        due = ((token, lock) for token, lock in self._held.items() if lock.renew_at <= now + lock.interval / 2 and token not in beside)
        renewals = []
        for token, lock in islice(due, MAX_ACKNOWLEDGEMENTS):
            renewals.append(renewal(token, lock.duration))
            lock.renew_at = now + lock.interval
        return renewals

    def take(self, only_final: bool = False) -> Verdicts:
        """The verdicts for one request. `only_final` leaves the retries and the snoozes."""
        tokens, size = [], 0
        ready = (item for item in self.verdicts.items() if not (only_final and isinstance(item[1], Retry | Snooze)))
        for token, verdict in islice(ready, MAX_ACKNOWLEDGEMENTS):
            if (size := size + _size(verdict)) > _MAX_BYTES:
                break
            tokens.append(token)
            if not isinstance(verdict, Result):
                self.forget(token)
        return {token: self.verdicts.pop(token) for token in tokens}

    def restore(self, verdicts: Verdicts) -> None:
        """Their request has failed."""
        self.verdicts = verdicts | self.verdicts
