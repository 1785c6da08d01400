"""Records, and their JSON form."""

import enum
import json
import re
from base64 import b64decode, b64encode
from binascii import b2a_base64
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from typing import Any, Final, NamedTuple, TypedDict

import msgspec

from . import _wire
from ._raw_values import RAW_BYTES_MIN, BinaryRecord, Serialised, json_size, split
from ._time import Duration, duration_text, epoch_ms, time_text
from ._trace import TRACE_HEADERS, current_trace


class _Tombstone(enum.Enum):
    TOMBSTONE = enum.auto()

    def __repr__(self) -> str:
        return "TOMBSTONE"

    __str__ = __repr__


TOMBSTONE: Final = _Tombstone.TOMBSTONE
"""The value of a record that deletes its key. `None` is the JSON value `null`."""


Headers = Mapping[str, str | bytes] | Iterable[tuple[str, str | bytes]]


class RecordOptions(TypedDict, total=False):
    """What a new record can have besides its value."""

    key: str | bytes | None
    headers: Headers | None
    delay: Duration | datetime | None
    """How long queues and push subscriptions wait before they deliver the record, or until when."""
    partition: int | None
    timestamp: datetime | int | None
    """A time, or milliseconds since the epoch."""


class Position(NamedTuple):
    """Where a record is stored. `timestamp` is in milliseconds since the epoch."""

    partition: int
    offset: int
    timestamp: int


@dataclass(frozen=True, slots=True)
class Record:
    """A stored record. Its key and header values are `str` if they are UTF-8, and otherwise `bytes`."""

    topic: str
    partition: int
    offset: int
    timestamp: int
    """Milliseconds since the epoch."""
    key: str | bytes | None
    value: Any
    header_pairs: list[tuple[str, str | bytes]]

    @property
    def headers(self) -> dict[str, str | bytes]:
        """The last value of each header. `header_pairs` has all of them, in order."""
        return dict(self.header_pairs)


@dataclass(frozen=True, slots=True)
class Message(Record):
    """One delivery of a record by a queue. `attempt` counts from 1, and `token` can serve as a fencing token."""

    attempt: int
    token: str


@dataclass(frozen=True, slots=True)
class Delayed(Record):
    """A message that is due later. `due` is in milliseconds since the epoch, and `attempts` counts its deliveries so far."""

    due: int
    attempts: int


_BINARY = (bytes, bytearray, memoryview)
_MAX_HEADERS = 64
_encode = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode
# Python gives a file name or an argument that is not UTF-8 such a character for each bad byte.
_ESCAPED_BYTE = re.compile("(?<![\ud800-\udbff])[\udc80-\udcff]")


def to_json(value: object) -> bytes:
    text = _encode(value)
    try:
        return text.encode()
    except UnicodeEncodeError:
        if found := _ESCAPED_BYTE.search(text):
            raise ValueError(f"the text has the escaped byte {found[0]!a}, which JSON cannot hold; replace it, or pass bytes, as from os.fsencode") from None
        # What remains is half of an emoji that was cut.
        return to_lossy_json(value)


def to_lossy_json(value: object) -> bytes:
    """A lone surrogate becomes an escape, which the node replaces."""
    return _encode(value).encode(errors="backslashreplace")


def _exact(what: str, text: str) -> bytes:
    """The JSON of a name. If the node replaced a character, two names could become one."""
    try:
        return _encode(text).encode()
    except UnicodeEncodeError:
        raise ValueError(f"{what} {text[:100]!a} has a lone surrogate, which UTF-8 cannot hold; remove it, or pass a key as bytes") from None


def from_json(text: bytes) -> Any:
    try:
        return msgspec.json.decode(text)
    except (msgspec.DecodeError, ValueError):
        # A number beyond a float's range or int()'s 4,300 digits, or half of an emoji, must not make its whole page unreadable.
        return json.loads(text, parse_int=lambda digits: int(Decimal(digits)))


def from_response(body: bytes) -> Any:
    """As `from_json`, but the `value_base64` of a page's record is the value itself if that came as raw bytes."""
    if 0 not in body:
        return from_json(body)
    text, values = split(body)
    page = from_json(text)
    for record in page.get("records") or page["messages"]:
        if isinstance(index := record.get("value_base64"), int):
            record["value_base64"] = values[index]
    return page


def encode_record(value: object, options: RecordOptions, encode: bool) -> Serialised:
    """Serialises a record once, so that every retry sends the same bytes. It gets the current trace context."""
    return _joined(*_parts(value, options, encode), current_trace())


class Draft:
    """A serialised record that can still get a trace context. One that `is_bound` has a key, or names its partition."""

    __slots__ = ("_fields", "_plain", "_raw", "is_bound", "rest", "size")

    def __init__(self, value: object, options: RecordOptions, encode: bool) -> None:
        self._raw, self._fields, self.rest = _parts(value, options, encode)
        self._plain = _joined(self._raw, self._fields, self.rest, None)
        self.size, self.is_bound = json_size(self._plain), options.get("key") is not None or "partition" in self.rest

    def encoded(self, trace: dict[str, str] | None) -> Serialised:
        return _joined(self._raw, self._fields, self.rest, trace) if trace else self._plain


