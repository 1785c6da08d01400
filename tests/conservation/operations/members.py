"""A consumer group of several members, which keep their partitions and pages across other steps."""

import time
from contextlib import suppress

from drivers.http import Refused, from_json
from model.consumer import Consumer
from world import Skip, World

from operations.registry import operation

GROUP, TOPIC = "team", "orders"
PATH = f"/v1/groups/{GROUP}"
MEMBERS = ["ada", "bob", "eve"]
# A member has timed out or lost its partitions, the group was reset, or the topic was recreated.
OUTDATED = ["unknown_member", "member_fenced", "stale_member", "not_owner", "group_not_found", "offset_out_of_range", "partition_not_found"]


@operation(5, member=MEMBERS, limit=[3, 20, 1000], commits=[True, True, False], rejoins=[False, False, False, True])
def poll_as_member(world: World, member: str, limit: int = 1000, commits: bool = True, rejoins: bool = False) -> object:
    """First commits its previous page, however old that is. One that rejoins is a new process under the same instance name."""
    world.log(TOPIC)
    model = world.groups.setdefault(GROUP, Consumer(GROUP, world.logs))
    model.follow([TOPIC], "earliest", time.time())
    if commits:
        commit_page(world, member)
    asked_at, page, (last, _) = time.time(), None, world.pages.get(member, (None, []))
    if last and not rejoins:
        with suppress(Refused):
            page = world.http.call("POST", f"{PATH}/poll", {"member": last["member"], "generation": last["generation"], "limit": limit})
    page = page or world.http.call("POST", f"{PATH}/poll", {"topics": [TOPIC], "instance": member, "limit": limit})
    found = [from_json(it["topic"], it) for it in page["records"]]
    world.pages[member] = page, [(model.receive(seen, asked_at, time.time()), seen.position) for seen in found]
    return page["assignment"], len(found)


def commit_page(world: World, member: str) -> None:
    page, received = world.pages.get(member, (None, []))
    if not page:
        return
    unknown, is_certain = world.http.unknown_outcomes, True
    try:
        world.http.call("POST", f"{PATH}/commit", {"member": page["member"], "generation": page["generation"], "commit": page["next"]})
    except Refused as error:
        if error.code not in OUTDATED:
            raise
        if world.http.unknown_outcomes == unknown:
            return
        is_certain = False
    for record, position in received:
        world.groups[GROUP].finish(record, position if is_certain else None, time.time())


@operation(1, member=MEMBERS, commits=[True, False])
def leave_group(world: World, member: str, commits: bool = True) -> None:
    if member not in world.pages:
        raise Skip
    if commits:
        commit_page(world, member)
    with suppress(Refused):
        world.http.call("POST", f"{PATH}/leave", {"member": world.pages.pop(member)[0]["member"]})
