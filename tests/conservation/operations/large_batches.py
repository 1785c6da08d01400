"""Thousands of records in one batch, which are read in small parts."""

import time
from random import Random

from drivers.http import from_json
from drivers.kafka import CODECS
from model.records import Record, Seen
from model.rules import require
from world import BULK, Skip, World

from operations.jobs import check_job, has_job
from operations.queues import create_with_topic
from operations.registry import operation
from operations.topics import alter_topic, compact
from operations.writes import write_http, write_kafka

RECORDS = 2000
# Compaction leaves this many records.
KEYS = 150
# The places at which each kind of reader starts.
PLACES = 2
LIMITS = [1, 7, 40]
GROUP = "/v1/groups/bulk-readers"


@operation(0, compression=["producer", "zstd"])
def create_bulk(world: World, compression: str) -> None:
    """A second topic of this name has other records at the same offsets."""
    create_with_topic(world, BULK, {"compression": compression})


@operation(0, codec=[None, *CODECS])
def write_large_batch(world: World, codec: str | None) -> object:
    """Without a codec, it uses HTTP."""
    shape = {"topic": BULK, "count": RECORDS, "keys": KEYS}
    return write_kafka(world, codec, **shape) if codec else write_http(world, **shape)


def read_pages(world: World, start: int, limit: int) -> list[list[Seen]]:
    pages, position = [], start
    for _ in range(2):
        page = world.http.get(f"/v1/topics/{BULK}/partitions/0/records?from={position}&limit={limit}")
        pages.append([from_json(BULK, it) for it in page["records"]])
        position = page["next"]
    return pages


def poll_pages(world: World, start: int, limit: int) -> list[list[Seen]]:
    """The group is deleted, so that health does not report its lag."""
    pages = []
    world.http.call("POST", f"{GROUP}/commit", {"commit": [{"topic": BULK, "partition": 0, "offset": start}]})
    for _ in range(2):
        page = world.http.call("POST", f"{GROUP}/poll", {"topics": [BULK], "limit": limit, "instance": "only"})
        pages.append([from_json(BULK, it) for it in page["records"]])
        world.http.call("POST", f"{GROUP}/commit", {"member": page["member"], "generation": page["generation"], "commit": page["next"]})
        world.http.call("POST", f"{GROUP}/leave", {"member": page["member"]})
    world.http.find("DELETE", GROUP)
    return pages


def read_parts(world: World, limit: int, places: int) -> list[Record]:
    """Returns the records that were found at their original positions. `places` is a seed."""
    log, queue, found = world.log(BULK), world.queue(BULK), []
    if not (kept := [it for it in log if it.position and not it.is_removed]):
        raise Skip
    for record in [kept[0], *Random(places).choices(kept, k=PLACES)]:
        for reader in (read_pages, poll_pages):
            first, second = reader(world, record.position.offset, limit)
            require(max(len(first), len(second)) <= limit, "a page exceeds its limit", limit, first, second)
            log.check_part(record.position.offset, first + second, time.time())
            found += [log.identify(it) for it in first + second if "redriven-for" not in it.headers]
        if has_job(world, record):
            check_job(world, queue, record)
    return found


@operation(0, limit=LIMITS, places=range(100))
def read_in_parts(world: World, limit: int, places: int) -> object:
    """Pages, a group and lookups of jobs start inside batches, also at the log's start and at removed records."""
    return len(read_parts(world, limit, places))


@operation(0, limit=LIMITS, places=range(100))
def compact_large_batches(world: World, limit: int, places: int) -> None:
    """What the reads before it have cached must not come back. Only a single node has certainly compacted the replica that is read."""
    log = world.log(BULK)
    alter_topic(world, BULK, {"cleanup": "compact"})
    world.update_model()
    read_parts(world, limit, places)
    compact(world, BULK, force=True)
    replaced = [it for it in read_parts(world, limit, places) if any(newer.is_committed for newer in log.newer(it))]
    require(not replaced or len(world.cluster.nodes) > 1, "a part has records that compaction has removed", replaced)
