"""Verification of push deliveries, which are signed as Standard Webhooks specifies."""

import hmac
import time
from base64 import b64decode, b64encode
from collections.abc import Iterable
from typing import Protocol

from ._errors import SignatureError
from ._time import Duration, seconds


class Headers(Protocol):
    """A dict, or the request headers of a web framework."""

    def items(self) -> Iterable[tuple[str, str]]: ...


def verify_push(secret: str, headers: Headers, body: bytes, *, tolerance: Duration = 300) -> str:
    """Returns the id of a delivery, which is the same for all its attempts.

    Raises `SignatureError` unless it is signed with `secret` and its timestamp is within `tolerance` of now.
    The signature covers the id, the timestamp and the body, and no other header.
    """
    try:
        key = b64decode(secret.strip().removeprefix("whsec_"), validate=True)
    except ValueError:
        key = b""
    if not key:
        raise ValueError("the secret must be 'whsec_' followed by base64")
    found = {name.lower(): value for name, value in headers.items()}
    try:
        delivery, timestamp, signatures = (found[f"webhook-{name}"] for name in ("id", "timestamp", "signature"))
    except KeyError as missing:
        raise SignatureError(f"the header {missing} is missing") from None
    if not (timestamp.isdecimal() and len(timestamp) < 20 and abs(time.time() - int(timestamp)) <= seconds(tolerance)):
        raise SignatureError("the timestamp is invalid, or too far from now")
    expected = b"v1," + b64encode(hmac.digest(key, f"{delivery}.{timestamp}.".encode(errors="replace") + body, "sha256"))
    if not any(hmac.compare_digest(expected, signature) for signature in signatures.encode(errors="replace").split()):
        raise SignatureError("no signature matches")
    return delivery
