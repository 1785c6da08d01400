"""The dead letters of one queue name. They outlive the queue."""

import math
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import takewhile

from model.log import Log
from model.queue import Queue
from model.records import Position, Record, Seen
from model.rules import Rule, require
from model.subscription import Subscription


@dataclass
class Letter:
    topic: str
    position: Position
    # A letter without contents names only a position, which several topics of one name may have used. See `Rule.HOLLOW`.
    records: list[Record]
    has_contents: bool
    written_at: float
    # The topic and the position of its message.
    origin: tuple[str, Position]
    # A newer letter of its record has followed.
    is_outdated: bool = False
    is_pending: bool = True
    is_discarded: bool = False
    # It was certainly redriven, or deleted or moved out of its SQS queue.
    has_left: bool = False


@dataclass
class Reset:
    topic: str
    # By partition.
    starts: dict[int, int]
    ended_at: float

    def settles(self, letter: Letter) -> bool:
        topic, (partition, offset) = letter.origin
        return topic == self.topic and self.starts.get(partition, math.inf) <= offset and letter.written_at <= self.ended_at


def origin_of(seen: Seen) -> tuple[str, Position]:
    return seen.headers["dead-letter-topic"], Position(int(seen.headers["dead-letter-partition"]), int(seen.headers["dead-letter-offset"]))


