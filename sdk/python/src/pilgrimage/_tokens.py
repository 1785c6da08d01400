"""Browser tokens."""

from base64 import b64encode
from types import EllipsisType

from . import _wire
from ._time import Duration, duration_text
from ._transport import Transport

Key = str | bytes | EllipsisType
"""The only key that a token or a list reads. `None` is refused, so that an unset variable does not hand out every key."""


async def create_token(transport: Transport, topic: str, key: Key, expires_in: Duration) -> _wire.IssuedToken:
    body = {"topic": topic, "expires_in": duration_text(expires_in)}
    if isinstance(key, str | bytes):
        body["key_base64"] = b64encode(key.encode() if isinstance(key, str) else key).decode()
    elif key is not ...:
        raise TypeError("key must be str or bytes; leave it out for a token that reads the whole topic")
    issued: _wire.IssuedToken = await transport.json("POST", "/v1/tokens", body)
    return issued
