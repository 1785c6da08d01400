"""Sources: URLs that verify a provider's webhooks and store them in a topic."""

import builtins
from typing import Unpack

from . import _wire
from ._transport import Transport, path


class AsyncSources:
    """Source administration."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport

    async def set(self, name: str, **settings: Unpack[_wire.SourceSettings]) -> _wire.Source:
        """Creates a source, or changes the given settings. The provider sends its webhooks to the result's `path`."""
        source: _wire.Source = await self._transport.json("PUT", path("sources", name), settings)
        return source

    async def describe(self, name: str) -> _wire.Source:
        """The source's settings, its request counts, and the reasons for its recent refusals."""
        source: _wire.Source = await self._transport.json("GET", path("sources", name))
        return source

    async def delete(self, name: str) -> None:
        """Deletes a source. Its records are kept."""
        await self._transport.delete(path("sources", name))

    async def list(self) -> builtins.list[_wire.Source]:
        """All sources, by name."""
        return await self._transport.list("sources")
