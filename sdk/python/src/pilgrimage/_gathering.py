"""The rules by which single writes share requests. No I/O: the time comes in as a value.

While a topic's request is in flight, further calls gather in a batch. One of them leads it: it sends the request and settles the others.
`sdk/sharing.json` has the cases of failure that all clients share.
"""

import copy
import math
import uuid
from collections.abc import Sequence
from typing import Any, Final

from ._errors import PilgrimageError
from ._raw_values import Serialised, plain_json
from ._records import Draft
from ._scopes import Signal
from ._spread import Spread

# A node names the stored records of a failed write only up to this count.
_BATCH_RECORDS = 1000
_BATCH_BYTES = 2**19
_RECORD_BYTES = 2**15
# A batch leaves this long after the one before it at the latest, so that neither a slow partition nor a long link holds it up.
_GATHER_TIMEOUT = 0.01
# After a failure, and beside a request that takes this long, a record that is bound to a partition goes alone.
_ISOLATION_PERIOD = 5.0
_STALL_TIMEOUT = 1.0
# A batch is sent again without each bad record, until it has met so many.
_MAX_BAD_RECORDS = 4
# A node cuts a larger context, or leaves it out, but only if it comes in a request's headers.
_MAX_TRACED_HEADERS = 32
_MAX_TRACESTATE = 512
# Bytes a second, so that the copies of a large batch do not swamp a node that is only slow.
_COPY_RATE = 2**22

ALONE: Final = object()
"""The result of a call that has surely stored nothing, and must send a request of its own."""


class Write:
    """One write. Its `result` is what the node returned for its record, an error, or `ALONE`."""

    __slots__ = ("draft", "partition", "result", "signal", "trace")

    def __init__(self, draft: Draft, trace: dict[str, str], signal: Signal) -> None:
        self.draft, self.trace, self.signal = draft, trace, signal
        self.result: Any = None
        # Where the record goes in a shared request, if its caller has left that open.
        self.partition: int | None = None

    def shared_record(self) -> bytes:
        record = plain_json(self.draft.encoded(self.trace))
        return record if self.partition is None else b'{"partition":%d,%b' % (self.partition, record[1:])


class Batch:
    """Calls that share a request. Once it has left, its records change only if one of them is refused."""

    def __init__(self, overdue: float) -> None:
        # From then on, a call no longer relies on the leader.
        self.overdue = overdue
        # The calls that wait for a result.
        self.calls: dict[Write, None] = {}
        self.leader: Write | None = None
        self.key, self.size = uuid.uuid4().hex, 0
        self.began: float | None = None
        self.records: list[Serialised] = []
        self.trace: dict[str, str] = {}
        self.uncertain = False
        self._sent: list[Write] = []
        self._is_lone, self._bad_records = False, 0

    def seal(self, now: float) -> None:
        self.began, self._sent, self._is_lone = now, list(self.calls), len(self.calls) == 1
        self.trace = self._sent[0].trace if self._is_lone else {}
        self.records = [call.draft.encoded(None) if self._is_lone else call.shared_record() for call in self._sent]

    def copy_for(self, call: Write) -> Batch:
        """The same request, which this call alone sends and waits for. Under the same key, the node stores each record once."""
        del self.calls[call]
        self.uncertain = True
        self.overdue += self.size / _COPY_RATE
        own = copy.copy(self)
        own.calls, own.leader, own._sent = {call: None}, call, list(self._sent)
        return own

    def stored(self, results: Sequence[object]) -> bool:
        """Returns whether each record has a result. Otherwise the response is that of a mock, which expects a request for each call."""
        is_whole = len(results) == len(self._sent)
        for call, result in zip(self._sent, results if is_whole else [ALONE] * len(self._sent), strict=True):
            self._settle(call, result)
        return is_whole

    def fail(self, error: PilgrimageError) -> None:
        for call in list(self.calls):
            self._settle(call, error if call is self.leader else copy.copy(error))

    def attempt_failed(self, error: PilgrimageError) -> bool:
        """Returns whether the leader must end its retries, because it is settled or must send the request again."""
        if self._is_lone:
            return False
        # The node may have cut its wait short, so a partition that is only slow gets another attempt even without retries.
        is_cut_short = not self.uncertain and error.retryable and error.problem is not None and bool(error.problem.get("stored"))
        self.uncertain = self.uncertain or is_cut_short or error.outcome != "refused"
        if self.uncertain and error.outcome == "refused":
            error.outcome = "unknown"
        if error.problem is not None:
            for position in error.problem.get("stored") or ():
                self._settle(self._sent[position["record"]], position)
            bad = error.problem.get("record")
            if bad is not None and not error.retryable and (self.uncertain or self._bad_records < _MAX_BAD_RECORDS):
                self._drop(bad, error)
                return True
        # Calls that would send copies during the retries could no longer tell that nothing is stored.
        if not self.uncertain and (not error.retryable or _may_concern_a_partition(error) or self.overdue < math.inf):
            for call in list(self.calls):
                self._settle(call, ALONE)
        return is_cut_short or (self.leader not in self.calls and (error.retryable or not self.calls))

    def _drop(self, bad: int, error: PilgrimageError) -> None:
        call, own = self._sent.pop(bad), copy.copy(error)
        self.records = self.records[:bad] + self.records[bad + 1 :]
        self._bad_records += 1
        own.problem = error.problem and {**error.problem, "record": 0}
        # If an earlier attempt is stored, the node appends no record twice under the same key.
        self._settle(call, own if self.uncertain else ALONE)
        self.key = self.key if self.uncertain else uuid.uuid4().hex

    def _settle(self, call: Write, result: object) -> None:
        if call in self.calls:
            del self.calls[call]
            call.result = result
            call.signal.set()


