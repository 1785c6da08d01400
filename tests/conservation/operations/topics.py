"""Creating and changing topics, and everything that rewrites or moves their logs."""

import time
from typing import Any

from drivers.http import Refused
from drivers.waiting import NotYet, eventually, expect
from model.log import Log
from model.records import Record
from model.rules import Rule
from world import PERCENTS, TOPICS, Skip, World, pick

from operations.forcing import force_if_needed
from operations.registry import each, operation

SMALL_SEGMENTS = {"segment_bytes": 4096}
INVALID = ["invalid_settings", "conflict"]
REFUSED_TRIMS = ["conflict", "offset_out_of_range"]
CLEANUPS = each(cleanup=["delete", "delete", "compact", "compact", "compact,delete"], tombstone_retention_ms=[0, 0, 86_400_000], min_compaction_lag_ms=[0, 2000])
RETENTIONS = [*each(retention_ms=[1000], retention_bytes=[8192]), *[{"retention_ms": None, "retention_bytes": None}] * 2]
TIERS = each(tiered=[False, True, True], local_retention_bytes=[4096, 20000, None], local_retention_ms=[1000, None])
FORMATS = each(
    compression=["zstd", "zstd", "producer"],
    segment_bytes=[4096, 16384],
    segment_ms=[200, 86_400_000],
    timestamp_type=["append", "create"],
    durability=["replicated", "fsync"],
    max_record_bytes=[2048, 1 << 20],
)


def allow_removal(world: World, topic: str, records: list[Record]) -> None:
    for consumer in world.consumers():
        # The positions of redriven copies are unknown.
        consumer.excuse(records + [it for it in world.log(topic) if consumer.name in it.redriven], Rule.TRIM)


def topic_created(world: World, topic: str, partitions: int) -> None:
    world.cluster.await_metadata()
    world.update_model()
    log = world.logs.setdefault(topic, Log())
    log.recreate(partitions)
    if log.records:
        allow_removal(world, topic, list(log))
    for consumer in world.consumers():
        consumer.forget_positions(topic)
    world.retries = [(records, send) for records, send in world.retries if records[0].topic != topic]


@operation(1, partitions=[1, 1, 2], replicas=[2, 3], cleanup=["delete", "delete", "compact"], compression=["producer", "zstd"])
def create_topic(world: World, partitions: int = 1, replicas: int = 3, is_mirror: bool = False, **settings: Any) -> None:
    """Creates `orders`, after deleting it if it exists."""
    world.join_writer()
    world.cluster.heal()
    world.http.find("DELETE", "/v1/topics/orders" + "?force=true" * bool(world.mirror_id))
    world.cluster.await_metadata()
    settings |= SMALL_SEGMENTS | {"partitions": partitions, "replication_factor": min(replicas, len(world.cluster.nodes))}
    world.mirror_id, world.mirror_end = None, 0
    if is_mirror:
        world.mirror_id = world.http.call("PUT", "/v1/topics/orders/mirror", {"origin": {"cluster_id": "kafka"}, "settings": settings})["id"]
    else:
        world.http.call("PUT", "/v1/topics/orders", settings)
    topic_created(world, "orders", partitions)
    world.log("orders").configure(settings)


@operation(3, topic=TOPICS, changes=FORMATS)
def alter_topic(world: World, topic: str, changes: dict[str, Any]) -> None:
    log = world.log(topic)
    is_ordered = any(it.settings.get("key_ordered") and topic in it.topics for it in world.queues.values())
    force_if_needed(world, "PATCH", f"/v1/topics/{topic}", changes, may_need_it=is_ordered and "partitions" in changes)
    world.cluster.await_metadata()
    log.configure(changes)


# These are operations of their own, so that a seed can leave out each kind of setting.
@operation(3, refusals=INVALID, topic=TOPICS, changes=CLEANUPS)
def alter_cleanup(world: World, topic: str, changes: dict[str, Any]) -> None:
    alter_topic(world, topic, changes)


