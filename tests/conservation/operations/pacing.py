"""A queue's `rate` and its urgent topics. Each step restores the setting that it changes."""

import time

from drivers.waiting import eventually, expect
from model.rules import require
from world import PERCENTS, QUEUES, Skip, World, pick

from operations.draining import catch_up
from operations.fairness import checked_queue
from operations.queues import REFUSED_STARTS, alter_queue, change_topics
from operations.registry import operation
from operations.workers import LOCK, acknowledge, acquire, work
from operations.writes import acknowledged, new_records, post, write_http

# Deliveries a second. A burst is then one message, and a failover may add another.
RATE, BURSTS = 10, 2
# Enough for each record of a step to have a key of its own, so that no limit of a key holds one back.
KEYS = 1000


@operation(0, queue=QUEUES, protocol=["http", "http", "sqs"])
def exceed_rate(world: World, queue: str, protocol: str) -> object:
    """Asks for a backlog faster than the rate allows. A slow machine makes the check weaker, not wrong."""
    model = checked_queue(world, queue)
    if model.is_paused:
        raise Skip
    write_http(world, topic=max(model.topics), count=3 * RATE, keys=KEYS)
    world.update_model()
    earlier = model.limits["rate"]
    alter_queue(world, queue, {"rate": f"{RATE}/1s"})
    began, delivered = time.monotonic(), 0
    while time.monotonic() < began + 0.5:
        delivered += len(work(world, queue, 3 * RATE, "accept", protocol))
        seconds = time.monotonic() - began
        require(delivered <= BURSTS + RATE * seconds, "a queue exceeded its rate", queue, delivered, seconds)
    alter_queue(world, queue, {"rate": earlier})
    return delivered


@operation(0, refusals=REFUSED_STARTS, queue=["audit"], which=PERCENTS, count=[1, 3])
def overtake_backlog(world: World, queue: str, which: int, count: int) -> object:
    """Writes urgent records after a backlog. No other message may come while one of them waits."""
    model = checked_queue(world, queue)
    if len(model.topics) == 1:
        change_topics(world, queue, ["orders", "jobs"], "earliest")
    if not world.logs.keys() >= model.topics:
        raise Skip
    world.update_model()
    catch_up(world, queue)
    topic, earlier = pick(sorted(model.topics), which), model.limits["urgent"]
    alter_queue(world, queue, {"urgent": [topic]})
    write_http(world, topic=max(model.topics - {topic}), count=12, keys=KEYS)
    urgent = new_records(world, topic, 5, KEYS)
    acknowledged(urgent, post(world.http, urgent))
    world.update_model()
    lost_acquires, order = model.lost_acquires, []
    # With the test's small bounds, this backlog fills a queue, and one with `latest_per_key` must then deliver some of it first.
    has_room = not model.settings.get("latest_per_key")

    def take_next() -> None:
        leases = acquire(world, model, "http", count, LOCK)
        acknowledge(world, model, leases, "accept")
        order.extend(it.record for it in leases)
        waiting = [it for it in urgent if model.owes(it)]
        # An acquire whose response was lost may hold an urgent message.
        if waiting and model.lost_acquires == lost_acquires and has_room:
            require(all(it.topic == topic for it in order), "a message overtook an urgent one", queue, order, waiting)
        expect(not waiting, "urgent messages are not delivered", queue, waiting)

    eventually(take_next)
    alter_queue(world, queue, {"urgent": earlier})
    return [it.id for it in order]
