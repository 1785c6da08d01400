"""Which jobs a list by state or key must and may have."""

from typing import Any

from model.queue import DELAY_TOLERANCE, Queue
from model.records import Position, Record
from model.rules import require

# The states that each filter shows. A retry is waiting if it is due, and delayed otherwise.
FILTERS = {
    "waiting": {"not_reached", "retrying"},
    "delayed": {"delayed", "retrying"},
    "running": {"in_flight"},
    "retrying": {"retrying"},
    "done": {"done"},
    "dead": {"dead"},
    "cancelled": {"cancelled"},
}


def parse_id(job: Any) -> tuple[str, Position, int]:
    topic, partition, offset, timestamp = job["id"].split(":")
    return topic, Position(int(partition), int(offset)), int(timestamp)


def matches(job: Any, name: str, began: float, ended: float) -> set[bool]:
    """Whether a filter shows the job. It has both answers for a retry that became due between these times."""
    if job["state"] == "retrying" and name in ("waiting", "delayed"):
        return {(job.get("due", 0) / 1000 <= now) == (name == "waiting") for now in (began - DELAY_TOLERANCE, ended + DELAY_TOLERANCE)}
    return {name == "all" or job["state"] in FILTERS[name]}


def check_order(jobs: list[Any]) -> None:
    """Offsets descend in each partition, so no job is repeated. Producers choose timestamps, so those need not."""
    last: dict[tuple[str, int], int] = {}
    for job in jobs:
        topic, (partition, offset), _ = parse_id(job)
        require(offset < last.get((topic, partition), offset + 1), "listed jobs are repeated or out of order", job)
        last[topic, partition] = offset


def identify(queue: Queue, job: Any) -> Record | None:
    """Returns the record that a listed job or its original has. A tombstone has no input to tell by."""
    topic, position, timestamp = parse_id(job)
    require(topic in queue.topics and job["submitted_at"] == timestamp, "a listed job has a wrong topic or time", queue.name, job)
    same = [it for it in queue.logs[topic].by_key.get(job.get("key"), []) if it.value == job.get("input") and it.may_be_committed]
    require(same, "a listed job has a key or an input that was not committed", queue.name, job)
    if (record := same[0]).size is None:
        return None
    is_own = record.position in (None, position) or queue.name in record.redriven or record.may_have_moved
    require(is_own, "a list has another's redriven copy", queue.name, record, job)
    return record
