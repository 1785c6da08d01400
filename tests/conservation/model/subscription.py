"""What a subscription adds to a queue: filters, and deliveries that may be repeated."""

from collections.abc import Iterable
from typing import Any

from model.consumer import Start
from model.log import Log
from model.queue import CLOCK_TOLERANCE, Queue
from model.records import Outcome, Record, Seen
from model.rules import Rule, require


class Subscription(Queue):
    """Delivers at least once, so an accepted record may come again."""

    def __init__(self, name: str, logs: dict[str, Log], settings: dict[str, Any], now: float) -> None:
        super().__init__(name, logs, settings | {"dead_letter": f"{name}.push-dead-letters"})
        self.created_at = now
        # The records that a filter has admitted, and those that one has excluded. A record can be in both if the filter
        # changed during its write or its transaction, or if its topic has returned.
        self.admitted: set[Record] = set()
        self.excluded: set[Record] = set()
        # Those to which no later filter applies.
        self.judged: set[Record] = set()

    def matches(self, record: Record) -> bool:
        wanted = self.settings.get("filter", {})
        return wanted.get("key") in (None, record.key) and wanted.get("text", "") in (record.value or "")

    def admits(self, record: Record) -> bool:
        return record in self.admitted or record not in self.excluded

    def follow(self, topics: Iterable[str], start: Start, now: float) -> None:
        """The filter of the moment judges the history of a topic that is added."""
        self.judge_again(set(topics) - self.topics)
        super().follow(topics, start, now)

    def replay(self, now: float) -> None:
        """It owes every record again that its present filter admits, except for the cancelled ones."""
        self.judge_again(self.topics)
        for topic in self.topics:
            self.start_at(topic, "earliest", now)

    def judge_again(self, topics: set[str]) -> None:
        history = {record for topic in topics for record in self.logs[topic]}
        self.judged -= history
        self.excluded -= history

    def apply_rules(self) -> None:
        super().apply_rules()
        for record in self.records():
            if record not in self.judged:
                (self.admitted if self.matches(record) else self.excluded).add(record)
                if record.outcome not in (Outcome.UNKNOWN, Outcome.OPEN):
                    self.judged.add(record)

    def exception_for(self, record: Record) -> Rule | None:
        return Rule.FILTER if record in self.excluded else super().exception_for(record)

    def pushed(self, seen: Seen, is_accepted: bool, sent_at: float, received_at: float) -> None:
        record = self.logs[seen.topic].identify(seen)
        require(self.admits(record), "a record was sent that the filter had excluded", self.name, record)
        self.check_delivery(record, seen.position, sent_at - CLOCK_TOLERANCE)
        is_copy = record.position and record.position != seen.position
        self.check_due(record, max(sent_at - CLOCK_TOLERANCE, self.created_at, min(record.redriven.values()) if is_copy else 0), received_at)
        if is_accepted:
            self.handled.add(record)
            self.accepted.add(record)
