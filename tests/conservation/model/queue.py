"""What queues and subscriptions add to a consumer: locks, limits, delays, snoozes, replacement by key and deaths."""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from model.consumer import Consumer, Start
from model.log import Log
from model.records import Position, Record, Seen
from model.rules import Rule, require

# Seconds by which a node's view of a lock or a push may differ from the test's.
CLOCK_TOLERANCE = 5
# The same for a due time. All nodes read the machine's clock, and the shortest delay is a second.
DELAY_TOLERANCE = 0.25
NOT_FAIR = {"fair": False, "key_concurrency": 0, "key_rate": "none"}
NO_LIMITS = {"concurrency": 0, "rate": "none", "urgent": []}
# The nodes' threshold `snoozes`. A build that ignores it allows more, so a further snooze may or may not spend a delivery.
FREE_SNOOZES = 2

Message = tuple[Record, Position | None]


def job_id(topic: str, position: Position | None, timestamp: int | None) -> str:
    return f"{topic}:{position}:{timestamp}"


@dataclass
class Lease:
    record: Record
    position: Position | None
    attempt: int
    # The lock lasts at least until then.
    until: float
    token: str
    protocol: str
    # Only a lease over HTTP has a valid one.
    job: str
    # What `Queue.attempts` had for its record before.
    earlier_attempts: int
    is_cancelled: bool = False

    @property
    def message(self) -> Message:
        return self.record, self.position


