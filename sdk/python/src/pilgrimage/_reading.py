"""Reads without a group: a whole topic, or the latest record of a key."""

from collections.abc import AsyncGenerator, Mapping
from contextlib import suppress
from urllib.parse import unquote_to_bytes

from . import _wire
from ._errors import NotFoundError
from ._records import Record, decode_record, from_json
from ._time import Start, duration_text, start_text
from ._transport import Transport, parse, path

ReadStart = Start | int | Mapping[int, int]
"""Also an offset, or an offset for each partition."""

_PAGE_RECORDS = 1000
_FOLLOW_WAIT = 10


def _offsets(position: str) -> dict[str, int]:
    """Parses a position such as `0:17@2,1:4`."""
    entries = (entry.partition("@")[0].rpartition(":") for entry in position.split(","))
    return {partition or "0": int(offset) for partition, _, offset in entries if offset.isdecimal()}


async def pages(transport: Transport, topic: str, start: ReadStart, follow: bool, decode: bool) -> AsyncGenerator[list[Record], None]:
    route = path("topics", topic, "/records")
    if isinstance(start, Mapping):
        position = ",".join(f"{partition}:{offset}" for partition, offset in start.items()) or "earliest"
    else:
        position = start_text(start)
    ends = {}
    if not follow:
        # Fixed now, so that a fast producer cannot keep the read from ending.
        latest: _wire.RecordPage = await transport.json("GET", route, query={"from": "latest", "limit": 1})
        ends = _offsets(latest["next"])
    # The first request does not wait: a retry would resolve `latest` again, and skip the records in between.
    wait = 0
    while True:
        response = await transport.request(
            "GET",
            route,
            query={"from": position, "limit": _PAGE_RECORDS, "decode": decode, "wait": duration_text(wait) if wait else None},
            timeout=wait + transport.timeout,
            until=(lambda: False) if wait else None,
        )
        page: _wire.RecordPage = parse(response)
        yield [decode_record(topic, record) for record in page["records"]]
        # The header has a short form for topics with many partitions.
        previous, position = position, response.headers.get("pilgrimage-next", page["next"])
        if follow:
            wait = _FOLLOW_WAIT
            continue
        reached = _offsets(page["next"])
        if position == previous or all(reached.get(partition, 0) >= end for partition, end in ends.items()):
            return


def _text_or_bytes(data: bytes) -> str | bytes:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data


async def lookup(transport: Transport, topic: str, key: str | bytes, partition: int | None, decode: bool) -> Record | None:
    try:
        response = await transport.request("GET", path("topics", topic, "/keys"), query={"key": key, "partition": partition, "decode": decode})
    except NotFoundError as error:
        if error.code == "record_not_found":
            return None
        raise
    media_type = response.headers.get("content-type", "").partition(";")[0].strip().lower()
    value: object = response.content
    if media_type == "application/json" or media_type.endswith("+json"):
        with suppress(ValueError):
            value = from_json(response.content)
    elif media_type.startswith("text/"):
        value = _text_or_bytes(response.content)
    headers = [
        (name.decode().removeprefix("pilgrimage-header-"), _text_or_bytes(unquote_to_bytes(text) if name.startswith(b"ce-") else text))
        for name, text in response.headers.raw
        if name.startswith((b"pilgrimage-header-", b"ce-"))
    ]
    stored_key = _text_or_bytes(unquote_to_bytes(response.headers["pilgrimage-key"])) if "pilgrimage-key" in response.headers else key
    found, offset, timestamp = (int(response.headers[f"pilgrimage-{name}"]) for name in ("partition", "offset", "timestamp"))
    return Record(topic, found, offset, timestamp, stored_key, value, headers)
