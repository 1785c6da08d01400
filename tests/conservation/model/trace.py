"""Which states a trace may report for a record at its original position."""

from model.consumer import Consumer
from model.queue import Queue
from model.records import Record
from model.subscription import Subscription

UNFINISHED = {"not_reached", "delayed", "in_flight", "retrying"}


def allows(consumer: Consumer, record: Record, state: str) -> bool:
    """Each state needs a cause that the model knows."""
    if isinstance(consumer, Queue):
        return allows_in_queue(consumer, record, state)
    return state in ("not_reached", "unknown") or (state == "done" and not consumer.owes(record))


def allows_in_queue(queue: Queue, record: Record, state: str) -> bool:
    is_pushed, is_latest = isinstance(queue, Subscription), bool(queue.settings.get("latest_per_key"))
    # After a redrive the model follows the copy, which it may owe whatever became of the original.
    is_settled = not queue.owes(record) or queue.name in record.redriven
    may_be_dead = queue.admits(record) if is_pushed else record in queue.may_be_dead or queue.lost_acquires != 0
    # A record stays done if its topic has returned under a filter that excludes it.
    was_sent = is_pushed and (record in queue.handled or queue.name in record.redriven or (record in queue.accepted and record in queue.excluded))
    if state in UNFINISHED:
        return (record, record.position) not in queue.finished and queue.admits(record) and (state != "delayed" or record.delay != 0)
    return {
        "done": was_sent if is_pushed else record in queue.accepted,
        "dead": may_be_dead,
        "cancelled": record in queue.cancelled,
        "excluded": (is_latest and record.size is None) or (is_pushed and record in queue.excluded),
        "replaced": is_latest and any(it is not record for it in queue.logs[record.topic].by_key[record.key]),
        "skipped": is_settled,
        "expired": is_settled,
        # Only the end of a finished message can be forgotten.
        "unknown": is_settled or may_be_dead,
    }[state]