class Letters:
    def __init__(self, logs: dict[str, Log], owner: str | None) -> None:
        # `owner` is their header `dead-letter-queue`. For a subscription it is an id, which the first letter reveals.
        self.logs, self.owner = logs, owner
        self.topics: set[str] = set()
        self.stored: dict[tuple[str, Position], Letter] = {}
        # The messages whose death was acknowledged, and whose letter has not been seen yet.
        self.due: set[Record] = set()
        # Where each record or its copies were delivered from. None stands for an unknown position.
        self.origins: dict[Record, set[Position | None]] = {}
        # The copies that move tasks have made, and whether a task may have made more.
        self.moved: list[Seen] = []
        self.may_be_moving = False
        self.resets: list[Reset] = []

    def observe(self, topic: str, read: list[Seen], queue: Queue) -> None:
        """Takes in all letters of this queue in a dead-letter topic."""
        positions = {seen.position for seen in read}
        lost = [it for it in self.stored.values() if it.topic == topic and it.position not in positions]
        require(not lost, "dead letters disappeared", queue.name, lost)
        for seen in read:
            if (topic, seen.position) not in self.stored:
                letter = Letter(topic, seen.position, self.identify(seen), "id" in seen.headers, seen.timestamp / 1000, origin_of(seen))
                letter.is_pending = "dead-letter-first" not in seen.headers and not any(it.settles(letter) for it in self.resets)
                if letter.is_pending and isinstance(queue, Subscription):
                    for older in self.stored.values():
                        older.is_outdated |= older.records == letter.records
                self.stored[topic, seen.position] = letter
                self.due -= set(letter.records)
                queue.handled.update(letter.records)

    def identify(self, seen: Seen) -> list[Record]:
        topic, origin = origin_of(seen)
        log = self.logs[topic]
        if "id" in seen.headers:
            return [log.identify(seen)]
        records = [it for it in log if it.position == origin or self.origins.get(it, set()) & {origin, None}]
        records = records or [it for it in log if it.redriven or not it.position]
        require(log.was_untiered or any(it.removable or it.may_have_moved for it in records), "a dead letter lacks its contents", seen, records)
        return records

    def listed(self, queue: Queue) -> list[Letter]:
        return [it for it in self.stored.values() if it.topic == queue.settings["dead_letter"] and not (it.is_discarded or it.has_left)]

    def expect_back(self, letters: list[Letter], queue: Queue) -> None:
        """The queue owes these letters' messages again. If this redrive passes over one, the last redrive of the run must not."""
        for letter in letters:
            if letter.is_pending and len(letter.records) == 1:
                record = letter.records[0]
                # A later delivery settles a subscription's letter, and a newer letter takes its place.
                if isinstance(queue, Subscription) and (letter.is_outdated or letter.written_at < queue.accepted_at.get(record, 0)):
                    continue
                queue.handled.discard(record)
                queue.excused.pop(record, None)
                if not letter.has_contents and (record.removable or self.logs[record.topic].was_untiered):
                    queue.excuse([record], Rule.ORPHANED)

    @staticmethod
    def allow_copies(letters: list[Letter], queue: Queue, since: float) -> None:
        for letter in letters:
            letter.is_pending = False
            for record in letter.records:
                record.redriven.setdefault(queue.name, since)
                record.only_copy = None

    def settle_repeated(self, topic: str, starts: dict[int, int], queue: Queue, now: float) -> None:
        """A reset delivers the messages from these offsets on again, so no redrive owes them."""
        reset = Reset(topic, starts, now)
        self.resets.append(reset)
        for letter in filter(reset.settles, self.listed(queue)):
            letter.is_pending = False

    def leave_behind(self, queue: Queue) -> None:
        """The queue changes its dead-letter topic, so letters that a redrive passed over stay in the old one. See `Rule.LEFT_BEHIND`."""
        queue.handled.update(record for letter in self.listed(queue) for record in letter.records)

    def take(self, topic: str, records: list[Record], queue: Queue, position: Position | None = None, is_certain: bool = True) -> None:
        """A consumer or a move task takes a letter out of an SQS queue. A moved copy does not tell which letter of its record it was."""
        present = [it for it in self.stored.values() if it.topic == topic and it.records == records and not it.has_left]
        # A consumer can still receive a discarded letter, but a task must not move it.
        present = [it for it in present if position or not it.is_discarded]
        require(present, "a deleted, moved, redriven or discarded letter came back", queue.name, records)
        letter = min(present, key=lambda it: (it.position != position, not it.is_pending))
        if not letter.is_pending:
            # The redrive that was expected to deliver it has passed over it.
            queue.handled.update(records)
        letter.is_pending, letter.has_left = False, is_certain

    def observe_moved(self, topic: str, read: list[Seen], queue: Queue) -> int:
        """Takes in all copies that move tasks have made of the letters in `topic`. Returns how many are new."""
        require(read[: len(self.moved)] == self.moved, "moved messages disappeared or changed", queue.name)
        new, self.moved = read[len(self.moved) :], read
        for seen in new:
            record = self.logs[queue.name].identify(seen)
            if queue.settings["key_ordered"]:
                self.check_move_order(topic, record, queue)
            self.take(topic, [record], queue)
        return len(new)

    def check_move_order(self, topic: str, record: Record, queue: Queue) -> None:
        """No letter that is certainly still in the FIFO queue is before the moved one in its group."""
        group = [it for it in self.of_key(topic, record) if it.has_contents and not it.has_left]
        passed = [it for it in takewhile(lambda it: it.records != [record], group) if it.is_pending]
        require(not passed, "a moved letter overtook another of its group", queue.name, record, passed)

    def check_redrive_order(self, copies: list[Seen], queue: Queue) -> None:
        """The copies that one redrive has made in one partition have the order of their key's letters."""
        ahead: dict[str, Iterator[Letter]] = {}
        for seen in (it for it in copies if it.key):
            record = self.logs[seen.topic].identify(seen)
            rest = ahead.setdefault(seen.key, iter(self.of_key(queue.settings["dead_letter"], record)))
            require(any(record in it.records for it in rest), "a redriven letter overtook another of its key", queue.name, record)

    def of_key(self, topic: str, record: Record) -> list[Letter]:
        """The letters in a dead-letter topic that may have this record's key, in their order."""
        letters = (it for it in self.stored.values() if it.topic == topic and any(other.key == record.key for other in it.records))
        return sorted(letters, key=lambda it: it.position)