def _may_concern_a_partition(error: PilgrimageError) -> bool:
    return error.retryable and error.problem is not None and error.status != 429 and error.code != "not_ready"


def _can_share(call: Write) -> bool:
    if call.trace and (len(call.draft.rest.get("headers", ())) > _MAX_TRACED_HEADERS or len(call.trace.get("tracestate", "")) > _MAX_TRACESTATE):
        return False
    return call.draft.size <= _RECORD_BYTES


class Lane:
    """The batches of one topic and route."""

    def __init__(self, leader_timeout: float) -> None:
        self.spread, self.is_mocked, self._leader_timeout = Spread(), False, leader_timeout
        self._gathering: Batch | None = None
        self._latest: Batch | None = None
        # When each has left, oldest first.
        self._in_flight: dict[Batch, float] = {}
        self._failed_at = -math.inf

    def join(self, call: Write, now: float) -> Batch | None:
        """Returns `None` if the call must go alone."""
        if self.is_mocked or not _can_share(call) or ((call.draft.is_bound or call.partition is not None) and self._isolates(now)):
            return None
        batch = self._gathering = self._gathering or Batch(now + self._leader_timeout)
        batch.calls[call], batch.leader = None, batch.leader or call
        batch.size += call.draft.size
        if len(batch.calls) >= _BATCH_RECORDS or batch.size >= _BATCH_BYTES:
            self._gathering = None
            batch.leader.signal.set()
        return batch

    def _isolates(self, now: float) -> bool:
        return now < self._failed_at + _ISOLATION_PERIOD or next(iter(self._in_flight.values()), now) + _STALL_TIMEOUT < now

    def turn(self, batch: Batch, call: Write, now: float) -> float:
        """How long a call waits before it asks again, unless it is woken. With 0, it must send the batch, or a copy if it does not lead."""
        if batch.leader is not call and now < batch.overdue:
            return batch.overdue - now
        if batch is self._gathering:
            if batch.leader is call and self._latest in self._in_flight and (pause := self._in_flight[self._latest] + _GATHER_TIMEOUT - now) > 0:
                return pause
            self._gathering = None
        if batch.began is None:
            batch.seal(now)
            self._latest, self._in_flight[batch] = batch, now
        return 0

    def attempt_failed(self, error: PilgrimageError, now: float) -> None:
        if _may_concern_a_partition(error):
            self._failed_at = now

    def leave(self, batch: Batch, call: Write) -> None:
        """The call has its result, or was interrupted. Its record is left out unless the batch has left."""
        batch.calls.pop(call, None)
        if not batch.calls:
            self._finish(batch)
        elif batch.leader is call:
            batch.uncertain = batch.uncertain or (call.result is None and batch.began is not None)
            batch.leader = next(reversed(batch.calls))
            batch.leader.signal.set()

    def _finish(self, batch: Batch) -> None:
        self._in_flight.pop(batch, None)
        if batch is self._gathering:
            self._gathering = None
        elif batch is self._latest:
            self._latest = None
            if self._gathering is not None and self._gathering.leader is not None:
                self._gathering.leader.signal.set()
