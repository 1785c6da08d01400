"""Reads without a group: a whole topic, or the latest record of a key."""

from collections.abc import Mapping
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


class Reader:
    """Reads page by page. Each page names the start of the next, so a retry neither skips nor repeats a record."""

    def __init__(
        self, transport: Transport, topic: str, start: ReadStart, follow: bool, decode: bool, partition: int | None, key: str | bytes | None, redriven: bool
    ) -> None:
        self._transport, self._topic, self._follow = transport, topic, follow
        self._query: dict[str, str | bytes | int | None] = {"limit": _PAGE_RECORDS, "decode": decode, "key": key, "redriven": redriven}
        self._route = path("topics", topic, "/records" if partition is None else f"/partitions/{partition:d}/records")
        if not isinstance(start, Mapping):
            self._position = start_text(start)
        elif partition is None:
            self._position = ",".join(f"{number}:{offset}" for number, offset in start.items()) or "earliest"
        else:
            self._position = str(start.get(partition, "earliest"))
        self._ends: dict[str, int] | None = None
        # The first request does not wait: a retry would resolve `latest` again, and skip the records in between.
        self._waits = False
        self.ended = False

    async def page(self) -> list[Record]:
        transport = self._transport
        if not self._follow and self._ends is None:
            # Fixed now, so that a fast producer cannot keep the read from ending.
            latest: _wire.RecordPage = await transport.json("GET", self._route, query={"from": "latest", "limit": 1})
            self._ends = _offsets(latest["next"])
        response = await transport.request(
            "GET",
            self._route,
            query={"from": self._position, **self._query, "wait": duration_text(_FOLLOW_WAIT) if self._waits else None},
            extra_headers=transport.page_headers,
            timeout=_FOLLOW_WAIT + transport.timeout if self._waits else None,
            until=(lambda: False) if self._waits else None,
        )
        page: _wire.RecordPage = parse(response)
        # The header has a short form for topics with many partitions.
        previous, self._position = self._position, response.headers.get("pilgrimage-next", page["next"])
        self._waits = self._follow
        if self._ends is not None:
            reached = _offsets(page["next"])
            self.ended = self._position == previous or all(reached.get(partition, 0) >= end for partition, end in self._ends.items())
        return [decode_record(self._topic, record) for record in page["records"]]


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
        (name.removeprefix("pilgrimage-header-"), _text_or_bytes(unquote_to_bytes(text.encode("latin-1")) if name.startswith("ce-") else text.encode("latin-1")))
        for name, text in response.header_pairs
        if name.startswith(("pilgrimage-header-", "ce-"))
    ]
    found, offset, timestamp = (int(response.headers[f"pilgrimage-{name}"]) for name in ("partition", "offset", "timestamp"))
    return Record(topic, found, offset, timestamp, key if isinstance(key, str) else _text_or_bytes(bytes(key)), value, headers)
