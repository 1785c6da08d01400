"""Which states a trace may report for a record at its original position."""

from typing import Any

from model.consumer import Consumer
from model.queue import Queue
from model.records import Record
from model.subscription import Subscription

UNFINISHED = {"not_reached", "delayed", "in_flight", "retrying"}
# How the explanation of an unknown state begins if its record is not finished.
PENDING = "it is pending"


def allows(consumer: Consumer, record: Record, entry: Any) -> bool:
    """Each state needs a cause that the model knows."""
    if not isinstance(consumer, Queue):
        return entry["state"] in ("not_reached", "unknown") or (entry["state"] == "done" and not consumer.owes(record))
    if entry["state"] == "unknown":
        return allows_unknown(consumer, record, entry["detail"])
    return allows_in_queue(consumer, record, entry["state"])


def is_settled(queue: Queue, record: Record) -> bool:
    """After a redrive the model follows the copy, which it may owe whatever became of the original."""
    return not queue.owes(record) or queue.name in record.redriven


def may_be_dead(queue: Queue, record: Record) -> bool:
    return queue.admits(record) if isinstance(queue, Subscription) else record in queue.may_be_dead or queue.lost_acquires != 0


def allows_unknown(queue: Queue, record: Record, detail: str) -> bool:
    """What the explanation claims must be true too."""
    if detail.startswith(PENDING):
        return isinstance(queue, Subscription) and allows_in_queue(queue, record, "not_reached")
    return is_settled(queue, record) or may_be_dead(queue, record)


def allows_in_queue(queue: Queue, record: Record, state: str) -> bool:
    is_pushed = isinstance(queue, Subscription)
    is_latest = bool(queue.settings.get("latest_per_key")) and record.key is not None
    if state in UNFINISHED:
        return (record, record.position) not in queue.finished and queue.admits(record) and (state != "delayed" or record.delay != 0)
    return {
        "done": record in queue.accepted,
        "dead": may_be_dead(queue, record),
        "cancelled": record in queue.cancelled,
        "excluded": (is_latest and record.size is None) or (is_pushed and record in queue.excluded),
        "replaced": is_latest and any(it is not record for it in queue.logs[record.topic].by_key[record.key]),
        "skipped": is_settled(queue, record),
        "expired": is_settled(queue, record),
    }[state]
