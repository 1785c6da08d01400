"""Reads that change nothing on the nodes."""

import time

from drivers.waiting import eventually, expect
from model.rules import require
from world import PERCENTS, TOPICS, Skip, World, pick

from operations.registry import operation

# Kafka's protocol goes by its isolation level.
SEEKERS = ["http", "read_committed", "read_uncommitted"]
READERS = [*SEEKERS, "binary"]


@operation(5, topic=TOPICS, reader=["http", *READERS], page=[17, 1000])
def read(world: World, topic: str, reader: str = "http", page: int = 1000) -> object:
    log = world.log(topic)
    partitions = range(log.settings["partitions"])
    world.await_markers()
    if reader == "read_uncommitted" and log.open:
        # Such a consumer waits for the end of the log, which the transaction hides.
        raise Skip

    def attempt() -> int:
        if reader == "http":
            found = [seen for it in partitions for seen in world.http.read(topic, it, page, redriven=False)]
            copies = [it for it in found if "redriven-for" in it.headers and "redriven-replaces" not in it.headers]
            require(not copies, "a plain read shows a redriven copy", copies)
        elif reader == "binary":
            found = [seen for it in partitions for seen in world.http.read_batches(topic, it)]
        else:
            found = world.kafka.read_all(topic, len(partitions), reader, next(world.racks))
        for partition, described in zip(partitions, world.http.partitions(topic), strict=True):
            part = [it for it in found if it.position.partition == partition]
            log.check_read(partition, part, described["log_start"], time.time())
            # Compaction can overtake one read, but not all of them.
            expect(not (revived := log.revived_keys(part)), "a key lost its latest record but kept an older one", revived)
        return len(found)

    return eventually(attempt)


@operation(3, topic=TOPICS, which=PERCENTS)
def look_up(world: World, topic: str, which: int) -> None:
    log = world.log(topic)
    record = pick([it for it in log if it.key and it.position and log.compacts], which)
    partition = record.position.partition if log.has_grown else None
    world.await_markers()
    query = "" if partition is None else f"?partition={partition}"
    log.check_lookup(record.key, partition, world.http.find("GET", f"/v1/topics/{topic}/keys/{record.key}{query}"))


@operation(3, topic=TOPICS, reader=SEEKERS, which=PERCENTS)
def seek_by_time(world: World, topic: str, reader: str, which: int) -> object:
    log = world.log(topic)
    record = pick([it for it in log if it.position], which)
    partition, timestamp = record.position.partition, record.timestamp
    # Kafka's fallback takes two requests, between which no record may appear.
    world.await_markers()
    if reader == "http":
        page = world.http.get(f"/v1/topics/{topic}/partitions/{partition}/records?from=timestamp:{timestamp}&limit=1")
        offset = page["records"][0]["offset"] if page["records"] else int(str(page["next"]).split("@")[0].split(":")[-1])
    else:
        offset = world.kafka.seek(topic, partition, timestamp, reader)
    log.check_seek(partition, timestamp, offset)
    return offset