@operation(2, refusals=INVALID, topic=TOPICS, changes=RETENTIONS)
def alter_retention(world: World, topic: str, changes: dict[str, Any]) -> None:
    alter_topic(world, topic, changes)


@operation(3, refusals=INVALID, needs={"store": True}, topic=TOPICS, changes=TIERS)
def alter_tiering(world: World, topic: str, changes: dict[str, Any]) -> None:
    alter_topic(world, topic, changes)


@operation(1, refusals=INVALID, needs={"nodes": 3}, topic=TOPICS, factor=[2, 3])
def alter_replication(world: World, topic: str, factor: int) -> None:
    world.cluster.heal()
    alter_topic(world, topic, {"replication_factor": factor, "min_insync_replicas": factor - 1})


@operation(2, topic=[*TOPICS, "jobs.fifo", "jobs.fifo"])
def grow(world: World, topic: str) -> object:
    """A refusal must name a cause that applies."""
    log = world.log(topic)
    has_reminders = any(it.settings.get("latest_per_key") for it in world.queues.values())
    causes = {"compact": log.compacts, "latest_per_key": has_reminders, "FIFO": topic.endswith(".fifo"), "until it is known": len(world.cluster.nodes) > 1}
    world.cluster.heal()
    try:
        alter_topic(world, topic, {"partitions": min(log.settings["partitions"] + 1, 4)})
    except Refused as error:
        if not (error.code in INVALID and any(applies and words in str(error) for words, applies in causes.items())):
            raise
        return error
    log.grew_during_write |= world.writer is not None
    return None


@operation(2, refusals=REFUSED_TRIMS, topic=TOPICS, through=PERCENTS)
def trim(world: World, topic: str, through: int, force: bool = False) -> object:
    """One that is refused removes nothing."""
    log = world.log(topic)
    last = pick([it for it in log if it.position and not it.is_removed], through)
    (partition, offset), unknown = last.position, world.http.unknown_outcomes
    try:
        response = world.http.once("DELETE", f"/v1/topics/{topic}/partitions/{partition}/records?before={offset + 1}{'&force=true' * force}")
    except NotYet as error:
        if world.http.unknown_outcomes > unknown:
            allow_removal(world, topic, log.allow_trim(last))
        return error
    allow_removal(world, topic, log.allow_trim(last))
    log.trimmed(partition, response["log_start"])
    return last


@operation(1, refusals=REFUSED_TRIMS, topic=TOPICS, through=PERCENTS)
def force_trim(world: World, topic: str, through: int) -> object:
    """Does not wait for dead letters, which then lack their contents."""
    return trim(world, topic, through, force=True)


@operation(3, topic=TOPICS)
def compact(world: World, topic: str, force: bool = False) -> None:
    """Without `force`, it must leave what queues have not finished."""
    log = world.log(topic)
    if not log.compacts:
        raise Skip
    world.cluster.heal()
    may_wait = not force and any(topic in it.topics and it.keeps_unfinished for it in world.queues.values())

    def attempt() -> None:
        world.http.call("POST", f"/v1/topics/{topic}/compact{'?force=true' * force}")
        if force:
            world.update_model()
            for queue in world.queues.values():
                queue.allow_compaction(topic)
        # Compaction stops at an open transaction, and waits for dead messages that are being copied.
        if not (may_wait or world.transactions or world.writer or log.settings.get("min_compaction_lag_ms")):
            left = [it for partition in range(log.settings["partitions"]) for it in log.uncompacted(world.http.read(topic, partition))]
            expect(not left, "compaction keeps replaced records", left)

    eventually(attempt)


@operation(3, needs={"store": True}, topic=TOPICS)
def offload(world: World, topic: str) -> None:
    if not world.log(topic).settings.get("tiered", True):
        raise Skip
    world.http.call("POST", f"/v1/topics/{topic}/offload")


@operation(1, seconds=[0.3, 1.2])
def idle(world: World, seconds: float) -> None:
    """Gives retention, compaction and recompression a turn. No check relies on that."""
    time.sleep(seconds)
