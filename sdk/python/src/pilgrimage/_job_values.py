"""The JSON of a job's progress and result, which also takes the types that handlers commonly return."""

from collections.abc import Callable, Mapping
from dataclasses import fields, is_dataclass
from datetime import date, time
from decimal import Decimal
from enum import Enum
from pathlib import PurePath
from uuid import UUID

from ._records import to_json


def output_json(value: object, encode: Callable[[object], bytes] = to_json) -> bytes:
    try:
        return encode(value)
    except TypeError:
        # The encoder's own hook would not see the keys of a dict.
        return encode(_plain(value))


def _plain(value: object) -> object:
    if isinstance(value, Enum):
        return _plain(value.value)
    if isinstance(value, Decimal | UUID | PurePath):
        return str(value)
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, list | tuple | set | frozenset):
        return [_plain(item) for item in value]
    if isinstance(value, Mapping):
        plain = {_plain(key): _plain(item) for key, item in value.items()}
        if len(plain) < len(value):
            raise ValueError("two keys of a dict are the same in JSON")
        return plain
    if is_dataclass(value) and not isinstance(value, type):
        return {field.name: _plain(getattr(value, field.name)) for field in fields(value)}
    return value
