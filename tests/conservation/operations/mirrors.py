"""Filling `orders` while it is a mirror, as `pilgrimage mirror` does, and moving it."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

from drivers.http import Http, Refused
from drivers.waiting import eventually, expect
from model.records import Outcome, Record
from model.rules import require
from wire import batch
from world import Skip, World

from operations.registry import operation
from operations.writes import SHAPE, acknowledged, new_records, post

PARTITION = "/v1/topics/orders/partitions/0/mirror"
# One batch spans less than the longest.
GAPS = [0, 0, 1, 7, 5_000_000, 2**33]


def to_kafka(record: Record, timestamp: int) -> tuple[Any, ...]:
    key, value = (None if it is None else it.encode() for it in (record.key, record.value))
    return timestamp, key, value, [(name.encode(), text.encode()) for name, text in record.headers.items()]


def copied_end(world: World, http: Http) -> int:
    end = http.get(f"{PARTITION}?id={world.mirror_id}")["end"]
    require(world.mirror_end <= end, "a mirror lost acknowledged offsets", world.mirror_end, end)
    return end


@operation(0, before=GAPS, after=GAPS, stride=[1, 1, 3], gzip=[False, True], waits=[False, True], count=[2, 5, 12, 30], keys=SHAPE["keys"], size=SHAPE["size"])
def append_to_mirror(world: World, before: int, after: int, stride: int, gzip: bool, waits: bool, **shape: Any) -> object:
    """Appends one batch between two gaps. Unless it `waits`, it runs beside the next step."""
    if not world.mirror_id:
        raise Skip
    records, now = new_records(world, "orders", **shape), int(time.time() * 1000)
    first = copied_end(world, world.http) + before
    span = range(first, first + stride * len(records))
    offsets, to, http = span[::stride], span.stop + after, Http(world.cluster.urls)
    body = batch(*(to_kafka(it, now) for it in records), attributes=int(gzip), span=span, offsets=offsets)

    def attempt() -> None:
        if (end := copied_end(world, http)) < to:
            try:
                end = http.exchange("POST", f"{PARTITION}?id={world.mirror_id}&from={end}&to={to}", body, {"content-type": "application/vnd.kafka.batches"})["end"]
            except Refused as refusal:
                # An attempt with an unknown outcome has been stored after all.
                if refusal.code != "offset_mismatch" or not http.unknown_outcomes:
                    raise
        expect(end == to, "a mirror does not reach the end of an append", end, to)

    def join(counts: bool) -> None:
        sending.result()
        if counts:
            world.mirror_end = to
            acknowledged(records, [{"partition": 0, "offset": it, "timestamp": now} for it in offsets])

    sending, world.writer = ThreadPoolExecutor(1).submit(eventually, attempt), join
    if waits:
        world.join_writer()
    return records[0], span


@operation(0)
def move_mirror(world: World) -> None:
    """A stray write and a deletion are refused until then. Does nothing if `orders` is no mirror."""
    if not world.mirror_id:
        return
    [stray] = new_records(world, "orders")
    stray.outcome = Outcome.REFUSED
    with suppress(Refused):
        require(False, "a mirror accepted a stray write", post(world.http, [stray]))
    with suppress(Refused):
        require(False, "a mirror was deleted without force", world.http.call("DELETE", "/v1/topics/orders"))
    world.http.call("POST", "/v1/topics/orders/mirror/move", {"ends": [copied_end(world, world.http)]})
    world.mirror_id = None
