"""API keys."""

import builtins

from . import _wire
from ._time import Duration, duration_fields
from ._transport import Transport, path


class AsyncApiKeys:
    """API key administration, which is for admins."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport

    async def create(self, name: str, *, user: str, expires_in: Duration | None = None) -> _wire.ApiKey:
        """Creates a key with the rights of `user`. Store the result's `key`, which cannot be read again."""
        body = {"name": name, "user": user, **duration_fields(expires_in=expires_in)}
        key: _wire.ApiKey = await self._transport.json("POST", "/v1/api-keys", body, idempotent=False)
        return key

    async def rotate(self, id: str, *, overlap: Duration | None = None, expires_in: Duration | None = None) -> _wire.ApiKey:
        """Returns a new `key` for the same id, and stops nothing that it owns. The old one works for `overlap`, by default 24 hours."""
        body = duration_fields(overlap=overlap, expires_in=expires_in)
        key: _wire.ApiKey = await self._transport.json("POST", path("api-keys", id, "/rotate"), body, idempotent=False)
        return key

    async def delete(self, id: str) -> None:
        """Revokes a key, which stops its subscriptions, schedules and sources."""
        await self._transport.delete(path("api-keys", id))

    async def list(self) -> builtins.list[_wire.ApiKey]:
        """All keys, with what they own and without their secrets."""
        found: _wire.ApiKeyList = await self._transport.json("GET", "/v1/api-keys")
        return found["api_keys"]
