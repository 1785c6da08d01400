"""Responses that are read while they arrive. One that is read to its end leaves its connection for the next request."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Protocol

import httpx


class Stream(Protocol):
    response: httpx.Response

    async def read(self) -> bytes:
        """The next bytes, or none at the end. An error or an interruption closes the stream."""

    async def close(self) -> None: ...


def untied(response: httpx.Response) -> httpx.Response:
    """For a response that has been read. httpx leaves it in a cycle with its stream, so both bodies would stay in memory until a garbage collection."""
    response.stream = httpx.ByteStream(b"")
    return response


class WholeStream:
    """A response that has been read at once, as every refusal is."""

    def __init__(self, response: httpx.Response) -> None:
        self.response, self._rest = untied(response), response.content

    async def read(self) -> bytes:
        rest, self._rest = self._rest, b""
        return rest

    async def close(self) -> None:
        pass


class BlockingStream:
    """Blocks the calling thread, and never suspends."""

    def __init__(self, response: httpx.Response, client: httpx.Client, release: Callable[[httpx.Client], None]) -> None:
        self.response, self._chunks, self._release = response, response.iter_bytes(), release
        self._client: httpx.Client | None = client

    async def read(self) -> bytes:
        if (client := self._client) is None:
            return b""
        try:
            chunk = next(self._chunks, b"")
        except BaseException:
            await self.close()
            raise
        if not chunk and self._client is not None:
            self._client = None
            untied(self.response)
            self._release(client)
        return chunk

    async def close(self) -> None:
        client, self._client = self._client, None
        if client is not None:
            client.close()


class AsyncStream:
    """Belongs to one event loop."""

    def __init__(self, response: httpx.Response, client: httpx.AsyncClient, release: Callable[[httpx.AsyncClient], Awaitable[None]]) -> None:
        self.response, self._chunks, self._release = response, response.aiter_bytes(), release
        self._client: httpx.AsyncClient | None = client

    async def read(self) -> bytes:
        if (client := self._client) is None:
            return b""
        try:
            chunk = await anext(self._chunks, b"")
        except GeneratorExit:
            raise
        except BaseException:
            await self.close()
            raise
        if not chunk and self._client is not None:
            self._client = None
            untied(self.response)
            await self._release(client)
        return chunk

    async def close(self) -> None:
        client, self._client = self._client, None
        if client is None:
            return
        await client.aclose()
        # Only a failed read ends all of httpx's nested generators. asyncio would start a task for each that is left, which its loop may never run.
        # A mock's response has no connection, so its reads would go on.
        if "network_stream" in self.response.extensions:
            with suppress(Exception):
                async for _ in self._chunks:
                    pass
