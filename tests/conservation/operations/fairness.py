"""Fairness, limits for each key and for a whole queue, and pausing a queue."""

from typing import Any

from model.queue import NO_LIMITS, NOT_FAIR, Queue
from model.rules import require
from world import PERCENTS, QUEUES, SUBSCRIPTIONS, World, pick

from operations.queues import REFUSED_STARTS, alter_queue, change_topics
from operations.registry import each, operation
from operations.subscriptions import alter_subscription
from operations.workers import LOCK, acknowledge, acquire, work
from operations.writes import write_http

# Lower rates would lengthen the run.
CHANGES = each(fair=[True], key_concurrency=[1, 3], key_rate=["200/1s", "30000/1m"])
LIMITS = each(concurrency=[1, 8], rate=["200/1s", "30000/1m"])
# No other step writes this key, so its messages come after the queue has become fair.
BUSY_KEY = "busy"
# More than any `key_concurrency`.
BUSY_RECORDS = 4


def checked_queue(world: World, queue: str) -> Queue:
    """The settings and the pause must have survived the steps since they were set."""
    model = world.queue(queue)
    described = world.http.get(world.path(queue))
    fairness = {name: described.get(name, default) for name, default in NOT_FAIR.items()}
    require(fairness == model.fairness, "a queue has lost its fairness or a limit", queue, fairness, model.fairness)
    require(described.get("paused", False) == model.is_paused, "a pause or its end was lost", queue, described)
    if queue not in SUBSCRIPTIONS:
        limits = {name: described.get(name, default) for name, default in NO_LIMITS.items()}
        require(limits == model.limits, "a queue has lost a limit or an urgent topic", queue, limits, model.limits)
    return model


@operation(0, queue=[*QUEUES, *SUBSCRIPTIONS], changes=CHANGES)
def set_fairness(world: World, queue: str, changes: dict[str, Any]) -> None:
    model = checked_queue(world, queue)
    if model.settings.get("key_ordered") and changes.get("key_concurrency"):
        changes = changes | {"key_concurrency": 1}
    (alter_subscription if queue in SUBSCRIPTIONS else alter_queue)(world, queue, changes)


@operation(0, queue=QUEUES, changes=LIMITS)
def limit_queue(world: World, queue: str, changes: dict[str, Any]) -> None:
    checked_queue(world, queue)
    alter_queue(world, queue, changes)


@operation(0, refusals=REFUSED_STARTS, queue=QUEUES, which=PERCENTS)
def make_urgent(world: World, queue: str, which: int) -> None:
    """The queue `audit` first gets a second topic, so that one can go before the other."""
    model = checked_queue(world, queue)
    if queue == "audit" and len(model.topics) == 1:
        change_topics(world, queue, ["orders", "jobs"], "earliest")
    alter_queue(world, queue, {"urgent": [pick(sorted(model.topics), which)]})


@operation(0, queue=QUEUES, protocol=["http", "http", "sqs"])
def crowd_key(world: World, queue: str, protocol: str) -> object:
    """Asks for more messages of one key than its limit allows, and holds those that it gets during the next steps."""
    model = checked_queue(world, queue)
    for topic in sorted(model.topics):
        write_http(world, topic=topic, count=BUSY_RECORDS, key=BUSY_KEY)
    world.update_model()
    for it in (protocol if queue in world.logs else "http", "http"):
        leases = acquire(world, model, it, 40, LOCK)
        acknowledge(world, model, [lease for lease in leases if lease.record.key != BUSY_KEY], "accept")
    return [it.record.id for it in model.leases if it.record.key == BUSY_KEY]


@operation(0, queue=QUEUES)
def pause_queue(world: World, queue: str) -> None:
    """Writes a record too, so that the queue has a message to withhold."""
    model = checked_queue(world, queue)
    world.http.call("POST", f"{world.path(queue)}/pause")
    model.is_paused = True
    write_http(world, topic=max(model.topics), keys=1000)
    world.update_model()
    work(world, queue, 1, "hold", "sqs")


@operation(0, queue=QUEUES)
def resume_queue(world: World, queue: str) -> None:
    """First asks for a message, which the model refuses while the pause lasts."""
    model = checked_queue(world, queue)
    work(world, queue, 1, "accept")
    world.http.call("POST", f"{world.path(queue)}/resume")
    model.is_paused = False
