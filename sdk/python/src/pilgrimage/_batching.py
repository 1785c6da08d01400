"""The rules of a producer: lanes, batches and bad records. No I/O: the time comes in as a value.

Each partition has a lane, with one batch in flight under an idempotency key. That keeps the order of every key across retries,
and a partition that is unavailable holds up only its own lane. The node still places each record. If the producer's partition
count is outdated or unknown, a lane therefore serves several partitions, and no record goes to a wrong one.

Small batches of several lanes leave together, in a bundle.
"""

import math
from collections import deque
from collections.abc import Callable
from operator import attrgetter

from . import _wire
from ._errors import InvalidError, PilgrimageError, UnavailableError
from ._partitioner import idempotency_key_for, partition_of
from ._raw_values import Serialised, json_size

MAX_BATCH_BYTES = 16 * 2**20
_MAX_BATCH_RECORDS = 10_000
# What Python needs to hold a record, besides its bytes.
_RECORD_OVERHEAD = 160
# More requests at once would only make the batches smaller. Those that are slow count towards the second limit alone.
_MAX_PROMPT_REQUESTS = 8
_MAX_REQUESTS = 256
_SLOW_AFTER = 0.5
# A request costs as much as hundreds of records. While this many wait, lanes take turns for up to this long, and so fill up.
_BUSY_RECORDS = 100
_MAX_TURN_WAIT = 0.25
_MAX_REFRESH_BACKOFF = 60.0
# A node names the stored records of a failed write only up to this count.
_BUNDLE_RECORDS = 1000


class Entry:
    """A record. `target` is the partition that it names, or else its key."""

    __slots__ = ("_number", "_record", "_result", "_size", "_target")

    def __init__(self, record: Serialised, target: int | str | bytes | None) -> None:
        self._record, self._target, self._number = record, target, 0
        self._size = json_size(record) + _RECORD_OVERHEAD
        self._result: _wire.Position | PilgrimageError | None = None


class Batch:
    """Records of one lane, which are sent in parts around those that are bad. The batches of a bundle have the same `departure`."""

    def __init__(self, entries: list[Entry], lane: int, partitions: int, began: float, departure: int) -> None:
        self.entries, self.lane, self.began, self.departure, self._partitions = entries, lane, began, departure, partitions
        self.results: dict[Entry, _wire.Position | PilgrimageError] = {}
        self.movable = all(entry._target is None for entry in entries)
        # The error that ended the batch, unless that was the fault of one record.
        self.error: PilgrimageError | None = None
        # The last part is next. One with a key is a retry of a request that may be stored.
        self._parts: list[tuple[list[Entry], str | None]] = [(entries, None)]
        self._key = ""

    def request(self, unique: Callable[[], str]) -> tuple[list[Serialised], str] | None:
        """The records and the idempotency key of the next request, if there is one."""
        if not self._parts:
            return None
        entries, key = self._parts[-1]
        keyless = any(entry._target is None for entry in entries)
        self._key = key or (idempotency_key_for(self.lane, self._partitions, unique()) if keyless else unique())
        return [entry._record for entry in entries], self._key

    def stored(self, positions: list[_wire.Position]) -> None:
        self.results.update(zip(self._parts[-1][0], positions, strict=True))
        self._parts.pop()

    def failed(self, error: PilgrimageError) -> None:
        entries, retried_key = self._parts.pop()
        if retried_key is not None:
            error.outcome = "unknown"
        bad = error.problem.get("record") if error.problem else None
        if bad is None and len(entries) == 1 and isinstance(error, InvalidError):
            bad = 0
        if bad is None and (error.status != 413 or error.outcome != "refused"):
            self.results.update(dict.fromkeys(entries, error))
            self.error, self._parts = error, []
            return
        before, after = [], entries
        if bad is not None:
            self.results[entries[bad]] = error
            before, after = entries[:bad], entries[bad + 1 :]
        if error.outcome == "refused":
            # Halving keeps a batch with many bad records from being sent whole for each of them.
            half = len(after) // 2
            self._parts += [(part, None) for part in (after[half:], after[:half], before) if part]
        elif before or after:
            # An earlier attempt may be stored. Under the same key, the node appends no record twice.
            self._parts.append((before + after, self._key))

    def abandon(self, error: PilgrimageError) -> None:
        """Ends the batch after a failure of the producer itself."""
        self.results = {entry: self.results.get(entry, error) for entry in self.entries}
        self.error, self._parts = error, []


