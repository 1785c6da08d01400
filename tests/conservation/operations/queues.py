"""Creating, changing, resetting and deleting queues."""

import json
import time
from typing import Any

from drivers.http import Refused
from drivers.sqs import arn
from model.queue import Queue
from model.rules import require
from world import QUEUES, SQS_QUEUES, STARTS, SUBSCRIPTIONS, Skip, World, start_text

from operations.forcing import force_if_needed
from operations.registry import each, operation
from operations.topics import SMALL_SEGMENTS, alter_topic, topic_created

ORDERINGS = [{}, {}, {"key_ordered": True}, {"latest_per_key": True}, {"latest_per_key": True}, {"key_ordered": True, "latest_per_key": True}]
UNLIMITED = 2**32 - 1
CHANGES = each(
    dead_letter=["", "", "", "shared.dead-letters", "shared.dead-letters", "failures"],
    max_deliveries=[1, 2, UNLIMITED],
    keep_unfinished=[False, True],
    max_in_flight=[8, 10000],
    lock=["20s"],
    backoff=["0s"],
    max_backoff=["1s"],
)


def queue_created(world: World, queue: Queue, topic: str, start: str | int) -> None:
    world.queues[queue.name] = queue
    queue.follow([topic], start, time.time())
    world.letters[queue.name].topics.add(queue.settings["dead_letter"])


def create_with_topic(world: World, name: str, settings: dict[str, Any]) -> None:
    """Creates a queue and a topic of one name, after deleting them if they exist. The topic has one partition."""
    world.join_writer()
    world.cluster.heal()
    for path in (world.path(name), f"/v1/topics/{name}"):
        world.http.find("DELETE", path)
    world.cluster.await_metadata()
    world.http.call("PUT", f"/v1/topics/{name}", settings | {"partitions": 1})
    topic_created(world, name, 1)
    world.log(name).configure(settings)
    own = {"max_deliveries": 5, "dead_letter": f"{name}.dead-letters"}
    world.http.call("PUT", world.path(name), own | {"start": "earliest"})
    queue_created(world, Queue(name, world.logs, own), name, "earliest")


def create_on_orders(world: World, queue: str, settings: dict[str, Any], start: str | int) -> dict[str, Any]:
    """Returns the settings, without `latest_per_key` if that is refused because the topic has grown."""
    try:
        world.http.call("PUT", world.path(queue), settings | {"topics": ["orders"], "start": start_text(start)})
    except Refused as error:
        if not (error.code == "conflict" and world.log("orders").has_grown and settings.get("latest_per_key")):
            raise
        return create_on_orders(world, queue, settings | {"latest_per_key": False}, start)
    return settings


def queue_changed(world: World, queue: Queue, changes: dict[str, Any]) -> None:
    letters = world.letters[queue.name]
    if changes.get("dead_letter") not in (None, queue.settings["dead_letter"]):
        letters.leave_behind(queue)
        letters.topics.add(changes["dead_letter"])
    queue.settings |= changes


@operation(2, queue=["orders", "audit"], ordering=ORDERINGS, max_deliveries=[1, 2, 5], start=STARTS)
def create_queue(world: World, queue: str, ordering: dict[str, bool], max_deliveries: int, start: str | int) -> None:
    """Deletes the queue first if it exists."""
    world.log("orders")
    start = world.start("orders", start)
    world.http.find("DELETE", world.path(queue))
    settings = ordering | {"max_deliveries": max_deliveries, "dead_letter": f"{queue}.dead-letters", "backoff": "10ms", "max_backoff": "100ms"}
    settings = create_on_orders(world, queue, settings, start)
    queue_created(world, Queue(queue, world.logs, settings), "orders", start)


def redrive_policy(queue: str, max_receives: int | None) -> tuple[dict[str, str], dict[str, Any]]:
    """Returns the SQS attribute, and the settings that it stands for."""
    if not max_receives:
        return {"RedrivePolicy": ""}, {"dead_letter": "", "max_deliveries": UNLIMITED}
    policy = {"deadLetterTargetArn": arn(f"failed-{queue}"), "maxReceiveCount": max_receives}
    return {"RedrivePolicy": json.dumps(policy)}, {"dead_letter": f"failed-{queue}", "max_deliveries": max_receives}


