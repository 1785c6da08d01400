"""The rules by which callers share the responses that tell them of their jobs' endings. The time comes in as a value.

A feed is such a response. That of a submission stays open for a moment, in case its callers wait. Further callers gather in rounds,
which ask for ids alone. One waiter of a feed reads it for the others.
"""

import copy
import enum
import math
from operator import attrgetter
from typing import Any

from . import _wire
from ._job_lines import JobLines
from ._scopes import Scope, Signal

# It bounds the delay behind a proxy that buffers responses.
SHORT_WAIT = 1.0
# So many callers wait with a request each, which needs no round.
_MAX_DIRECT = 8
_FEED_IDS = 10_000
# Rounds that are not full leave at most this often.
_PACE = 0.05
_SUBMIT_FEEDS = 32
# Each that nobody reads holds a connection, and gateways limit those of a client.
_UNCLAIMED_SUBMIT_FEEDS = 2
_KEEP_SUBMISSION = 5.0
# For the endings in one submission's feed that nobody waits for yet.
_MAX_UNCLAIMED_BYTES = 2**20
_MAX_QUEUES = 1024
_SLACK = 0.05


class Next(enum.Enum):
    """What a waiter does that has not learnt its job's ending."""

    ASK_AGAIN = enum.auto()
    BACK_OFF = enum.auto()
    # A request of its own gets the error that concerns this job.
    GO_ALONE = enum.auto()


class Waiter:
    __slots__ = ("deadline", "id", "is_fresh", "update", "signal")

    def __init__(self, id: str, deadline: float, signal: Signal) -> None:
        self.id, self.deadline, self.signal = id, deadline, signal
        self.is_fresh = True
        self.update: _wire.Job | Next | None = None


class Feed:
    """A round gathers until it is `due`. `ends` is when the node will end the response, and `None` until the request is sent."""

    def __init__(self, route: str, due: float | None = None) -> None:
        self.route, self.due, self.lines = route, due, JobLines()
        self.ends: float | None = None
        self.reader: Waiter | None = None
        self.waiters: dict[Waiter, None] = {}
        # The ids that have no line yet, with their waiters.
        self.pending: dict[str, list[Waiter]] = {}
        # The new jobs that nobody has asked for, with their updates.
        self.unclaimed: dict[str, _wire.Job | Next | None] = {}
        self._unclaimed_bytes = 0

    def add(self, waiter: Waiter) -> None:
        waiter.update = self.unclaimed.pop(waiter.id, None)
        if waiter.update is None:
            self.waiters[waiter] = None
            self.pending.setdefault(waiter.id, []).append(waiter)

    def depart(self, now: float) -> bool:
        """Returns whether all waiters of this round are new, so that it should soon merge with others."""
        self.ends, self.pending = now, {id: waiters for id, waiters in self.pending.items() if waiters}
        is_fresh = all(waiter.is_fresh for waiter in self.waiters)
        for waiter in self.waiters:
            waiter.is_fresh = False
        return is_fresh

    def claim(self, waiter: Waiter) -> bool:
        """Whether a waiter must read. A read cannot be ended at a deadline, so one whose deadline is too near leaves instead."""
        if self.reader is None:
            if self.ends is None or self.ends <= waiter.deadline + _SLACK:
                self.reader = waiter
            else:
                waiter.update = Next.ASK_AGAIN
        return self.reader is waiter

    def expected_end(self, since: float) -> float:
        """By when a reader that nothing holds up has an update for a waiter that came at `since`, or has sent the request again."""
        return max(since, self.ends or since)

    def tell(self, line: Any, size: int) -> None:
        if "job" in line:
            self._announce(line["job"]["id"], line["job"], size)
        elif "problem" in line:
            self._announce(line.get("id"), Next.BACK_OFF if line["problem"]["retryable"] else Next.GO_ALONE, 0)

    def end(self, step: Next) -> None:
        for id in list(self.pending):
            self._announce(id, step, 0)

    def end_of_response(self, now: float) -> None:
        """A node that stops, or is short of memory, responds early."""
        self.end(Next.BACK_OFF if self.ends is not None and now + _SLACK < self.ends else Next.ASK_AGAIN)

    def _announce(self, id: str, update: _wire.Job | Next, size: int) -> None:
        if id in self.unclaimed:
            self._unclaimed_bytes += size
            self.unclaimed[id] = update if self._unclaimed_bytes <= _MAX_UNCLAIMED_BYTES else Next.ASK_AGAIN
        for number, waiter in enumerate(self.pending.pop(id, ())):
            if waiter in self.waiters:
                del self.waiters[waiter]
                waiter.update = copy.deepcopy(update) if number else update
                waiter.signal.set()

    def remove(self, waiter: Waiter) -> None:
        self.waiters.pop(waiter, None)
        if waiter in (others := self.pending.get(waiter.id, [])):
            others.remove(waiter)
        if self.reader is waiter:
            self.reader = None
        if self.reader is None and self.waiters:
            # The newest is likely to stay longest.
            next(reversed(self.waiters)).signal.set()

    def is_idle(self) -> bool:
        return self.reader is None and not self.waiters


