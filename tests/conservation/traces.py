"""Compares the traces of keys with the model. This is no step of a sequence, so it changes no seed."""

from typing import Any
from urllib.parse import quote

from drivers.waiting import eventually, expect
from model.records import Position, Record
from model.rules import require
from model.trace import allows
from world import World

# The keys of a topic that are traced.
KEYS = 12


def check_traces(world: World) -> None:
    if world.level() >= 6:
        for topic in world.logs:
            for key in sorted(filter(None, world.logs[topic].by_key))[:KEYS]:
                check_trace(world, topic, key)


def check_trace(world: World, topic: str, key: str) -> None:
    def fetch() -> Any:
        trace = world.http.get(f"/v1/topics/{topic}/trace?key={quote(key, safe='')}&limit=100")
        expect(not trace["warnings"], "a trace stays incomplete", topic, key, trace["warnings"])
        return trace

    trace = eventually(fetch)
    # The model must have the pushes that the trace knows.
    world.update_model()
    found = {Position(it["record"]["partition"], it["record"]["offset"]): it for it in trace["records"]}
    searched_from = {it["partition"]: it["before"] for it in trace["search"]["unsearched"]}
    for record in world.logs[topic].by_key[key]:
        if not record.is_committed or not record.position or record.is_removed or record.may_have_moved:
            continue
        if traced := found.get(record.position):
            check_states(world, record, traced)
        else:
            is_beyond = record.position.offset < searched_from.get(record.position.partition, 0)
            require(record.removable or is_beyond, "a trace lacks a record of its key", record)


def check_states(world: World, record: Record, traced: Any) -> None:
    require(dict(traced["record"]["headers"])["id"] == str(record.id), "a trace has another record", record, traced)
    listed = {it["name"]: it for it in traced["consumers"]}
    for consumer in world.consumers():
        if consumer.name in world.queues:
            require((consumer.name in listed) == (record.topic in consumer.topics), "a trace has the wrong consumers", consumer.name, record, traced)
        if (entry := listed.get(consumer.name)) and record.topic in consumer.topics:
            require(allows(consumer, record, entry["state"]), "a trace has a wrong state", record, entry)
