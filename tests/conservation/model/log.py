"""Which records a topic must, may and must not show."""

from collections import defaultdict
from collections.abc import Iterator
from math import inf
from typing import Any

from model.records import Outcome, Record, Seen
from model.rules import Rule, require

# More than the log stores beside a record's value: its key and headers, a batch, a transaction's marker and two segment headers.
RECORD_OVERHEAD = 1024


class Log:
    """The records of every topic that had this name."""

    def __init__(self) -> None:
        self.records: dict[int, Record] = {}
        self.by_key: dict[str | None, list[Record]] = defaultdict(list)
        self.open: list[Record] = []
        # Reported at the end of the run, so that they hide no loss.
        self.changed_timestamps: list[tuple[Record, int, int]] = []
        self.was_compacted = self.was_untiered = False
        self.recreate(1)

    def __iter__(self) -> Iterator[Record]:
        return iter(self.records.values())

    @property
    def compacts(self) -> bool:
        return "compact" in self.settings["cleanup"]

    @property
    def expires(self) -> bool:
        """The operations set only limits so low that any record may exceed them."""
        return "delete" in self.settings["cleanup"] and bool(self.settings.get("retention_ms") or self.settings.get("retention_bytes"))

    def add(self, record: Record) -> None:
        self.records[record.id] = record
        self.by_key[record.key].append(record)

    def recreate(self, partitions: int) -> None:
        self.settings: dict[str, Any] = {"cleanup": "delete", "partitions": partitions}
        self.has_grown = self.grew_during_write = False
        # The newest bytes of each partition that every retention so far had to keep.
        self.kept_bytes = inf
        self.first_id = max(self.records, default=0) + 1
        for record in self:
            record.removable.add(Rule.TRIM)
            record.is_removed, record.position = True, None

    def configure(self, changes: dict[str, Any]) -> None:
        self.has_grown |= changes.get("partitions", 0) > self.settings["partitions"]
        self.settings |= changes
        self.kept_bytes = min(self.kept_bytes, 0 if self.settings.get("retention_ms") else self.settings.get("retention_bytes") or inf)
        self.was_compacted |= self.compacts
        self.was_untiered |= changes.get("tiered") is False

    def allow_trim(self, last: Record) -> list[Record]:
        """Returns the records that a trim up to and including `last` may remove."""
        affected = [it for it in self if it.id <= last.id and it.may_share_partition(last)]
        for record in affected:
            record.removable.add(Rule.TRIM)
        return affected

    def trimmed(self, partition: int, start: int) -> None:
        for record in self:
            if record.position and record.may_be_in(partition) and record.position.offset < start:
                record.is_removed = True

    def apply_rules(self) -> None:
        """Notes what background work may remove under the current settings."""
        self.open = [it for it in self if it.outcome is Outcome.OPEN and it.id >= self.first_id]
        expires, compacts = self.expires, self.compacts
        for record in self:
            if expires:
                record.removable.add(Rule.RETENTION)
            if compacts and record.key and Rule.COMPACTION not in record.removable:
                record.may_have_moved |= bool(record.redriven)
                if any(it.may_share_partition(record) for it in self.newer(record)):
                    record.removable.add(Rule.COMPACTION)
                elif record.size is None and self.settings.get("tombstone_retention_ms") == 0:
                    record.removable.add(Rule.TOMBSTONE)

    def newer(self, record: Record) -> Iterator[Record]:
        """The later records of its key that may be committed."""
        return (it for it in reversed(self.by_key[record.key]) if record.key and it.id > record.id and it.may_be_committed)

    def may_be_hidden(self, record: Record) -> bool:
        """Whether it may be in or behind an open transaction."""
        return any(it.id <= record.id and it.may_share_partition(record) for it in self.open)

    def identify(self, seen: Seen) -> Record:
        record = self.records.get(int(seen.headers.get("id", 0)))
        require(record, "a record appeared that was never written", seen)
        require(record.may_be_committed, "an aborted, open or refused record appeared", record, seen)
        require((seen.key, seen.value) == (record.key, record.value), "a record changed", record, seen)
        return record

    def observe(self, seen: Seen, now: float) -> Record:
        """Checks a record that a client received. From now on, it counts as acknowledged."""
        record = self.identify(seen)
        record.commit(now)
        if seen.position and not record.redriven and not record.is_removed:
            record.position, record.timestamp = record.position or seen.position, record.timestamp or seen.timestamp
            require(seen.position == record.position, "a record moved or was stored twice", record, seen)
        if seen.position and record.position and record.only_copy:
            require(seen.position in (record.position, record.only_copy), "a retried job was copied twice", record, record.only_copy, seen)
        if seen.position and seen.position == record.position and seen.timestamp != record.timestamp:
            self.changed_timestamps.append((record, record.timestamp, seen.timestamp))
            record.timestamp = seen.timestamp
        return record

    def check_read(self, partition: int, read: list[Seen], start: int, now: float) -> None:
        """Checks a read of a whole partition, after which its log began at `start`."""
        records = [self.observe(seen, now) for seen in read]
        originals = [it for it, seen in zip(records, read, strict=True) if it.position == seen.position or not it.redriven]
        ids, found = [it.id for it in originals], set(records)
        require(ids == sorted(set(ids)), "records are repeated or out of order", ids)
        require(not (back := [it for it in originals if it.is_removed]), "deleted records came back", back)
        absent = [it for it in self if it.is_committed and it.position and it.may_be_in(partition) and it not in found]
        lost = [it for it in absent if not (self.may_be_hidden(it) or self.may_be_gone(it, start))]
        require(not lost, "acknowledged records are missing", f"the log starts at {start}", lost)
        expired = [it for it in absent if it.removable == {Rule.RETENTION} and it.position.offset < start]
        require(not expired or self.may_exceed_size(expired[-1]), "retention kept less than its limit of size", f"the log starts at {start}", expired[-1:])

    def check_part(self, start: int, read: list[Seen], now: float) -> None:
        """Checks a read from an offset of the only partition. It may end early, but not before its first record."""
        found, offsets = {self.observe(seen, now) for seen in read}, [it.position.offset for it in read]
        require(offsets == sorted({it for it in offsets if start <= it}), "a part begins too early, or is out of order", start, offsets)
        end = offsets[-1] if offsets else inf
        within = [it for it in self if it.is_committed and it.position and start <= it.position.offset <= end]
        require(not (lost := [it for it in within if it not in found and not it.removable]), "a part skips records", start, offsets, lost)
        require(not (back := [it for it in found if it.is_removed and not it.redriven]), "deleted records came back", back)

    def may_exceed_size(self, record: Record) -> bool:
        """Whether the records after it may fill the limit. The number of redriven copies is unknown."""
        later = sum((it.size or 0) + RECORD_OVERHEAD for it in self if it.id > record.id and it.may_share_partition(record))
        return self.kept_bytes <= later or any(it.redriven for it in self)

    def check_history(self, read: list[Seen]) -> None:
        """Checks that no record of a key follows one that was sent after its acknowledgement, whatever their partitions."""
        last_sent = 0.0
        for seen in read:
            record = self.identify(seen)
            if record.position == seen.position:
                require(last_sent <= record.committed_at, "a key's history is out of order", record, read)
                last_sent = max(last_sent, record.sent_at)

    @staticmethod
    def may_be_gone(record: Record, start: int) -> bool:
        return bool(record.removable if record.position.offset < start else record.removable & {Rule.COMPACTION, Rule.TOMBSTONE})

    def revived_keys(self, read: list[Seen]) -> list[Record]:
        """The records that a reader of one partition takes for their key's latest, although a tombstone followed."""
        latest = {seen.key: self.identify(seen) for seen in read if "redriven-for" not in seen.headers}
        return [
            record
            for record in latest.values()
            if record.size is not None and not record.redriven
            if any(it.is_committed and it.shares_partition(record) and not it.redriven and not self.may_be_hidden(it) for it in self.newer(record))
        ]

    def uncompacted(self, read: list[Seen]) -> list[Record]:
        """The records of one partition that compaction has yet to remove. Call this with no transaction open."""
        records = [self.identify(seen) for seen in read if "redriven-for" not in seen.headers]
        latest = {it.key: it for it in records}
        return [it for it in records if it.key and latest[it.key] is not it]

    def check_all_located(self) -> None:
        """Call this after reading every partition with no transaction open."""
        lost = [it for it in self if it.is_committed and not (it.position or it.removable or it.redriven)]
        require(not lost, "acknowledged records are missing", lost)

    def check_lookup(self, key: str, partition: int | None, value: str | None) -> None:
        allowed = []
        for record in reversed(self.by_key[key]):
            if record.may_be_committed and not record.is_removed and (partition is None or record.may_be_in(partition)):
                allowed.append(record)
                if record.is_committed and record.position and not self.may_be_hidden(record):
                    may_be_absent = bool(record.removable - {Rule.COMPACTION})
                    break
        else:
            may_be_absent = True
        values = [it.value for it in allowed]
        if may_be_absent:
            values += [None, *(it.value for it in self.by_key[key] if it.redriven)]
        require(value in values, "a lookup did not return the latest value", f"{value!s:.20}", allowed)

    def check_seek(self, partition: int, timestamp: int, offset: int) -> None:
        """Checks the offset at which a reader starts that wants all records from `timestamp` on."""
        passed = [it for it in self if it.position and it.may_be_in(partition) and it.position.offset < offset]
        kept = [it for it in passed if it.outcome in (Outcome.COMMITTED, Outcome.OPEN) and not (it.removable or it.may_have_moved)]
        skipped = [it for it in kept if it.timestamp >= timestamp]
        require(not skipped, "a start by time skips records", f"it starts at {offset}", skipped)
