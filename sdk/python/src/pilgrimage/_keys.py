"""The keys that wait in a fair queue or subscription."""

from base64 import b64decode
from dataclasses import dataclass

from . import _wire


@dataclass(frozen=True, slots=True)
class WaitingKey:
    """The unfinished messages of one key, without the delayed ones."""

    key: str | bytes | None
    """`bytes` if it is not UTF-8, and `None` for the messages without a known key."""
    waiting: int
    in_flight: int
    limit: str | None
    """`key_concurrency` or `key_rate`, if that setting holds the waiting messages back."""


@dataclass(frozen=True, slots=True)
class WaitingKeys:
    """The keys with the most waiting messages, longest first. `warnings` say what may be missing."""

    keys: list[WaitingKey]
    warnings: list[str]


def _decode_key(found: _wire.KeyBacklog) -> WaitingKey:
    binary = found.get("key_base64")
    return WaitingKey(found.get("key") if binary is None else b64decode(binary), found["waiting"], found["in_flight"], found.get("limit"))


def decode_keys(found: _wire.KeyBacklogs) -> WaitingKeys:
    return WaitingKeys([_decode_key(it) for it in found["keys"]], found.get("warnings", []))
