"""The push subscription and its endpoint."""

import time
from typing import Any

from model.letters import Letters
from model.queue import Subscription
from world import STARTS, SUBSCRIPTION, World

from operations.queues import create_on_orders, queue_changed, queue_created
from operations.registry import each, operation

PATH = World.path(SUBSCRIPTION)
# About half of the larger values contain it, so it admits only some records of a key.
SPLITS_KEYS = {"text": "ab"}
REMINDERS = {"latest_per_key": True}
KINDS = [{}, {}, {"key_ordered": True}, REMINDERS, REMINDERS | {"filter": SPLITS_KEYS}, REMINDERS | {"key_ordered": True, "filter": SPLITS_KEYS}]
CHANGES = each(
    filter=[{"key": "k1"}, SPLITS_KEYS, {}],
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


@operation(1, ordering=KINDS, batch=[1, 20, 20], start=STARTS)
def create_subscription(world: World, ordering: dict[str, Any], batch: int, start: str | int) -> None:
    """Deletes the subscription first if it exists."""
    world.log("orders")
    start = world.start("orders", start)
    world.http.find("DELETE", PATH)
    world.cluster.await_metadata()
    settings = ordering | {"url": f"{world.endpoint.url}/{next(world.ids)}/", "batch": batch, "max_deliveries": 2, "backoff": "100ms", "max_backoff": "500ms"}
    now = time.time()
    model = Subscription(SUBSCRIPTION, world.logs, create_on_orders(world, SUBSCRIPTION, settings, start), now)
    world.cluster.await_metadata()
    world.letters[SUBSCRIPTION] = Letters(world.logs, owner=None)
    queue_created(world, model, "orders", start)


@operation(2, changes=CHANGES)
def alter_subscription(world: World, changes: dict[str, Any]) -> None:
    model = world.queue(SUBSCRIPTION)
    if "url" in changes:
        # The first URL stays a prefix. A new URL does not inherit the headers.
        world.http.call("PUT", PATH, {"url": model.settings["url"] + changes["url"], "headers": {}})
        return
    world.http.call("PUT", PATH, changes)
    world.cluster.await_metadata()
    queue_changed(world, model, changes)


@operation(3, action=["pause", "pause", "resume", "rotate-secret"])
def control_subscription(world: World, action: str) -> None:
    world.queue(SUBSCRIPTION)
    world.http.call("POST", f"{PATH}/{action}", {"overlap": "0s"} if action == "rotate-secret" else None)


@operation(3, status=[204, 204, 400, 410, 500, 503])
def respond_with(world: World, status: int) -> None:
    world.endpoint.status = status