def _parts(value: object, options: RecordOptions, encode: bool) -> tuple[bytes | None, bytes, _wire.NewRecord]:
    """A value that travels as raw bytes, the fields that are serialised already, and the others."""
    # Joined from pieces, because each use of the JSON encoder on a dict costs as much as the rest of a `send`.
    raw = None
    if isinstance(value, _BINARY):
        if (view := memoryview(value)).nbytes < RAW_BYTES_MIN:
            fields = b'"value_base64":%b' % msgspec.json.encode(view)
        else:
            raw, fields = value if type(value) is bytes else bytes(view), b""
    elif value is None or (encode and isinstance(value, str)):
        # Alone, null would be a tombstone, and a string would be text, which a schema parses if it looks like JSON.
        fields = b'"value":%b,"value_base64":"%b"' % (text := to_json(value), b64encode(text))
    else:
        fields = b'"value":%b' % to_json(None if value is TOMBSTONE else value)
    if (key := options.get("key")) is not None:
        if isinstance(key, str):
            fields += b',"key":%b' % _exact("the key", key)
        elif isinstance(key, _BINARY):
            fields += b',"key_base64":"%b"' % b2a_base64(key, newline=False)
        else:
            raise TypeError(f"a key must be str or bytes, not {type(key).__name__}")
    rest: _wire.NewRecord = {}
    if len(options) > ("key" in options):
        _add_options(rest, options)
    return raw, fields, rest


def _joined(raw: bytes | None, fields: bytes, rest: _wire.NewRecord, trace: dict[str, str] | None) -> Serialised:
    if trace and len(own := rest.get("headers", ())) + len(trace) <= _MAX_HEADERS and all(str(name).lower() not in TRACE_HEADERS for name, _ in own):
        rest = {**rest, "headers": [*own, *map(list, trace.items())]}
    text = b"{%b,%b" % (fields, to_json(rest)[1:]) if rest else b"{%b}" % fields
    return text if raw is None else BinaryRecord(raw, text[1:])


def header_pairs(headers: Headers | None) -> list[tuple[str, str | bytes]]:
    """A list, because an iterator would serve only one record."""
    return list(headers.items() if isinstance(headers, Mapping) else headers or ())


def due_header(delay: Duration | datetime) -> tuple[str, str]:
    return ("deliver-at", time_text(delay)) if isinstance(delay, datetime) else ("deliver-after", duration_text(delay))


def _add_options(record: _wire.NewRecord, options: RecordOptions) -> None:
    if unknown := options.keys() - RecordOptions.__optional_keys__:
        raise TypeError(f"unexpected keyword argument {min(unknown)!r}")
    if headers := options.get("headers"):
        record["headers"] = [_encode_header(*pair) for pair in header_pairs(headers)]
    if (delay := options.get("delay")) is not None:
        record.setdefault("headers", []).append(list(due_header(delay)))
    if (partition := options.get("partition")) is not None:
        record["partition"] = partition
    if (timestamp := options.get("timestamp")) is not None:
        record["timestamp"] = epoch_ms(timestamp)


def _encode_header(name: str, value: str | bytes) -> list[str]:
    _exact("the header name", str(name))
    if isinstance(value, str):
        return [name, value]
    if isinstance(value, _BINARY):
        return [f"{name};base64", f"base64:{b64encode(value).decode()}"]
    raise TypeError(f"the header {name!r} must be str or bytes, not {type(value).__name__}")


def _decode_header(name: str, value: str) -> tuple[str, str | bytes]:
    if name.endswith(";base64") and value.startswith("base64:"):
        # A node stores it as text if it is not Base64.
        with suppress(ValueError):
            return name.removesuffix(";base64"), b64decode(value.removeprefix("base64:"), validate=True)
    return name, value


def json_list(records: Sequence[Serialised], before: bytes = b"", after: bytes = b"") -> bytes:
    """One join makes it with the text around it, because each copy of a large body costs about as much as encoding it."""
    parts: list[Any] = [b","] * (2 * len(records) - 1)
    parts[::2] = records
    if BinaryRecord in map(type, records):
        parts = [piece for part in parts for piece in (part.parts() if isinstance(part, BinaryRecord) else [part])]
    return b"".join([before, b"[", *parts, b"]", after])


def _fields(topic: str, record: _wire.Record) -> tuple[str, int, int, int, str | bytes | None, Any, list[tuple[str, str | bytes]]]:
    binary_key, binary_value = record.get("key_base64"), record.get("value_base64")
    key = record.get("key") if binary_key is None else b64decode(binary_key)
    if "value" not in record:
        value: Any = msgspec.convert(binary_value or "", bytes)
    elif record["value"] is None and binary_value is None:
        value = TOMBSTONE
    else:
        value = record["value"]
    headers = [_decode_header(*pair) for pair in record.get("headers", ())]
    return topic, record["partition"], record["offset"], record["timestamp"], key, value, headers


def decode_record(topic: str, record: _wire.Record) -> Record:
    return Record(*_fields(topic, record))


def decode_message(message: _wire.Message) -> Message:
    return Message(*_fields(message["topic"], message), message["attempt"], message["token"])


def decode_delayed(message: _wire.DelayedMessage) -> Delayed:
    return Delayed(*_fields(message["topic"], message["record"]), message["due"], message["attempts"])


def decode_position(position: _wire.Position) -> Position:
    return Position(position["partition"], position["offset"], position["timestamp"])
