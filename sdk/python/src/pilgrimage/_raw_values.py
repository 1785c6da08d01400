"""JSON in which a large binary value is a zero byte, its length and the value itself, instead of a string of Base64. No I/O."""

from collections.abc import Callable
from typing import NamedTuple

import msgspec

from ._errors import PilgrimageError

MEDIA_TYPE = "application/vnd.pilgrimage.raw-values"
RAW_BYTES_MIN = 2**15
_LENGTH_BYTES = 4


class BinaryRecord(NamedTuple):
    """A serialised record with a large binary value, which is copied only into its request. `rest` is the JSON after that."""

    value: bytes
    rest: bytes

    def parts(self) -> tuple[bytes, ...]:
        return b'{"value_base64":\0', len(self.value).to_bytes(_LENGTH_BYTES, "little"), *self


Serialised = bytes | BinaryRecord


def json_size(record: Serialised) -> int:
    """About its size as plain JSON. Requests are filled by that, because they may have to be sent so."""
    return len(record) if isinstance(record, bytes) else len(record.value) * 4 // 3 + len(record.rest)


def plain_json(record: Serialised) -> bytes:
    return record if isinstance(record, bytes) else with_base64(b"".join(record.parts()))


def _replaced(body: bytes, json_of: Callable[[memoryview], bytes]) -> bytes:
    view, parts, at = memoryview(body), list[bytes | memoryview](), 0
    # JSON has no zero byte of its own.
    while (mark := body.find(0, at)) >= 0:
        start = mark + 1 + _LENGTH_BYTES
        end = start + int.from_bytes(view[mark + 1 : start], "little")
        if body[end : end + 1] not in (b",", b"}"):
            raise ValueError("a raw value does not have its length")
        parts += view[at:mark], json_of(view[start:end])
        at = end
    return b"".join([*parts, view[at:]]) if parts else body


def with_base64(body: bytes) -> bytes:
    """The same as plain JSON."""
    return _replaced(body, msgspec.json.encode)


def split(body: bytes) -> tuple[bytes, list[bytes]]:
    """The JSON, with the index of each raw value in its place, and those values."""
    values: list[bytes] = []

    def take(value: memoryview) -> bytes:
        values.append(bytes(value))
        return b"%d" % (len(values) - 1)

    return _replaced(body, take), values


def is_spoilt(body: bytes) -> bool:
    """Whether a successful response is a firewall's page, or has passed a gateway that takes bodies for text."""
    try:
        _replaced(body, lambda _: b"")
    except ValueError:
        return True
    return body[:64].lstrip().startswith(b"<")


def refuses_raw_values(error: PilgrimageError, *, in_body: bool) -> bool:
    """Whether it may come from a node of an earlier release, from a firewall, or from a node behind such a gateway."""
    return (in_body and (error.status == 415 or error.code == "invalid_body")) or (error.problem is None and error.status in (400, 403, 406, 422))
