"""What the consumers of a queue do, over HTTP and SQS."""

import time
from typing import Any

from drivers import sqs
from drivers.http import Refused, from_json
from drivers.waiting import NotYet, eventually
from model.queue import Lease, Queue
from model.records import Record, Seen
from world import PERCENTS, QUEUES, SUBSCRIPTIONS, Skip, World, pick

from operations.queues import alter_queue
from operations.registry import operation
from operations.writes import write_http

ACTIONS = ["accept", "release", "reject", "reject"]
# In seconds. The end of a run may have to wait for a lock whose token was lost.
LOCK, SHORT_LOCK = 15, 1
# More than any shrunk `queue_messages`.
FULL = 70
# In seconds. A retry is parked only while it has more than a second to wait.
RETRY_DELAY = 3

# A message, its attempt and its token.
Delivery = tuple[Seen, int, str]


@operation(14, queue=QUEUES, protocol=["http", "http", "http", "sqs"], count=[1, 5, 40, 200], action=[*ACTIONS, "hold", "abandon"])
def work(world: World, queue: str, count: int, action: str, protocol: str = "http") -> object:
    """Acquires messages. Those that it holds stay in flight until `finish_held`, and those that it abandons until their lock expires."""
    model = world.queue(queue)
    leases = acquire(world, model, protocol if queue in world.logs else "http", count, SHORT_LOCK if action == "abandon" else LOCK)
    if action in ACTIONS:
        acknowledge(world, model, leases, action)
    return [it.record.id for it in leases]


@operation(2, queue=["orders", "audit"], action=ACTIONS)
def fill_queue(world: World, queue: str, action: str) -> object:
    """Holds more messages than a queue with a shrunk limit can track. A few become retries, which it parks to make room."""
    model = world.queue(queue)
    if model.settings["max_deliveries"] == 1:
        alter_queue(world, queue, {"max_deliveries": 2})
    write_http(world, topic=max(model.topics), count=FULL, keys=1000)
    world.update_model()
    first = acquire(world, model, "http", FULL, LOCK)
    acknowledge(world, model, first[:3], "release", RETRY_DELAY)
    held = [len(work(world, queue, FULL, "hold")) for _ in range(2)]
    finish_held(world, queue, action)
    return [len(first), *held]


@operation(4, queue=QUEUES, action=ACTIONS)
def finish_held(world: World, queue: str, action: str) -> None:
    model = world.queue(queue)
    for protocol in ("sqs", "http"):
        acknowledge(world, model, [it for it in model.leases if it.protocol == protocol], action)


def acquire(world: World, queue: Queue, protocol: str, count: int, lock: int) -> list[Lease]:
    world.await_markers()
    asked_at, unknown = time.time(), world.http.unknown_outcomes
    if protocol == "http":
        found = deliveries(world.http.call("POST", f"{world.path(queue.name)}/acquire", {"max": count, "lock": f"{lock}s"}))
    else:
        everything = {"MessageAttributeNames": ["All"], "MessageSystemAttributeNames": ["All"]}
        response = world.sqs.call("receive_message", queue.name, MaxNumberOfMessages=min(count, sqs.BATCH), VisibilityTimeout=lock, **everything)
        messages = response.get("Messages", [])
        found = [(sqs.from_message(queue.name, it), int(it["Attributes"]["ApproximateReceiveCount"]), it["ReceiptHandle"]) for it in messages]
    queue.lost_acquires += world.http.unknown_outcomes - unknown
    return take_leases(world, queue, found, protocol, lock, asked_at, time.time())


def deliveries(response: Any) -> list[Delivery]:
    return [(from_json(it["topic"], it), it["attempt"], it["token"]) for it in response["messages"]]


def take_leases(world: World, queue: Queue, found: list[Delivery], protocol: str, lock: int, asked_at: float, received_at: float) -> list[Lease]:
    leases = [queue.lease(*it, protocol, lock, asked_at, received_at) for it in found]
    for lease in leases:
        world.letters[queue.name].origins.setdefault(lease.record, set()).add(lease.position)
    return leases


