"""What has happened to records in the consumers of their topic."""

from dataclasses import dataclass

from . import _wire
from ._records import Record, decode_record
from ._transport import Transport, path


@dataclass(frozen=True, slots=True)
class TracedRecord:
    """A record, and its state in each group, queue and subscription that the caller may describe."""

    record: Record
    consumers: list[_wire.ConsumerTrace]
    excluded: int = 0
    """How many subscriptions `fold` has left out of `consumers`."""


@dataclass(frozen=True, slots=True)
class Trace:
    """The records that were found, oldest first. `search` and `warnings` say what may be missing."""

    records: list[TracedRecord]
    search: _wire.TraceSearch
    warnings: list[str]


async def trace(transport: Transport, topic: str, **query: str | bytes | int | None) -> Trace:
    found: _wire.Trace = await transport.json("GET", path("topics", topic, "/trace"), query=query)
    records = [TracedRecord(decode_record(topic, it["record"]), it["consumers"], it.get("excluded") or 0) for it in found["records"]]
    return Trace(records, found["search"], found["warnings"])
