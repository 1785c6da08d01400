"""Push subscriptions and their endpoint."""

import time
from typing import Any

from drivers.http import Refused
from model.letters import Letters
from model.subscription import Subscription
from world import STARTS, SUBSCRIPTIONS, World

from operations.forcing import force_if_needed
from operations.queues import create_on_orders, queue_changed, queue_created
from operations.registry import each, operation

# About half of the larger values contain it, so it admits only some records of a key.
SPLITS_KEYS = {"text": "ab"}
REMINDERS = {"latest_per_key": True}
FILTERS = [{"key": "k1"}, {"key": "k2"}, SPLITS_KEYS, {}]
KINDS = [{}, {"filter": FILTERS[0]}, {"filter": SPLITS_KEYS}, {"key_ordered": True}, REMINDERS, REMINDERS | {"filter": SPLITS_KEYS}, REMINDERS | {"key_ordered": True, "filter": SPLITS_KEYS}]
# The most event types of a subscription.
EVENT_TYPES = 128
CHANGES = each(
    batch=[1, 20],
    concurrency=[2, 16],
    max_deliveries=[1, 3],
    give_up_after=["1s", "never"],
    rate_limit=[0, 100],
    timeout=["20s"],
    backoff=["50ms"],
    max_backoff=["1s"],
    headers=[{"x-team": "billing"}],
    url=["moved"],
)


@operation(1, queue=SUBSCRIPTIONS, ordering=KINDS, batch=[1, 20, 20], start=STARTS)
def create_subscription(world: World, queue: str, ordering: dict[str, Any], batch: int, start: str | int) -> None:
    """Deletes the subscription first if it exists."""
    world.log("orders")
    start = world.start("orders", start)
    world.http.find("DELETE", world.path(queue))
    world.cluster.await_metadata()
    settings = ordering | {"url": f"{world.endpoint.url}/{queue}/{next(world.ids)}/", "batch": batch, "max_deliveries": 2, "backoff": "100ms", "max_backoff": "500ms"}
    if queue == SUBSCRIPTIONS[0]:
        settings["stable_ids"] = False
    now = time.time()
    settings = create_on_orders(world, queue, settings, start)
    world.cluster.await_metadata()
    if world.level() >= 10:
        # Below this level, an older node may have created it, with the other default.
        settings = {"stable_ids": True} | settings
    model = Subscription(queue, world.logs, settings, now)
    world.letters[queue] = Letters(world.logs, owner=None)
    queue_created(world, model, "orders", start)


@operation(2, queue=SUBSCRIPTIONS, changes=CHANGES)
def alter_subscription(world: World, queue: str, changes: dict[str, Any]) -> None:
    model = world.queue(queue)
    if "url" in changes:
        # The first URL stays a prefix. A new URL does not inherit the headers.
        world.http.call("PUT", world.path(queue), {"url": model.settings["url"] + changes["url"], "headers": {}})
        return
    force_if_needed(world, "PUT", world.path(queue), changes, may_need_it="filter" in changes)
    world.cluster.await_metadata()
    queue_changed(world, model, changes)


@operation(4, queue=SUBSCRIPTIONS, to=FILTERS)
def change_filter(world: World, queue: str, to: dict[str, str]) -> None:
    alter_subscription(world, queue, {"filter": to})


@operation(0, queue=SUBSCRIPTIONS, every=[2, 3, 5])
def change_event_types(world: World, queue: str, every: int | None) -> None:
    """A record's id serves as its type. The new types admit some of the latest and of the next records, or with None all."""
    newest = max((it.id for it in world.queue(queue).records()), default=0)
    types = [str(newest + every * (it - EVENT_TYPES // 4)) for it in range(EVENT_TYPES)] if every else []
    alter_subscription(world, queue, {"event_types": types, "event_type_from": "header:id"})


@operation(3, queue=SUBSCRIPTIONS, action=["pause", "pause", "resume", "rotate-secret"])
def control_subscription(world: World, queue: str, action: str) -> None:
    world.queue(queue)
    world.http.call("POST", f"{world.path(queue)}/{action}", {"overlap": "0s"} if action == "rotate-secret" else None)


@operation(3, queue=SUBSCRIPTIONS, status=[204, 204, 400, 410, 500, 503])
def respond_with(world: World, queue: str, status: int) -> None:
    """When an endpoint recovers, its owner ends the backoffs. That must bring no delayed message forward."""
    world.endpoint.statuses[queue] = status
    if status == 204 and queue in world.queues:
        try:
            world.http.call("POST", f"{world.path(queue)}/retry")
        except Refused as refusal:
            if refusal.code != "conflict" or world.http.get(world.path(queue))["state"] != "paused":
                raise
