"""Two consumer groups of the topic `orders`, each named after the protocol that it uses."""

import time
from contextlib import suppress

from confluent_kafka import OFFSET_STORED
from drivers.http import Refused, from_json
from drivers.waiting import eventually, expect
from model.consumer import Consumer
from model.records import Seen
from world import STARTS, Skip, World, start_text

from operations.members import GROUP, TOPIC
from operations.registry import operation

GROUPS = ["http", "kafka"]
# A Kafka poll with this limit commits in a group that has members of both protocols.
MIXED_LIMIT = 20


@operation(4, group=GROUPS, limit=[3, MIXED_LIMIT, 1000], commits=[True, True, False])
def poll(world: World, group: str, limit: int = 1000, commits: bool = True) -> object:
    world.log(TOPIC)
    asked_at = time.time()
    model = world.groups.setdefault(group, Consumer(group, world.logs))
    model.follow([TOPIC], "earliest", asked_at)
    found, is_committed = (poll_http if group == "http" else poll_kafka)(world, group, limit, commits)
    for seen in found:
        record = model.receive(seen, asked_at, time.time())
        if commits:
            model.finish(record, seen.position if is_committed else None, time.time())
    return len(found)


def poll_http(world: World, group: str, limit: int, commits: bool) -> tuple[list[Seen], bool]:
    path, is_committed = f"/v1/groups/{group}", False
    page = world.http.call("POST", f"{path}/poll", {"topics": [TOPIC], "limit": limit, "instance": "only"})
    # A member that has timed out is refused.
    with suppress(Refused):
        if commits:
            world.http.call("POST", f"{path}/commit", {"member": page["member"], "generation": page["generation"], "commit": page["next"]})
            is_committed = True
        world.http.call("POST", f"{path}/leave", {"member": page["member"]})
    return [from_json(it["topic"], it) for it in page["records"]], is_committed


def poll_kafka(world: World, group: str, limit: int, commits: bool) -> tuple[list[Seen], bool]:
    partitions = world.log(TOPIC).settings["partitions"]
    with world.kafka.consumer(group) as consumer:
        found, offsets = world.kafka.read(consumer, TOPIC, partitions, dict.fromkeys(range(partitions), OFFSET_STORED))
        offsets |= dict(it.position for it in reversed(found[limit:]))
        if commits and limit == MIXED_LIMIT:
            world.kafka.commit_while_changing_protocol(group, TOPIC, offsets)
            eventually(lambda: expect(not world.http.call("GET", f"/v1/groups/{group}")["members"], "a Kafka member has not left"))
        elif commits:
            world.kafka.commit(consumer, TOPIC, offsets)
    return found[:limit], commits


@operation(2, refusals=["group_not_found"], group=[*GROUPS, GROUP], to=STARTS)
def reset_group(world: World, group: str, to: str | int) -> None:
    if group not in world.groups:
        raise Skip
    start = world.start(TOPIC, to)
    world.http.call("PUT", f"/v1/groups/{group}/offsets", {"topic": TOPIC, "to": start_text(start)})
    world.groups[group].start_at(TOPIC, start, time.time())