class Feeds:
    """The feeds of one scope. The caller must close the feeds that a method returns."""

    def __init__(self, scope: Scope) -> None:
        self._mutex, self.direct = scope.mutex, 0
        # The routes of the queues whose submissions should wait too.
        self._awaited: set[str] = set()
        # With the time at which each expires, oldest first. One whose request is under way never does.
        self._submissions: dict[Feed, float] = {}
        self._by_id: dict[tuple[str, str], Feed] = {}
        # By route and topic, because a node checks the rights for all ids together.
        self._gathering: dict[tuple[str, str], Feed] = {}
        self._probe: Feed | None = None
        self._last_round = -math.inf
        self._is_closed = False

    def note_wait(self, route: str) -> None:
        if route not in self._awaited and len(self._awaited) >= _MAX_QUEUES:
            self._awaited.pop()
        self._awaited.add(route)

    def _idle(self) -> list[Feed]:
        return [feed for feed, expiry in self._submissions.items() if expiry < math.inf and feed.is_idle()]

    def sweep(self, now: float) -> list[Feed]:
        """Gives up the submissions that have expired. Their program seems not to wait any more."""
        dropped = [feed for feed in self._idle() if self._submissions[feed] <= now]
        for feed in dropped:
            self.drop(feed)
            self._awaited.discard(feed.route)
        return dropped

    def begin_submission(self, route: str) -> Feed | None:
        if route not in self._awaited or len(self._submissions) >= _SUBMIT_FEEDS or len(self._idle()) >= _UNCLAIMED_SUBMIT_FEEDS:
            return None
        feed = Feed(route)
        self._submissions[feed] = math.inf
        return feed

    def submitted(self, feed: Feed, ids: list[str], wait: float, now: float) -> bool:
        """Returns whether the feed is kept."""
        if self._is_closed:
            return False
        feed.ends, feed.unclaimed, feed.pending = now + wait, dict.fromkeys(ids), {id: [] for id in ids}
        self._submissions[feed] = now + _KEEP_SUBMISSION
        self._by_id.update({(feed.route, id): feed for id in ids})
        return True

    def drop(self, feed: Feed) -> None:
        self._submissions.pop(feed, None)
        for id in feed.unclaimed:
            if self._by_id.get((feed.route, id)) is feed:
                del self._by_id[feed.route, id]

    def join(self, route: str, waiter: Waiter, may_gather: bool, probes: bool, now: float) -> Feed | None:
        """Returns `None` if the waiter must send a request of its own, which it then counts in `direct`.

        One that `probes` gets a round to itself, which shows whether a proxy buffers, and ends with its job in any case.
        """
        feed = self._by_id.pop((route, waiter.id), None)
        if feed is not None and now < self._submissions[feed]:
            feed.add(waiter)
            return feed
        if may_gather and probes and self._probe is None:
            feed = self._probe = Feed(route)
            feed.add(waiter)
            return feed
        if not may_gather or self.direct < _MAX_DIRECT:
            self.direct += 1
            return None
        name = route, waiter.id.partition(":")[0]
        feed = self._gathering[name] = self._gathering.get(name) or Feed(route, self._last_round + _PACE)
        feed.add(waiter)
        if len(feed.pending) >= _FEED_IDS:
            del self._gathering[name]
            feed.due = now
        return feed

    def seal(self, feed: Feed, now: float) -> None:
        """Closes a round to further waiters. The one that stays longest sends it, since all must ask again if its sender is cancelled."""
        self._stop_gathering(feed)
        self._last_round, feed.due = now, None
        feed.reader = max(feed.waiters, key=attrgetter("deadline"))
        feed.reader.signal.set()

    def _stop_gathering(self, feed: Feed) -> None:
        name = feed.route, next(iter(feed.pending), "").partition(":")[0]
        if self._gathering.get(name) is feed:
            del self._gathering[name]

    def leave(self, feed: Feed, waiter: Waiter) -> list[Feed]:
        feed.remove(waiter)
        if feed is self._probe:
            self._probe = None
        if not feed.is_idle() or (feed.unclaimed and not self._is_closed):
            return []
        self._stop_gathering(feed)
        self.drop(feed)
        return [feed]

    async def close(self) -> None:
        with self._mutex:
            self._is_closed = True
            idle = self._idle()
            for feed in idle:
                self.drop(feed)
        for feed in idle:
            await feed.lines.close()


def until_merge(now: float) -> float:
    """A short wait that ends together with those of other rounds."""
    return 1.5 * SHORT_WAIT - (now + SHORT_WAIT / 2) % SHORT_WAIT
