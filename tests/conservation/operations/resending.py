"""Replaying a subscription, and resending one of its records."""

import time

from drivers.http import Refused
from model.rules import require
from model.subscription import Subscription
from world import PERCENTS, SUBSCRIPTIONS, World, pick, start_text

from operations.registry import operation


def prepare(world: World, queue: str) -> Subscription:
    world.join_writer()
    world.await_markers()
    world.update_model()
    return world.queue(queue)


@operation(0, queue=SUBSCRIPTIONS, since=["earliest", "earliest", 30, 70, 95])
def replay(world: World, queue: str, since: str | int, is_drained: bool = False) -> object:
    """A refusal must name a cause that applies."""
    model = prepare(world, queue)
    start = world.start(max(model.topics), since)
    try:
        world.http.call("POST", f"{world.path(queue)}/replay", {"since": start_text(start)})
    except Refused as refusal:
        causes = {
            "their keys have moved": model.settings.get("latest_per_key") and any(world.logs[it].has_grown for it in model.topics),
            "which earlier messages were cancelled": bool(model.cancelled),
            "older than give_up_after": model.settings.get("give_up_after", "never") != "never",
            "change of the filter are still pending": model.has_changed_filter and not is_drained,
        }
        if not any(applies and text in str(refusal) for text, applies in causes.items()):
            raise
        return refusal
    model.replay(start)
    world.update_model()
    return start


@operation(0, queue=SUBSCRIPTIONS, which=PERCENTS)
def resend(world: World, queue: str, which: int) -> object:
    """Prefers a record that the endpoint has only refused, which may have a letter."""
    model = prepare(world, queue)
    stored = [it for it in model.records() if it.is_committed and it.position and not it.is_removed]
    record = pick([it for it in stored if it in model.sent_from and it not in model.accepted] or stored, which)
    (partition, offset), began = record.position, time.time()
    try:
        attempt = world.http.call("POST", f"{world.path(queue)}/messages/{record.topic}/{partition}/{offset}/resend")
    except Refused as refusal:
        may_be_missing = record.removable or record.may_have_moved or world.log(record.topic).may_be_hidden(record)
        if refusal.code != "conflict" and not may_be_missing:
            raise
        return refusal
    require(model.matches(record), "a record was resent that the filter excludes", queue, record)
    model.resending = record
    world.update_model()
    model.resending = None
    if attempt.get("status") == 204:
        require(began < model.accepted_at.get(record, 0), "a resend did not reach the endpoint", queue, record)
        # It has also settled a letter that was stored during the request.
        model.accepted_at[record] = time.time()
    return record, attempt.get("status")
