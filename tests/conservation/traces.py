"""Compares the traces of keys and positions with the model. This is no step of a sequence, so it changes no seed."""

from typing import Any
from urllib.parse import quote

from drivers.waiting import eventually, expect
from model.queue import Queue
from model.records import Position, Record, id_in
from model.rules import require
from model.subscription import Subscription
from model.trace import PENDING, allows
from world import World

# The keys of a topic that are traced.
KEYS = 12
# The newest records with a key, and as many without one, that are traced by their position.
POSITIONS = 3


def check_traces(world: World) -> None:
    for topic in world.logs:
        for key in sorted(filter(None, world.logs[topic].by_key))[:KEYS]:
            check_trace(world, topic, key)
    for topic in world.logs:
        for has_key in (False, True):
            records = [it for it in world.logs[topic] if is_traceable(it) and bool(it.key) == has_key]
            for record in records[-POSITIONS:]:
                check_position(world, record)


def is_traceable(record: Record) -> bool:
    return record.is_committed and record.position is not None and not record.is_removed and not record.may_have_moved


def fetch_trace(world: World, topic: str, query: str) -> Any:
    def fetch() -> Any:
        trace = world.http.get(f"/v1/topics/{topic}/trace?{query}")
        expect(not trace["warnings"], "a trace stays incomplete", topic, query, trace["warnings"])
        # A runner that is moving cannot say what it has sent.
        doubts = [it for traced in trace["records"] for it in traced["consumers"] if it.get("detail", "").startswith(PENDING)]
        expect(not doubts, "the state of a pending record stays unknown", topic, query, doubts)
        return trace

    trace = eventually(fetch)
    # The model must have the pushes that the trace knows.
    world.update_model()
    return trace


def check_position(world: World, record: Record) -> None:
    found = fetch_trace(world, record.topic, f"partition={record.position.partition}&offset={record.position.offset}")["records"]
    require(found or record.removable, "a trace lacks the record at its position", record)
    for traced in found:
        check_states(world, record, traced)


def check_trace(world: World, topic: str, key: str) -> None:
    trace = fetch_trace(world, topic, f"key={quote(key, safe='')}&limit=100")
    found = {Position(it["record"]["partition"], it["record"]["offset"]): it for it in trace["records"]}
    searched_from = {it["partition"]: it["before"] for it in trace["search"]["unsearched"]}
    for record in filter(is_traceable, world.logs[topic].by_key[key]):
        if traced := found.get(record.position):
            check_states(world, record, traced)
        else:
            is_beyond = record.position.offset < searched_from.get(record.position.partition, 0)
            require(record.removable or is_beyond, "a trace lacks a record of its key", record)


def check_states(world: World, record: Record, traced: Any) -> None:
    require(id_in(dict(traced["record"]["headers"])) == str(record.id), "a trace has another record", record, traced)
    listed = {it["name"]: it for it in traced["consumers"]}
    for consumer in world.consumers():
        if consumer.name in world.queues:
            require((consumer.name in listed) == (record.topic in consumer.topics), "a trace has the wrong consumers", consumer.name, record, traced)
        if (entry := listed.get(consumer.name)) and record.topic in consumer.topics:
            require(allows(consumer, record, entry), "a trace has a wrong state", record, entry)
            if entry["state"] in ("in_flight", "retrying"):
                check_delivered(world, consumer, record, entry)


def check_delivered(world: World, queue: Queue, record: Record, entry: Any) -> None:
    complaint = "a trace has an unsent record in flight or retrying"
    if not isinstance(queue, Subscription):
        require(record in queue.attempts or queue.lost_acquires, complaint, record, entry)
        return

    def was_requested() -> None:
        # This leaves the model as it is, because the rest of the trace is still to be compared with it.
        arrived = {it.seen.position for it in world.endpoint.pushes.copy() if (it.subscription, it.seen.topic) == (queue.name, record.topic)}
        arrived |= world.letters[queue.name].origins.get(record, set())
        # A request that never reached the endpoint leaves an attempt without a status.
        expect(record.position in arrived or any("status" not in it for it in entry.get("attempts", [])), complaint, record, entry)

    # Only an open request can still be on its way.
    if entry["state"] == "in_flight":
        eventually(was_requested)
    else:
        was_requested()