class _Lane:
    __slots__ = ("due", "queue", "sending", "size")

    def __init__(self) -> None:
        self.queue: deque[Entry] = deque()
        self.size, self.due = 0, 0.0
        self.sending: Batch | None = None

    def oldest(self) -> int:
        return (self.queue[0] if self.sending is None else self.sending.entries[0])._number


class Buffer:
    """The records of a producer that have no result yet. They are numbered from 0 in the order in which they came."""

    def __init__(self, linger: float, batch_bytes: int, buffer_bytes: int, first_lane: int, bundles: bool) -> None:
        self._linger, self._batch_bytes, self._buffer_bytes, self._bundles = linger, batch_bytes, buffer_bytes, bundles
        # Only those that have records.
        self._lanes: dict[int, _Lane] = {}
        self.added = self.finished = self._size = self._urgent = 0
        # A new partition count takes effect once nothing is in flight.
        self._partitions = self._next_partitions = 1
        self._refreshed, self._outdated, self._refresh_at, self._refresh_backoff = False, False, -math.inf, 1.0
        self._keyless_lane: int | None = None
        self._rotation = first_lane

    def fits(self, entry: Entry) -> bool:
        """An empty buffer takes any record."""
        return self._size + entry._size <= self._buffer_bytes or not self._lanes

    def add(self, entry: Entry, now: float) -> bool:
        """Returns whether a batch may be due sooner than before."""
        entry._number = self.added
        self.added += 1
        return self._enqueue(entry, now + self._linger)

    def _enqueue(self, entry: Entry, due: float) -> bool:
        number, size = self._lane_for(entry._target), entry._size
        lane = self._lanes.get(number) or _Lane()
        if first := not lane.queue:
            lane.due = due
        # No call comes between these changes, so a signal handler sees all of them or none.
        self._lanes[number] = lane
        self._size += size
        lane.size += size
        lane.queue.append(entry)
        if lane.size - size <= self._batch_bytes < lane.size or len(lane.queue) == _MAX_BATCH_RECORDS:
            self._keyless_lane = None
            return True
        return first

    def _lane_for(self, target: int | str | bytes | None) -> int:
        partitions = self._partitions
        if target is not None:
            if isinstance(target, int):
                self._outdated |= target >= partitions or not self._refreshed
                return target % partitions
            if partitions > 1:
                return partition_of(target, partitions)
            self._outdated |= not self._refreshed
        if partitions == 1:
            return 0
        if (lane := self._keyless_lane) is None:
            # The next lane that is idle, or else the one that is least behind.
            turn = ((self._rotation + step) % partitions for step in range(1, partitions + 1))
            if (lane := next((number for number in turn if number not in self._lanes), None)) is None:
                lane = max(self._lanes, key=lambda number: self._lanes[number].oldest())
            self._keyless_lane = self._rotation = lane
        return lane

    def hurry(self) -> int:
        """Ends the linger of the records so far, and returns their number."""
        self._urgent = self.added
        return self.added

    def empty(self) -> bool:
        return not self._lanes

    def has_finished(self, count: int) -> bool:
        """Whether the first `count` records have their results."""
        return all(lane.oldest() >= count for lane in self._lanes.values())

    def needs_partitions(self, now: float) -> bool:
        return self._outdated and now >= self._refresh_at

    def learn_partitions(self, partitions: int | None, now: float) -> None:
        """Takes the topic's partition count, or `None` if it could not be found."""
        changed = partitions not in (None, self._next_partitions)
        self._next_partitions = partitions or self._next_partitions
        self._refresh_backoff = 1.0 if changed else min(2 * self._refresh_backoff, _MAX_REFRESH_BACKOFF)
        self._refreshed, self._outdated, self._refresh_at = True, False, now + self._refresh_backoff

    def take(self, now: float) -> list[Batch] | float:
        """The batches of the next request, or else the time to wait unless something changes."""
        flying = {lane.sending.departure: lane.sending.began + _SLOW_AFTER - now for lane in self._lanes.values() if lane.sending}.values()
        if self._next_partitions != self._partitions:
            if flying:
                return math.inf
            self._repartition()
        if len(flying) >= _MAX_REQUESTS:
            return math.inf
        if len(prompt := [left for left in flying if left > 0]) >= _MAX_PROMPT_REQUESTS:
            return min(prompt)
        waiting = {number: lane for number, lane in self._lanes.items() if lane.sending is None}
        busy = prompt and sum(len(lane.queue) for lane in waiting.values()) >= _BUSY_RECORDS
        horizon = now - _MAX_TURN_WAIT if busy else now
        if not (due := [number for number, lane in waiting.items() if self._is_due(lane, horizon)]):
            return min((lane.due - horizon for lane in waiting.values()), default=math.inf)
        number = min(due, key=lambda number: waiting[number].oldest())
        departure = waiting[number].oldest()
        return [self._take_batch(number, now, departure) for number in self._bundled(number, waiting)]

    def _bundled(self, first: int, waiting: dict[int, _Lane]) -> list[int]:
        """The lanes whose records fit into one request. Those without a key need their own, whose idempotency key chooses their partition."""
        numbers: list[int] = []
        count = size = 0
        for number in (first, *waiting.keys() - {first}) if self._bundles and len(waiting) > 1 else ():
            lane = waiting[number]
            if count + len(lane.queue) <= _BUNDLE_RECORDS and size + lane.size <= self._batch_bytes and all(entry._target is not None for entry in lane.queue):
                numbers.append(number)
                count, size = count + len(lane.queue), size + lane.size
            elif number == first:
                break
        return numbers or [first]

    def _take_batch(self, number: int, now: float, departure: int) -> Batch:
        lane = self._lanes[number]
        entries = [lane.queue.popleft()]
        size = entries[0]._size
        while lane.queue and size + lane.queue[0]._size <= self._batch_bytes and len(entries) < _MAX_BATCH_RECORDS:
            size += lane.queue[0]._size
            entries.append(lane.queue.popleft())
        lane.size -= size
        lane.sending = Batch(entries, number, self._partitions, now, departure)
        if number == self._keyless_lane:
            self._keyless_lane = None
        return lane.sending

    def _is_due(self, lane: _Lane, now: float) -> bool:
        return lane.due <= now or lane.oldest() < self._urgent or lane.size > self._batch_bytes or len(lane.queue) >= _MAX_BATCH_RECORDS

    def _repartition(self) -> None:
        lanes, self._lanes, self._size = self._lanes.values(), {}, 0
        self._partitions, self._keyless_lane = self._next_partitions, None
        due = min((lane.due for lane in lanes), default=0)
        for entry in sorted((entry for lane in lanes for entry in lane.queue), key=attrgetter("_number")):
            self._enqueue(entry, due)

    def finish(self, batch: Batch) -> list[tuple[int, PilgrimageError]]:
        """Gives the records of a batch their results, and returns the number and the error of each that failed."""
        lane, entries, results = self._lanes[batch.lane], batch.entries, batch.results
        if batch.error is not None:
            # The rest of the lane fails too, so that none of it overtakes the records that failed.
            unsent = UnavailableError(f"not sent, because an earlier record failed: {batch.error}", "not_sent", outcome="refused", retryable=True)
            entries = [*entries, *lane.queue]
            results = {entry: results.get(entry, unsent) for entry in entries}
            lane.queue.clear()
            lane.size = 0
        failures = []
        for entry in entries:
            result = entry._result = results[entry]
            entry._record, entry._target = b"", None
            self._size -= entry._size
            if isinstance(result, PilgrimageError):
                failures.append((entry._number, result))
            elif result["partition"] != batch.lane:
                self._outdated = True
        self.finished += len(entries)
        lane.sending = None
        if not lane.queue:
            del self._lanes[batch.lane]
        if (keyless := self._lanes.get(-1 if self._keyless_lane is None else self._keyless_lane)) and keyless.sending:
            # That lane may be stuck, and this one is not.
            self._keyless_lane = None
        return failures
