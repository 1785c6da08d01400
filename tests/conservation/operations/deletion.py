"""Deleting a queue while its workers run."""

import time
from functools import partial

from drivers.http import Refused
from drivers.waiting import eventually
from model.rules import require
from world import Skip, World

from operations.completions import submit
from operations.queues import alter_queue, create_queue, queue_changed
from operations.registry import operation
from operations.workers import LOCK, acknowledge, deliveries, take_leases
from operations.writes import new_records


@operation(0, queue=["orders", "audit"], submits=[False, True])
def delete_beside_worker(world: World, queue: str, submits: bool) -> object:
    """A worker's next acquire creates the queue again, or from level 10 a submission before it. Finished messages stay finished."""
    model, path, keeps_settings = world.queue(queue), world.path(queue), world.level() >= 10
    # Below level 10, the new queue has no `latest_per_key`, and would deliver the replaced messages that the old one had not read yet.
    if model.settings.get("latest_per_key") and not keeps_settings:
        raise Skip
    world.join_writer()
    world.await_markers()
    world.http.find("DELETE", path)
    topics, asked_at, unknown = sorted(model.topics), time.time(), world.http.unknown_outcomes
    try:
        if submits and keeps_settings:
            eventually(partial(submit, world, model, new_records(world, topics[0], 1, keys=1000), [])).close()
            require(world.http.find("GET", path), "a submission has created no queue", queue)
        response = world.http.call("POST", f"{path}/acquire", {"topics": topics, "lock": f"{LOCK}s"})
    except Refused as error:
        # It had more gaps than a shrunk threshold allows.
        if error.code != "invalid_settings":
            raise
        create_queue(world, queue, {}, 5, "earliest")
        return error
    if not keeps_settings:
        defaults = {"max_deliveries": 5, "dead_letter": f"{queue}.dead-letters"}
        queue_changed(world, model, defaults)
        model.settings, model.is_paused = defaults, False
    world.update_model()
    model.lost_acquires += world.http.unknown_outcomes - unknown
    model.former_topics.update(topics)
    model.before_deletion = {record for log in world.logs.values() for record in log}
    model.follow(topics, "earliest", asked_at)
    leases = take_leases(world, model, deliveries(response), "http", LOCK, asked_at, time.time())
    alter_queue(world, queue, {"backoff": "10ms", "max_backoff": "100ms"})
    acknowledge(world, model, leases, "accept")
    return [it.record.id for it in leases]
