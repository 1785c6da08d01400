"""The jobs of a test, under a node's rules for priorities, unique names, expiry and children. No I/O, and time passes only when a test says so."""

import heapq
import itertools
import math
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from . import _wire
from ._job_info import job_id
from ._job_options import (
    EXPIRES_HEADER,
    MAX_DELAY_HEADER,
    PRIORITIES,
    UNIQUE_HEADER,
    Destination,
)
from ._job_spawns import CHILDREN_HEADER, PARENT_HEADER
from ._running_job import Attempt
from ._time import seconds

_Name = tuple[str, str, str]


@dataclass(eq=False)
class Entry:
    """A job, or the dead letter of one. Its times are in seconds by the ledger's clock."""

    queue: str
    to: Destination
    record: Any
    job: _wire.Job
    is_letter: bool = False
    failures: int = 0
    progress: list[Any] = field(default_factory=list)
    running: Attempt | None = None
    # Its place in line is by priority, and then by turn.
    rank: int = PRIORITIES.index("normal")
    turn: int = 0
    name: _Name | None = None
    latest_due: float = math.inf
    expires: float = math.inf
    replaced_by: Entry | None = None
    # A parent and its children have `then`, and that has the `children`.
    then: Entry | None = None
    is_child: bool = False
    children: list[Entry] | None = None
    ended_children: int = 0

    def has_ended(self) -> bool:
        return self.job["state"] in ("done", "dead", "cancelled", "replaced", "expired")

    def covering(self) -> Entry:
        """The job that has replaced it last, or else itself."""
        found, passed = self, []
        while found.replaced_by is not None:
            passed.append(found)
            found = found.replaced_by
        for entry in passed:
            entry.replaced_by = found
        return found

    def spawned(self) -> Entry | None:
        """The `then` of a parent."""
        return None if self.is_child else self.then

    def followed(self) -> Entry:
        """The job whose result its id leads to."""
        found = self.covering()
        while (then := found.spawned()) is not None:
            found = then
        return found


def _ms(duration: float) -> int:
    return round(duration * 1000)


