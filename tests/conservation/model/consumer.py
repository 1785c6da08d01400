"""Which records a group, a queue or a subscription still owes to its clients."""

from collections.abc import Iterable, Iterator

from model.log import Log
from model.records import Position, Record, Seen
from model.rules import Rule, require

# "earliest", "latest" or a timestamp.
Start = str | int


class Consumer:
    """A consumer group, and what queues have in common with it."""

    keeps_unfinished = holds_compaction = False

    def __init__(self, name: str, logs: dict[str, Log]) -> None:
        self.name, self.logs = name, logs
        self.topics: set[str] = set()
        # Records that need no further delivery: a client has dealt with them, or a rule may have.
        self.handled: set[Record] = set()
        self.excused: dict[Record, Rule] = {}
        # Since when a record, or its redriven copy at another position, must not be delivered.
        self.finished: dict[tuple[Record, Position], float] = {}
        self.may_report_loss = False

    def records(self) -> Iterator[Record]:
        return (record for topic in sorted(self.topics) for record in self.logs[topic])

    def follow(self, topics: Iterable[str], start: Start, now: float) -> None:
        """It owes nothing of the topics that it leaves. See `Rule.DETACHED`."""
        added, self.topics = set(topics) - self.topics, set(topics)
        for topic in added:
            self.start_at(topic, start, now)

    def start_at(self, topic: str, start: Start, now: float) -> None:
        self.forget_positions(topic)
        for record in self.logs[topic]:
            self.owe_again(record)
        self.skip_to(topic, start, now)

    def skip_to(self, topic: str, start: Start, now: float) -> None:
        log = self.logs[topic]
        for record in log:
            if start == "latest":
                if not any(it.id <= record.id and it.shares_partition(record) for it in log.open):
                    self.excuse([record], Rule.START)
                    if record.is_committed and record.position and not log.may_be_hidden(record):
                        self.finished.setdefault((record, record.position), now)
            elif start != "earliest" and (record.timestamp or 0) < start:
                self.excuse([record], Rule.START)

    def owe_again(self, record: Record) -> None:
        self.handled.discard(record)
        self.excused.pop(record, None)
        for rule in record.removable:
            self.excuse([record], rule)

    def forget_positions(self, topic: str) -> None:
        self.finished = {message: since for message, since in self.finished.items() if message[0].topic != topic}

    def excuse(self, records: Iterable[Record], rule: Rule) -> None:
        self.may_report_loss |= rule in (Rule.TRIM, Rule.RETENTION, Rule.DROPPED)
        for record in records:
            self.excused.setdefault(record, rule)

    def apply_rules(self) -> None:
        for topic in self.topics:
            if self.logs[topic].expires and not self.keeps_unfinished:
                self.excuse(self.logs[topic], Rule.RETENTION)
            if not self.holds_compaction:
                self.allow_compaction(topic)

    def allow_compaction(self, topic: str) -> None:
        for rule in (Rule.COMPACTION, Rule.TOMBSTONE):
            self.excuse((it for it in self.logs[topic] if rule in it.removable), rule)

    def exception_for(self, record: Record) -> Rule | None:
        return self.excused.get(record)

    def owes(self, record: Record) -> bool:
        return record.is_committed and record not in self.handled and not self.exception_for(record)

    def owed(self) -> list[Record]:
        return [record for record in self.records() if self.owes(record)]

    def receive(self, seen: Seen, asked_at: float, now: float) -> Record:
        require(seen.topic in self.topics, "a consumer got a record of another topic", self.name, seen)
        record = self.logs[seen.topic].observe(seen, now)
        is_original = not record.redriven or (seen.position and seen.position == record.position)
        require(not (record.is_removed and is_original), "a consumer got a deleted record", self.name, record)
        self.check_delivery(record, seen.position, asked_at)
        return record

    def check_delivery(self, record: Record, position: Position | None, asked_at: float) -> None:
        if position and record.position and position != record.position:
            require(self.name in record.redriven or record.may_have_moved, "a consumer got another's redriven copy", self.name, record, position)
        since = self.finished.get((record, position), asked_at)
        require(asked_at <= since, "a finished, cancelled or skipped message was delivered", self.name, record, position)

    def finish(self, record: Record, position: Position | None, now: float) -> None:
        self.handled.add(record)
        if position:
            self.finished.setdefault((record, position), now)