def acknowledge(world: World, queue: Queue, leases: list[Lease], action: str, delay: int = 0) -> None:
    """All leases are of one protocol. A release over HTTP can have a `delay`."""
    if not leases:
        return
    tokens, unknown, asked_at = [it.token for it in leases], world.http.unknown_outcomes, time.time()
    if leases[0].protocol == "http":
        items = [{"token": it, "delay": f"{delay}s"} for it in tokens] if delay else tokens
        lost = world.http.call("POST", f"{world.path(queue.name)}/acknowledge", {action: items})["lost"]
    else:
        action = "accept" if action == "accept" else "release"
        lost = [token for at in range(0, len(tokens), sqs.BATCH) for token in acknowledge_sqs(world, queue, tokens[at : at + sqs.BATCH], action)]
    now = time.time()
    for lease in leases:
        queue.leases.remove(lease)
        is_applied = lease.token not in lost
        if delay and is_applied:
            queue.paused[lease.record, lease.position] = asked_at + delay, lease.attempt
        if is_applied or world.http.unknown_outcomes > unknown:
            # After its lock, a message may have died, and SQS reports success for an outdated receipt handle.
            if queue.acknowledge(lease, action, is_applied and now < lease.until, now):
                world.letters[queue.name].due.add(lease.record)


def acknowledge_sqs(world: World, queue: Queue, handles: list[str], action: str) -> list[str]:
    """Returns the receipt handles that failed."""
    call, more = ("delete_message_batch", {}) if action == "accept" else ("change_message_visibility_batch", {"VisibilityTimeout": 0})
    entries = [{"Id": str(index), "ReceiptHandle": it} | more for index, it in enumerate(handles)]
    failed = world.sqs.call(call, queue.name, Entries=entries).get("Failed", [])
    world.http.unknown_outcomes += any(not it["SenderFault"] for it in failed)
    return [handles[int(it["Id"])] for it in failed]


@operation(3, queue=[*QUEUES, *SUBSCRIPTIONS], which=PERCENTS)
def cancel(world: World, queue: str, which: int) -> object:
    model = world.queue(queue)
    if not model.owed():
        write_http(world, topic=max(model.topics), count=5, keys=30, delay=1)
        world.update_model()
    record = pick([it for it in model.owed() if it.position], which)
    # That cancellation would be refused until the transaction ends.
    must_wait = model.settings.get("latest_per_key") and world.log(record.topic).may_be_hidden(record)
    if must_wait or not cancel_record(world, model, record):
        raise Skip
    return record


def is_full(world: World, queue: Queue) -> bool:
    described = world.http.get(world.path(queue.name))
    if described.get("state") == "paused":
        # A subscription's warning comes from its deliveries, whereas the list of keys asks its queue.
        return "is full" in str(world.http.get(f"{world.path(queue.name)}/keys").get("warnings"))
    return "is full" in described.get("warning", "")


def request_cancellation(world: World, queue: Queue, method: str, path: str) -> Any:
    """Retries, unless the queue has no room for the cancellation."""

    def attempt() -> Any:
        try:
            return world.http.once(method, f"{world.path(queue.name)}/{path}")
        except NotYet as error:
            # Only consumers make room, for a cancellation or in a full queue.
            if "cancelled ahead of the" in str(error) or ("behind a backlog" in str(error) and is_full(world, queue)):
                raise Refused("conflict", error) from None
            raise

    return eventually(attempt)


def cancel_record(world: World, queue: Queue, record: Record) -> bool:
    """Returns False if the message is in flight or finished, or if the queue has no room for the cancellation."""
    unknown, (partition, offset) = world.http.unknown_outcomes, record.position
    try:
        request_cancellation(world, queue, "DELETE", f"messages/{record.topic}/{partition}/{offset}")
    except Refused as error:
        if error.code not in ("conflict", "record_not_found"):
            raise
        if world.http.unknown_outcomes > unknown:
            queue.handled.add(record)
            queue.cancelled.add(record)
        return False
    queue.finish(record, record.position, time.time())
    queue.cancelled.add(record)
    return True