class Ledger:
    """Each `now` is the real time in milliseconds, which only dates the jobs."""

    def __init__(self) -> None:
        self.entries: dict[str, Entry] = {}
        self._clock = 0.0
        # It may still hold entries that have ended. The last number orders a replaced job and its successor.
        self._line: list[tuple[int, int, int, Entry]] = []
        self._turns = itertools.count()
        self._waiting: dict[_Name, Entry] = {}
        self._running: set[_Name] = set()

    def submit(self, queue: str, to: Destination, record: Any, now: int) -> Entry:
        entry = self._add(queue, to, record, now)
        if entry.name is not None:
            if (older := self._waiting.get(entry.name)) is not None:
                self._replace(older, entry, now)
            self._waiting[entry.name] = entry
        self._line_up(entry)
        return entry

    def _add(self, queue: str, to: Destination, record: Any, now: int) -> Entry:
        record |= {"topic": to.topic, "partition": 0, "offset": len(self.entries), "timestamp": now}
        id, headers = job_id(to.topic, 0, record["offset"], now), dict(record["headers"])
        job: Any = {name: record[name] for name in ("key", "key_base64") if name in record}
        job |= {"id": id, "task": headers["task"], "submitted_at": now, "unique": headers.get(UNIQUE_HEADER), "parent": headers.get(PARENT_HEADER)}
        job["state"] = "delayed" if headers.keys() & {"deliver-at", "deliver-after"} else "not_reached"
        job["priority"] = None if to.priority == "normal" else to.priority
        self.entries[id] = entry = Entry(queue, to, record, job, rank=PRIORITIES.index(to.priority or "normal"), turn=next(self._turns))
        delay = seconds(headers.get("deliver-after", 0))
        if "deliver-at" in headers:
            delay = max(datetime.fromisoformat(headers["deliver-at"]).timestamp() - now / 1000, 0)
        if UNIQUE_HEADER in headers:
            entry.name = queue, headers["task"], headers[UNIQUE_HEADER]
            if (older := self._waiting.get(entry.name)) is not None and older.latest_due < math.inf:
                entry.latest_due = older.latest_due
            elif MAX_DELAY_HEADER in headers:
                entry.latest_due = self._clock + seconds(headers[MAX_DELAY_HEADER])
            delay = min(delay, entry.latest_due - self._clock)
        if job["state"] == "delayed":
            job["due"] = now + _ms(delay)
        if EXPIRES_HEADER in headers:
            wait = max(delay, 0) + seconds(headers[EXPIRES_HEADER])
            entry.expires, job["expires_at"] = self._clock + wait, now + _ms(wait)
        return entry

    def _replace(self, older: Entry, newer: Entry, now: int) -> None:
        older.replaced_by, newer.rank, newer.turn = newer, min(older.rank, newer.rank), min(older.turn, newer.turn)
        self.end(older, "replaced", now)

    def _line_up(self, entry: Entry) -> None:
        # The end of its name's run lines it up.
        if entry.name not in self._running:
            heapq.heappush(self._line, (entry.rank, entry.turn, next(self._turns), entry))

    def add_letter(self, letter: Entry) -> None:
        letter.turn = next(self._turns)
        self._line_up(letter)

    def first(self) -> Entry | None:
        while self._line and self._line[0][-1].has_ended():
            heapq.heappop(self._line)
        return self._line[0][-1] if self._line else None

    def take(self) -> Entry | None:
        """The next job to run. `release` must follow its attempt."""
        if (entry := self.first()) is not None:
            heapq.heappop(self._line)
            entry.expires = entry.latest_due = math.inf
            if entry.name is not None:
                del self._waiting[entry.name]
                self._running.add(entry.name)
        return entry

    def release(self, entry: Entry, now: int) -> None:
        """A job that has not ended waits again, unless a newer one of its name does."""
        waiting = None if entry.has_ended() else entry
        entry.turn = next(self._turns)
        if entry.name is not None:
            self._running.remove(entry.name)
            if (newer := self._waiting.get(entry.name)) is not None:
                if waiting is not None:
                    self._replace(waiting, newer, now)
                waiting = newer
            if waiting is not None:
                self._waiting[entry.name] = waiting
        if waiting is not None:
            self._line_up(waiting)

    def end(self, entry: Entry, state: _wire.MessageState, now: int) -> None:
        entry.job.update({"state": state, "ended_at": now, "due": None})
        if entry.name is not None and self._waiting.get(entry.name) is entry:
            del self._waiting[entry.name]
        if entry.is_child and entry.then is not None:
            entry.then.ended_children += 1
            self._line_up_if_ready(entry.then)

    def spawn(self, parent: Entry, children: list[Any], then: Any, now: int) -> None:
        def add(call: Any, added: dict[str, str]) -> Entry:
            record = {name: parent.record[name] for name in ("key", "key_base64") if name in parent.record}
            headers = [*map(list, (call["headers"] | {PARENT_HEADER: parent.job["id"]} | added).items())]
            return self._add(parent.queue, parent.to, record | {"value": call["value"], "headers": headers}, now)

        added = [add(child, {}) for child in children]
        parent.then = last = add(then, {CHILDREN_HEADER: str(len(added))})
        last.children = added
        for child in added:
            child.is_child, child.then = True, last
            self._line_up(child)
        self._line_up_if_ready(last)

    def _line_up_if_ready(self, then: Entry) -> None:
        if then.ended_children == len(then.children or ()):
            self._line_up(then)

    def cancel(self, entry: Entry, now: int) -> list[Entry]:
        """Returns the jobs that it has cancelled."""
        last = entry.followed()
        cancelled = [job for job in (last, *(last.children or ())) if not job.has_ended()]
        for job in cancelled:
            self.end(job, "cancelled", now)
        return cancelled

    def advance(self, duration: float, now: int) -> None:
        self._clock += duration
        for entry in self.entries.values():
            if entry.expires <= self._clock and not entry.has_ended():
                self.end(entry, "expired", now)
