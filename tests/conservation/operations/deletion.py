"""Deleting a queue while its workers run."""

import time

from drivers.http import Refused
from world import Skip, World

from operations.queues import alter_queue, create_queue, queue_changed
from operations.registry import operation
from operations.workers import LOCK, acknowledge, deliveries, take_leases


@operation(0, queue=["orders", "audit"])
def delete_beside_worker(world: World, queue: str) -> object:
    """A worker's next acquire creates the queue again, with the default settings. Finished messages stay finished."""
    model, path = world.queue(queue), world.path(queue)
    # The new queue has no `latest_per_key`, and would deliver the replaced messages that the old one had not read yet.
    if world.level() < 9 or model.settings.get("latest_per_key"):
        raise Skip
    world.await_markers()
    world.http.find("DELETE", path)
    topics, asked_at, unknown = sorted(model.topics), time.time(), world.http.unknown_outcomes
    try:
        response = world.http.call("POST", f"{path}/acquire", {"topics": topics, "lock": f"{LOCK}s"})
    except Refused as error:
        # It had more gaps than a shrunk threshold allows.
        if error.code != "invalid_settings":
            raise
        create_queue(world, queue, {}, 5, "earliest")
        return error
    defaults = {"max_deliveries": 5, "dead_letter": f"{queue}.dead-letters"}
    queue_changed(world, model, defaults)
    model.settings, model.is_paused = defaults, False
    model.lost_acquires += world.http.unknown_outcomes - unknown
    model.former_topics.update(topics)
    model.before_deletion = {record for log in world.logs.values() for record in log}
    model.follow(topics, "earliest", asked_at)
    leases = take_leases(world, model, deliveries(response), "http", LOCK, asked_at, time.time())
    alter_queue(world, queue, {"backoff": "10ms", "max_backoff": "100ms"})
    acknowledge(world, model, leases, "accept")
    return [it.record.id for it in leases]
