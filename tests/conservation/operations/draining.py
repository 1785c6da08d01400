"""Finishing all messages of a queue or a subscription."""

import time
from collections.abc import Callable

from drivers.waiting import NotYet, eventually, expect
from model.queue import Queue
from world import LONG_DELAY, SUBSCRIPTIONS, Skip, World

from operations.fairness import resume_queue
from operations.letters import OWNERS, read_letters
from operations.registry import operation
from operations.subscriptions import control_subscription
from operations.workers import cancel_record, finish_held, work


@operation(2, queue=OWNERS)
def catch_up(world: World, queue: str) -> None:
    """Finds a loss before a later reset or deletion excuses it."""
    model = world.queue(queue)
    if world.transactions:
        raise Skip
    world.join_writer()

    def attempt() -> None:
        drain_queue(world, model)
        read_letters(world, queue)
        # A redrive may have left letters for a later one.
        owed = [it for it in model.owed() if queue not in it.redriven]
        expect(not owed, "messages are lost", queue, owed)

    while_finishing(model, attempt)


def while_finishing(queue: Queue, attempt: Callable[[], None]) -> None:
    """Only a whole timeout without a finished message is a stall. A full queue with `latest_per_key` scans its backlog for every few messages."""
    while True:
        finished = len(queue.finished)
        try:
            return eventually(attempt)
        except NotYet:
            if len(queue.finished) <= finished:
                raise


def drain_queue(world: World, queue: Queue) -> None:
    path = world.path(queue.name)
    if queue.name in SUBSCRIPTIONS:
        world.endpoint.statuses[queue.name] = 204
        if world.http.get(path)["state"] == "paused":
            control_subscription(world, queue.name, "resume")
    else:
        if queue.is_paused:
            resume_queue(world, queue.name)
        finish_held(world, queue.name, "accept")
        while work(world, queue.name, 1000, "accept"):
            pass
    # A record that the filter has excluded must leave the counts by itself.
    for record in filter(queue.admits, queue.records()):
        if record.delay == LONG_DELAY and record.is_committed and record.position and (record, record.position) not in queue.finished:
            # A replaced reminder must leave the counts by itself, unless its replacement was removed before the queue read it.
            if all(it.removable for it in queue.replacements(record, time.time())):
                cancel_record(world, queue, record)
    described = world.http.get(path) | {"recent_attempts": None}
    counts = described.get("counts")
    world.update_model()
    expect(counts and not any(counts[it] for it in ("ready", "in_flight", "delayed")), "a queue's counts do not reach 0", queue.name, counts, described)
