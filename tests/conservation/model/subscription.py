"""What a subscription adds to a queue: filters, and deliveries that may be repeated."""

from collections.abc import Iterable
from typing import Any

from model.consumer import Start
from model.log import Log
from model.queue import CLOCK_TOLERANCE, Queue
from model.records import Outcome, Position, Record, Seen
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
        self.first_filter, self.has_changed_filter = self.conditions(), False
        # When the endpoint last accepted each record, and from which positions it got it since the last replay.
        self.accepted_at: dict[Record, float] = {}
        self.sent_from: dict[Record, set[Position]] = {}
        self.first_ids: dict[Record, str] = {}
        self.by_id: dict[str, Record] = {}
        # A resend also sends a record that was skipped, replaced, or excluded by an earlier filter.
        self.resending: Record | None = None

    def conditions(self) -> tuple[dict[str, str], list[str], str]:
        """Event types follow the rules of a filter."""
        return self.settings.get("filter", {}), self.settings.get("event_types", []), self.settings.get("event_type_from", "header:event-type")

    def matches(self, record: Record) -> bool:
        wanted, types, type_from = self.conditions()
        if types and (type_from != f"header:{record.id_header}" or str(record.id) not in types):
            return False
        return wanted.get("key") in (None, record.key) and wanted.get("text", "") in (record.value or "")

    def admits(self, record: Record) -> bool:
        return record in self.admitted or record not in self.excluded

    def follow(self, topics: Iterable[str], start: Start, now: float) -> None:
        """The filter of the moment judges the history of a topic that is added."""
        self.judge_again({record for topic in set(topics) - self.topics for record in self.logs[topic]})
        super().follow(topics, start, now)

    def replay(self, since: Start) -> None:
        """It owes every record since then again that its present filter admits, except for the cancelled ones."""
        self.sent_from.clear()
        self.finished = {(record, at): it for (record, at), it in self.finished.items() if record in self.cancelled and at == record.position}
        # A start by time may also include earlier records.
        self.admitted.update(filter(self.matches, self.records()))
        replayed = {it for it in self.records() if since == "earliest" or (it.timestamp or 0) >= since}
        self.judge_again(replayed)
        # Those whose timestamps are unknown may have met the present filter too.
        self.excluded.update(it for it in self.records() if not it.timestamp and not self.matches(it))
        for record in replayed - self.cancelled:
            self.owe_again(record)

    def judge_again(self, records: set[Record]) -> None:
        self.judged -= records
        self.excluded -= records

    def apply_rules(self) -> None:
        super().apply_rules()
        self.has_changed_filter |= self.conditions() != self.first_filter
        for record in self.records():
            if record not in self.judged:
                (self.admitted if self.matches(record) else self.excluded).add(record)
                if record.outcome not in (Outcome.UNKNOWN, Outcome.OPEN):
                    self.judged.add(record)

    def exception_for(self, record: Record) -> Rule | None:
        return Rule.FILTER if record in self.excluded else super().exception_for(record)

    def pushed(self, seen: Seen, is_accepted: bool, sent_at: float, received_at: float) -> None:
        record = self.logs[seen.topic].identify(seen)
        self.sent_from.setdefault(record, set()).add(seen.position)
        if is_accepted:
            self.handled.add(record)
            self.accepted.add(record)
            self.accepted_at[record] = received_at
        if record is self.resending:
            return
        require(self.admits(record), "a record was sent that the filter had excluded", self.name, record)
        self.check_delivery(record, seen.position, sent_at - CLOCK_TOLERANCE)
        is_copy = record.position and record.position != seen.position
        self.check_due(record, max(sent_at - CLOCK_TOLERANCE, self.created_at, min(record.redriven.values()) if is_copy else 0), received_at)

    def check_id(self, record: Record, webhook_id: str) -> None:
        require(self.by_id.setdefault(webhook_id, record) is record, "two records have one webhook-id", self.name, record)
        if self.settings.get("stable_ids"):
            require(self.first_ids.setdefault(record, webhook_id) == webhook_id, "a stable webhook-id has changed", self.name, record)

    def check_replayed_once(self) -> None:
        """Call this after a replay of a drained subscription, in which no request has failed."""
        twice = [it for it, positions in self.sent_from.items() if it.position in positions and len(positions) > 1 and not it.removable]
        require(not twice, "a replay sent both a record and its redriven copy", self.name, twice)
