"""A record as it was written, and as a client saw it."""

from dataclasses import dataclass, field
from enum import Enum, auto
from hashlib import shake_128
from math import inf
from typing import NamedTuple

from model.rules import Rule

TASKS = ("mail", "export")


class Position(NamedTuple):
    partition: int
    offset: int

    def __repr__(self) -> str:
        return f"{self.partition}:{self.offset}"


class Outcome(Enum):
    UNKNOWN = auto()
    OPEN = auto()
    COMMITTED = auto()
    ABORTED = auto()
    REFUSED = auto()


@dataclass(eq=False)
class Record:
    """Writes never overlap each other, so ids ascend within a partition. Times are seconds since the epoch."""

    id: int
    topic: str
    key: str | None
    # None for a tombstone.
    size: int | None
    delay: int
    sent_at: float
    # A header of the user's own, with a name that nodes use too.
    header: str | None = None
    outcome: Outcome = Outcome.UNKNOWN
    committed_at: float = inf
    # SQS reports neither, so they can be unknown until a read.
    position: Position | None = None
    timestamp: int | None = None
    # The rules that may have removed it, and whether one certainly has.
    removable: set[Rule] = field(default_factory=set)
    is_removed: bool = False
    # When each consumer first redrove it, and whether a copy may have replaced it in a compacted topic.
    redriven: dict[str, float] = field(default_factory=dict)
    may_have_moved: bool = False
    # Where the retry of its job has put it. There is no other copy until a further letter of it is redriven.
    only_copy: Position | None = None
    # The stored header that has its id.
    id_header: str = "id"

    @property
    def value(self) -> str | None:
        return None if self.size is None else f"é{self.id}-{shake_128(b'%d' % self.id).hexdigest(self.size // 2)}"

    @property
    def task(self) -> str:
        return TASKS[self.id % len(TASKS)]

    @property
    def headers(self) -> dict[str, str]:
        return {"id": str(self.id), "task": self.task} | ({"deliver-after": f"{self.delay}s"} if self.delay else {}) | ({self.header: "own"} if self.header else {})

    @property
    def is_committed(self) -> bool:
        return self.outcome is Outcome.COMMITTED

    @property
    def may_be_committed(self) -> bool:
        return self.outcome in (Outcome.COMMITTED, Outcome.UNKNOWN)

    @property
    def keeps_idempotency_key(self) -> bool:
        """Whether a restore must keep it. See `Rule.FORGOTTEN`."""
        return not self.removable & {Rule.TRIM, Rule.RETENTION}

    def commit(self, now: float) -> None:
        self.outcome, self.committed_at = Outcome.COMMITTED, min(now, self.committed_at)

    def may_be_in(self, partition: int) -> bool:
        return not self.position or self.position.partition == partition

    def may_share_partition(self, other: Record) -> bool:
        return not other.position or self.may_be_in(other.position.partition)

    def shares_partition(self, other: Record) -> bool:
        return bool(self.position and other.position and self.may_share_partition(other))

    def __repr__(self) -> str:
        notes = [self.outcome.name, *(f"removable by {rule.name}" for rule in self.removable), *(f"redriven for {it}" for it in self.redriven)]
        return f"<{'tombstone' if self.size is None else 'record'} {self.id} of key {self.key} at {self.topic}/{self.position}, {', '.join(notes).lower()}>"


@dataclass
class Seen:
    topic: str
    key: str | None
    value: str | None = field(repr=False)
    headers: dict[str, str]
    position: Position | None = None
    timestamp: int | None = None

    def __post_init__(self) -> None:
        if record_id := id_in(self.headers):
            self.headers["id"] = record_id


def id_in(headers: dict[str, str]) -> str | None:
    """A source lets no sender set `id`, so its records have their id as that of the hook or of the event."""
    return headers.get("id") or headers.get("x-github-hook-id") or headers.get("event-id")
