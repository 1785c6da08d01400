"""The exceptions that the model makes, and how it reports a broken promise."""

from enum import Enum


class Rule(Enum):
    """Why a record or a message may be missing or repeated. Each value is a sentence of guarantees.md, which `main` verifies."""

    TRIM = "A trim removes the records below its offset, and deleting a topic removes all of them."
    RETENTION = "Retention removes the oldest records of a topic that exceeds its limit of age or size."
    COMPACTION = "Compaction removes a record once its key has a newer committed record in that partition."
    TOMBSTONE = "Compaction removes a tombstone after `tombstone_retention_ms`, and never before the older records of its key."
    START = "A start position, a reset or a purge skips the records before it."
    DETACHED = "Deleting a consumer, or removing one of its topics, ends its unfinished messages there."
    REPLACED = "With `latest_per_key`, a newer record replaces the message of its key, and a tombstone cancels it."
    FILTER = "A subscription skips the records that its filter excluded when they were written."
    DROPPED = "A queue without a dead-letter topic drops a message that is rejected or has used up its deliveries."
    HOLLOW = "A letter can lack its contents if its record was removed first, or if its topic is untiered."
    LEFT_BEHIND = "A redrive takes letters only from the queue's current dead-letter topic, and only for its current topics."
    ORPHANED = "Once its original is removed, a letter is not redriven if it lacks its contents or a newer record may have replaced it."
    FORGOTTEN = "A restore can forget the idempotency key of a record that a trim or retention has removed, so a retry appends it again."


class Violation(Exception):
    """A broken promise. Shrinking keeps a sequence that fails with the same `kind`."""

    def __init__(self, kind: str, detail: object = "") -> None:
        super().__init__(f"{kind}: {detail!s:.1500}")
        self.kind = kind


def require(condition: object, kind: str, *details: object) -> None:
    if not condition:
        raise Violation(kind, "; ".join(map(str, details)))