@operation(1, queue=SQS_QUEUES, max_receives=[1, 2])
def create_sqs_queue(world: World, queue: str, max_receives: int) -> None:
    """Deletes the queue and its topic first if they exist."""
    world.join_writer()
    world.cluster.heal()
    if queue in world.queues:
        is_read = any(queue in it.topics for name, it in world.queues.items() if name != queue)
        try:
            world.sqs.call("delete_queue", queue)
        except Refused as error:
            if "NonExistentQueue" not in error.code:
                raise
        world.cluster.await_metadata()
        is_kept = world.http.find("GET", f"/v1/topics/{queue}") is not None
        require(is_kept or not is_read, "DeleteQueue deleted a topic that others read", queue)
        world.http.find("DELETE", f"/v1/topics/{queue}")
        world.cluster.await_metadata()
    kind = {"FifoQueue": "true"} if queue.endswith(".fifo") else {}
    policy, settings = redrive_policy(queue, max_receives)
    world.sqs.call("create_queue", settings["dead_letter"], Attributes=kind)
    world.sqs.call("create_queue", queue, Attributes=kind | policy)
    topic_created(world, queue, 1)
    queue_created(world, Queue(queue, world.logs, settings | {"key_ordered": bool(kind), "keep_unfinished": False}), queue, "earliest")
    alter_topic(world, queue, SMALL_SEGMENTS)


@operation(2, queue=SQS_QUEUES, max_receives=[None, None, 1, 2])
def set_redrive_policy(world: World, queue: str, max_receives: int | None) -> None:
    model, (policy, settings) = world.queue(queue), redrive_policy(queue, max_receives)
    world.sqs.call("set_queue_attributes", queue, Attributes=policy)
    queue_changed(world, model, settings)


# A compacted topic refuses a retention period.
@operation(
    1,
    refusals=["InvalidAttributeValue", "InvalidParameterValue"],
    queue=SQS_QUEUES,
    attributes=each(VisibilityTimeout=["20"], MaximumMessageSize=["4096"], MessageRetentionPeriod=["86400"]),
)
def alter_sqs_queue(world: World, queue: str, attributes: dict[str, str]) -> None:
    world.queue(queue)
    world.sqs.call("set_queue_attributes", queue, Attributes=attributes)


@operation(5, queue=["orders", "audit"], changes=CHANGES)
def alter_queue(world: World, queue: str, changes: dict[str, Any]) -> None:
    model = world.queue(queue)
    force_if_needed(world, "PUT", world.path(queue), changes, may_need_it="dead_letter" in changes)
    queue_changed(world, model, changes)


# A start is refused if it lies before a topic with reminders grew, or before the cancellations that the queue remembers.
REFUSED_STARTS = ["conflict", "invalid_settings"]


@operation(2, refusals=REFUSED_STARTS, queue=["audit", "audit", *SUBSCRIPTIONS], topics=[["orders"], ["orders", "jobs"], ["orders", "jobs.fifo"], ["jobs"]], start=STARTS)
def change_topics(world: World, queue: str, topics: list[str], start: str | int) -> None:
    model = world.queue(queue)
    if not world.logs.keys() >= set(topics):
        raise Skip
    start = world.start(topics[0], start)
    force_if_needed(world, "PUT", world.path(queue), {"topics": topics, "start": start_text(start)}, may_need_it=not model.topics <= set(topics))
    if queue not in SUBSCRIPTIONS:
        model.former_topics |= model.topics - set(topics)
    model.follow(topics, start, time.time())


@operation(2, queue=["audit", "audit", *SUBSCRIPTIONS], start=STARTS)
def leave_and_return(world: World, queue: str, start: str | int) -> object:
    """Takes `orders` out of a consumer's topics and puts it back, as a rollback does."""
    topics = sorted(world.queue(queue).topics | {"orders"})
    try:
        for it in (["jobs"], topics):
            with world.unchanged_if_refused():
                change_topics(world, queue, it, start)
            world.update_model()
    except Refused as error:
        if error.code not in REFUSED_STARTS:
            raise
        return error
    return None


@operation(2, refusals=REFUSED_STARTS, queue=QUEUES, to=STARTS)
def reset_queue(world: World, queue: str, to: str | int) -> None:
    model = world.queue(queue)
    topic = max(model.topics)
    start = world.start(topic, to)
    moved = world.http.call("PUT", f"{world.path(queue)}/offsets", {"topic": topic, "to": start_text(start)})
    model.start_at(topic, start, time.time())
    if start != "latest":
        world.letters[queue].settle_repeated(topic, {it["partition"]: it["after"] for it in moved["offsets"]}, model, time.time())
        # A dying message that is delivered again needs no letter.
        world.letters[queue].due -= set(world.log(topic))


@operation(1, queue=["orders", *SQS_QUEUES])
def purge(world: World, queue: str) -> None:
    model, start = world.queue(queue), world.start(queue, "latest")
    world.sqs.call("purge_queue", queue)
    model.start_at(queue, start, time.time())