class Queue(Consumer):
    def __init__(self, name: str, logs: dict[str, Log], settings: dict[str, Any]) -> None:
        super().__init__(name, logs)
        self.settings = dict(settings)
        self.leases: list[Lease] = []
        # The topics that it has left, and in which finished messages stay finished.
        self.former_topics: set[str] = set()
        # The most deliveries that a message of each record may have spent.
        self.attempts: dict[Record, int] = {}
        # How often each message may have been snoozed, and how many of those snoozes have certainly spent no delivery.
        self.snoozes: Counter[Message] = Counter()
        self.free_snoozes: Counter[Message] = Counter()
        # Until when each snoozed record has its key rest.
        self.rests: dict[Record, float] = {}
        # How jobs have certainly ended. A reset delivers those with a result again.
        self.results: dict[Message, str] = {}
        self.cancelled_jobs: set[Message] = set()
        # Each acquire whose response was lost may have used a delivery of any message.
        self.lost_acquires = 0
        # The records that certainly became messages, and those that a consumer may have accepted.
        self.entered: set[Record] = set()
        # A deleted queue takes its counts with it, and may have counted these.
        self.before_deletion: set[Record] = set()
        self.accepted: set[Record] = set()
        # The records that may have been cancelled by their offset.
        self.cancelled: set[Record] = set()
        # The records that may have died, so that the next of their key can follow.
        self.may_be_dead: set[Record] = set()
        # Until when each message that was released with a delay waits, and how many deliveries it has had.
        self.paused: dict[tuple[Record, Position | None], tuple[float, int]] = {}
        # The records whose delay may have been ended on request.
        self.run_early: set[Record] = set()
        # Whether the whole queue is paused. A subscription's pause is not modelled.
        self.is_paused = False

    @property
    def fairness(self) -> dict[str, Any]:
        return {name: self.settings.get(name, default) for name, default in NOT_FAIR.items()}

    @property
    def limits(self) -> dict[str, Any]:
        """Those of a whole queue. A subscription has none."""
        return {name: self.settings.get(name, default) for name, default in NO_LIMITS.items()}

    @property
    def is_fair(self) -> bool:
        return self.fairness != NOT_FAIR or self.limits != NO_LIMITS

    @property
    def keeps_unfinished(self) -> bool:
        return self.settings.get("keep_unfinished", True)

    @property
    def holds_compaction(self) -> bool:
        return self.keeps_unfinished and not self.settings.get("latest_per_key")

    def admits(self, record: Record) -> bool:
        """Whether the record may have become a message."""
        return True

    def follow(self, topics: Iterable[str], start: Start, now: float) -> None:
        for topic in self.former_topics.intersection(topics):
            self.resume_at(topic, start, now)
        super().follow(topics, start, now)
        if urgent := self.settings.get("urgent"):
            self.settings["urgent"] = [it for it in urgent if it in self.topics]

    def resume_at(self, topic: str, start: Start, now: float) -> None:
        """It delivers the unfinished messages of a former topic from `start` on. Retention has not waited for them."""
        self.former_topics.remove(topic)
        self.topics.add(topic)
        self.forget_deliveries(topic)
        for record in self.logs[topic]:
            for rule in record.removable:
                self.excuse([record], rule)
        self.skip_to(topic, start, now)

    def forget_positions(self, topic: str) -> None:
        super().forget_positions(topic)
        self.forget_deliveries(topic)
        self.cancelled = {it for it in self.cancelled if it.topic != topic}
        self.cancelled_jobs = {it for it in self.cancelled_jobs if it[0].topic != topic}
        self.results = {message: it for message, it in self.results.items() if message[0].topic != topic}

    def forget_deliveries(self, topic: str) -> None:
        self.leases = [it for it in self.leases if it.record.topic != topic]
        self.paused = {message: it for message, it in self.paused.items() if message[0].topic != topic}
        self.rests = {record: until for record, until in self.rests.items() if record.topic != topic}
        for table in (self.snoozes, self.free_snoozes):
            for message in [it for it in table if it[0].topic == topic]:
                del table[message]

    def start_at(self, topic: str, start: Start, now: float) -> None:
        """After a reset, or when a topic that it has forgotten returns, it delivers every record from `start` on again, except for the cancelled ones."""
        cancelled = self.cancelled
        certain = {(record, at): since for (record, at), since in self.finished.items() if record in cancelled and at == record.position}
        super().start_at(topic, start, now)
        self.cancelled = cancelled
        self.handled |= cancelled
        self.finished |= certain

    def apply_rules(self) -> None:
        # A redrive discards the letter of a replaced message, which may have been one of an earlier queue of this name.
        written = (it for it in self.records() if self.name not in it.redriven)
        self.entered.update(it for it in written if it.is_committed and it not in self.excused and not it.is_removed)
        super().apply_rules()
        if not self.is_fair:
            self.rests.clear()
        self.may_be_dead.update(filter(self.has_no_delivery_left, self.attempts))
        if not self.settings["dead_letter"]:
            limit = self.settings["max_deliveries"] - self.lost_acquires
            self.excuse((it for it in self.records() if self.attempts.get(it, 0) >= limit), Rule.DROPPED)

    def has_no_delivery_left(self, record: Record) -> bool:
        return self.attempts.get(record, 0) >= self.settings["max_deliveries"]

    def exception_for(self, record: Record) -> Rule | None:
        log, is_latest = self.logs[record.topic], self.settings.get("latest_per_key")
        if is_latest and record.key and (record.size is None or any(log.newer(record))):
            return Rule.REPLACED
        # A redrive overwrites no newer record, which is in another partition if the topic has grown.
        if self.name in record.redriven and log.was_compacted and any(log.newer(record)):
            return Rule.REPLACED
        if self.name in record.redriven and record.removable and (is_latest or log.was_compacted):
            return Rule.ORPHANED
        return super().exception_for(record)

    def lease(self, seen: Seen, attempt: int, token: str, protocol: str, lock: float, asked_at: float, now: float) -> Lease:
        record = self.receive(seen, asked_at, now)
        require(not self.is_paused, "a paused queue delivered a message", self.name, record)
        position = seen.position or (None if record.redriven else record.position)
        self.check_delivery(record, position, asked_at)
        self.check_due(record, asked_at, now)
        # A receive from a FIFO queue gets a message together with the next ones of its group.
        has_runs = protocol == "sqs" and self.name.endswith(".fifo")
        self.check_key_order(record, [it.record for it in self.leases if has_runs and it.until == asked_at + lock])
        if position and (pause := self.paused.pop((record, position), None)):
            require(pause[0] - DELAY_TOLERANCE < now, "a released message came before its delay", self.name, record)
            require(pause[1] < attempt, "a retry has lost its attempts", self.name, record, attempt)
        for earlier in [it for it in self.leases if it.record is record and (not record.redriven or (position and it.position == position))]:
            require(earlier.until - CLOCK_TOLERANCE < now, "a locked message was delivered again", self.name, record)
            self.leases.remove(earlier)
        self.check_key_concurrency(record, now)
        self.check_concurrency(record, now)
        self.check_rests(record, now)
        before = self.attempts.get(record, 0)
        self.attempts[record] = max(attempt - self.free_snoozes[record, position], before)
        self.leases.append(Lease(record, position, attempt, asked_at + lock, token, protocol, job_id(seen.topic, seen.position, seen.timestamp), before))
        return self.leases[-1]

    def check_key_concurrency(self, record: Record, now: float) -> None:
        """A lower limit takes no message back, so only a new delivery can exceed it."""
        if (most := self.fairness["key_concurrency"]) and record.key:
            held = [it.record for it in self.leases if it.record.key == record.key and self.has_slot(it, now)]
            require(len(held) < most, "a key exceeded its concurrency", self.name, most, record, held)

    def check_concurrency(self, record: Record, now: float) -> None:
        """A cancelled job keeps its slot until its worker lets go of it."""
        if most := self.limits["concurrency"]:
            held = [it.record for it in self.leases if self.has_slot(it, now)]
            require(len(held) < most, "a queue exceeded its concurrency", self.name, most, record, held)

    def check_rests(self, record: Record, now: float) -> None:
        """A rest ends with its message."""
        resting = [it for it, until in self.rests.items() if it.key == record.key and now < until - DELAY_TOLERANCE]
        waiting = [it for it in resting if self.owes(it) and not it.removable and it.topic in self.topics and it not in self.may_be_dead]
        require(not waiting, "a message was delivered while its key rested", self.name, record, waiting)

    def has_slot(self, lease: Lease, now: float) -> bool:
        """A lock can end early if its record is removed, or if its topic leaves the queue."""
        record = lease.record
        may_be_gone = record.removable or record in self.excused or record.topic not in self.topics
        return now < lease.until - CLOCK_TOLERANCE and not may_be_gone

    def check_due(self, record: Record, asked_at: float, now: float) -> None:
        # The retry of a job that was cancelled during its delay is due at once.
        delay = 0 if self.name in record.redriven or record in self.run_early else record.delay
        require(record.sent_at + delay - DELAY_TOLERANCE < now, "a delayed message came early", self.name, record)
        if self.settings.get("latest_per_key") and record.key:
            # It was a message to an earlier queue of this name, and someone has asked for it again.
            require(record.size is not None or self.name in record.redriven, "a cancellation was delivered", self.name, record)
        require(not (newer := self.replacements(record, asked_at)), "a replaced or cancelled message was delivered", self.name, record, newer)

    def replacements(self, record: Record, before: float) -> list[Record]:
        """The records that had certainly replaced or cancelled its message by then."""
        newer = [it for it in self.logs[record.topic].newer(record) if self.settings.get("latest_per_key") and it.committed_at < before]
        # A redriven copy can outlast the newer records of its key, even their topic, and nothing then tells of them.
        return [it for it in newer if not (it.is_removed and self.name in record.redriven)]

    def check_key_order(self, record: Record, run: list[Record]) -> None:
        """Every older message of its key must be finished, or come before it in the same `run`."""
        if self.settings.get("key_ordered") and record.key and not record.redriven and not self.lost_acquires:
            older = [it for it in self.logs[record.topic].by_key[record.key] if it.id < record.id and it.shares_partition(record)]
            alive = [it for it in older if it not in self.may_be_dead and not self.has_no_delivery_left(it)]
            passed = [it for it in alive if it not in run and not it.redriven and self.owes(it)]
            require(not passed, "a message overtook another of its key", self.name, record, passed)

    def acknowledge(self, lease: Lease, action: str, is_certain: bool, now: float) -> bool:
        """Takes in an accept, release or reject that may have been applied. Returns whether it must leave a dead letter."""
        record, spent = lease.record, lease.attempt - self.snoozes[lease.message]
        if lease.is_cancelled:
            # SQS reports success for it.
            require(not is_certain or lease.protocol == "sqs", "a cancelled job was acknowledged", self.name, record, action)
            return False
        if action == "reject":
            self.may_be_dead.add(record)
        if action == "accept":
            self.accepted.add(record)
            self.finish(record, lease.position if is_certain else None, now)
        elif action == "reject" and not self.settings["dead_letter"]:
            self.excuse([record], Rule.DROPPED)
        elif is_certain and (action == "reject" or (lease.protocol == "http" and spent >= self.settings["max_deliveries"])):
            if lease.position:
                self.finished[record, lease.position] = now
            return bool(self.settings["dead_letter"]) and self.owes(record)
        return False

    def snooze(self, lease: Lease, is_certain: bool, until: float, whole_key: bool) -> None:
        """Takes in a snooze that may have been applied. It directly follows its acquire, so no rule has counted that delivery yet."""
        record, message = lease.record, lease.message
        self.snoozes[message] += 1
        if is_certain:
            self.paused[message] = until, lease.attempt
        if is_certain and self.snoozes[message] <= FREE_SNOOZES and not record.redriven:
            self.free_snoozes[message] += 1
            self.attempts[record] = max(lease.attempt - self.free_snoozes[message], lease.earlier_attempts)
            if whole_key and record.key and self.is_fair:
                self.rests[record] = until

    def store_result(self, lease: Lease, value: str, now: float) -> None:
        require(lease.message not in self.cancelled_jobs, "a cancelled job got a result", self.name, lease)
        require(lease.message not in self.results, "a job got a second result", self.name, lease)
        self.results[lease.message] = value
        self.acknowledge(lease, "accept", True, now)

    def cancel_job(self, record: Record, now: float) -> None:
        message = record, record.position
        require(message not in self.results, "a job with a result was cancelled", self.name, record)
        require(message not in self.finished or record in self.cancelled, "a finished job was cancelled", self.name, record)
        self.finish(record, record.position, now)
        self.cancelled.add(record)
        self.cancelled_jobs.add(message)
        for lease in self.leases:
            lease.is_cancelled |= lease.message == message

    def is_last_attempt(self, lease: Lease) -> set[bool]:
        """It has both answers if that depends on a snooze that may have been free."""
        return {lease.attempt - it[lease.message] >= self.settings["max_deliveries"] for it in (self.snoozes, self.free_snoozes)}

    def may_be_replaced(self, record: Record) -> bool:
        log = self.logs[record.topic]
        return bool(self.settings.get("latest_per_key") or log.compacts) and any(log.newer(record))

    def is_replaced(self, record: Record) -> bool:
        """Whether a copy of it would certainly overwrite a newer record."""
        return self.may_be_replaced(record) and any(it.is_committed and not it.removable for it in self.logs[record.topic].newer(record))

    def retry_job(self, record: Record, copy: Position, since: float) -> None:
        """The queue owes a redriven copy, and the original stays finished."""
        record.redriven[self.name], record.only_copy = since, copy
        self.finished.setdefault((record, record.position), since)
        self.handled.discard(record)
        self.excused.pop(record, None)
