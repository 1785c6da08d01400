"""Requests under asyncio, over aiohttp."""

import asyncio
import sys
import weakref
import zlib
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, suppress
from functools import partial
from typing import cast

import aiohttp
from aiohttp.abc import AbstractStreamWriter
from aiohttp.http import HttpProcessingError, StreamWriter
from yarl import URL

from ._access import Access
from ._blocking_http import BlockingHttp
from ._http import (
    CONNECT_TIMEOUT,
    IDLE_TIMEOUT,
    MAX_HEADERS,
    PART_BYTES,
    Decoder,
    NoResponse,
    Request,
    Response,
    Stream,
    WholeStream,
)
from ._scopes import Scope, TaskSignal
from ._threads import PerProcess, finish, in_thread
from ._trace import TRACE_HEADERS

_MAX_QUEUED_REQUESTS = 100
# aiohttp writes so much without a wait, and only then starts its timeout.
_SMALL_BYTES = 2**15
# A lookup returns a record's headers as those of its response.
_MAX_HEADER_BYTES = 2**18
_FAILURES = (aiohttp.ClientError, HttpProcessingError, OSError, zlib.error)
_UNSENT = (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError, aiohttp.ClientHttpProxyError)


class _Connector(aiohttp.TCPConnector):
    def __del__(self, _warnings: object = None) -> None:
        """A client need not be closed, so nothing is logged if its loop was left without a shutdown."""


class _LoopConnections:
    """The connections of one event loop. They are closed when its lifetime and all requests have ended."""

    def __init__(self) -> None:
        self.connector = _Connector(limit=0, keepalive_timeout=IDLE_TIMEOUT, use_dns_cache=False)
        self.turns = asyncio.Semaphore(_MAX_QUEUED_REQUESTS)
        self.scope = Scope(TaskSignal)
        self.users = 1

    async def leave(self) -> None:
        self.users -= 1
        if not self.users:
            await self.connector.close()

    async def lifetime(self) -> AsyncGenerator[None]:
        """asyncio closes a generator when its loop ends or it becomes garbage, and has no other hook for either."""
        try:
            yield
        finally:
            await self.scope.close()
            await self.leave()


def _begin(lifetime: AsyncGenerator[None], loop: asyncio.AbstractEventLoop) -> Awaitable[None]:
    """asyncio's own finalizer calls `aclose` at once, which warns if the loop never runs again."""

    def finalize(garbage: AsyncGenerator[object]) -> None:
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(lambda: loop.create_task(garbage.aclose()))

    hooks = sys.get_asyncgen_hooks()
    sys.set_asyncgen_hooks(finalizer=finalize)
    try:
        return anext(lifetime)
    finally:
        sys.set_asyncgen_hooks(*hooks)


class _Turn:
    """No generator, because asyncio would close that when its loop ends, in the middle of a request."""

    def __init__(self, connections: Callable[[], Awaitable[_LoopConnections]], timeout: float) -> None:
        self._connections, self._timeout = connections, timeout

    async def __aenter__(self) -> None:
        self._turns = (await self._connections()).turns
        try:
            async with asyncio.timeout(self._timeout if self._turns.locked() else None):
                await self._turns.acquire()
        except TimeoutError as error:
            raise NoResponse(error, was_sent=False) from None

    async def __aexit__(self, *_: object) -> None:
        self._turns.release()


class _Upload(aiohttp.Payload):
    """A large body, which fails if the node takes no part of it within the timeout."""

    _autoclose = True

    def __init__(self, content: bytes, timeout: float) -> None:
        super().__init__(content)
        self._size, self._timeout = len(content), timeout

    def decode(self, encoding: str = "utf-8", errors: str = "strict") -> str:
        return str(self._value, encoding, errors)

    async def write(self, writer: AbstractStreamWriter) -> None:
        content, transport = memoryview(self._value), cast(StreamWriter, writer).transport
        try:
            for start in range(0, len(content), PART_BYTES):
                async with asyncio.timeout(self._timeout):
                    await writer.write(content[start : start + PART_BYTES])
                    await writer.drain()
        except (TimeoutError, asyncio.CancelledError):
            # Closing would wait until the node has taken what is buffered.
            if transport is not None:
                transport.abort()
            raise


async def _once(request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType) -> aiohttp.ClientResponse:
    """aiohttp would repeat a PUT or a DELETE after its own errors, and so hide that the outcome is unknown."""
    try:
        return await send(request)
    except _FAILURES as error:
        raise NoResponse(error, was_sent=not isinstance(error, _UNSENT)) from error


async def _untraced(request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType) -> aiohttp.ClientResponse:
    for name in TRACE_HEADERS:
        request.headers.popall(name, None)
    return await send(request)


async def _send(access: Access, connector: _Connector, request: Request) -> aiohttp.ClientResponse:
    (url, proxy), headers, content = access.routes[request.node], access.headers | request.headers, request.content
    if proxy is not None and url.scheme == "http":
        headers |= proxy.headers
    # A session that outlived its request would log an error unless it is closed.
    session = aiohttp.ClientSession(connector=connector, connector_owner=False, cookie_jar=aiohttp.DummyCookieJar())
    try:
        return await session.request(
            request.method,
            URL(request.node + request.target, encoded=True),
            data=_Upload(content, request.timeout) if content and len(content) > _SMALL_BYTES else content,
            headers=headers,
            skip_auto_headers=("content-type",) if content is None else None,
            timeout=aiohttp.ClientTimeout(connect=min(request.timeout, CONNECT_TIMEOUT), sock_read=request.timeout),
            ssl=access.tls.get() if url.scheme == "https" else True,
            proxy=proxy and f"http://{proxy.address}",
            proxy_headers=proxy and proxy.headers,
            allow_redirects=False,
            auto_decompress=False,
            max_headers=MAX_HEADERS,
            max_field_size=_MAX_HEADER_BYTES,
            middlewares=(_once, _untraced) if request.is_shared else (_once,),
        )
    finally:
        session.detach()


class _Exchange:
    """A request, and the stream of its response. As a context, it closes its connection after an error or a cancellation."""

    response: Response
    _decoder: Decoder
    _timeout: float
    _body: aiohttp.ClientResponse | None = None

    def __init__(self, connections: _LoopConnections) -> None:
        self._connections, self._is_closed = connections, False
        connections.users += 1

    async def __aenter__(self) -> None:
        pass

    async def __aexit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        # A coroutine that is being destroyed has no loop left to close anything.
        if error is not None and not isinstance(error, GeneratorExit):
            await self.close()
        if isinstance(error, _FAILURES):
            raise NoResponse(error, was_sent=True) from error

    async def begin(self, access: Access, request: Request, streams: bool) -> Stream:
        async with self:
            self._body = body = await _send(access, self._connections.connector, request)
            self.response = Response(request, body.status, [(name.decode("latin-1").lower(), value.decode("latin-1")) for name, value in body.raw_headers])
            self._decoder, self._timeout = Decoder(self.response), request.timeout
            if body.status < 200:
                raise aiohttp.ClientError(f"the response has the status {body.status}")
            if streams and self.response.is_success:
                return self
            body.content.set_read_chunk_size(sys.maxsize)
            parts = []
            while not body.content.at_eof():
                async with self._read_timeout(body):
                    parts.append(await body.content.readany())
            self.response.content = self._decoder.whole(b"".join(parts))
        await self.close()
        return WholeStream(self.response)

    def _read_timeout(self, body: aiohttp.ClientResponse) -> asyncio.Timeout:
        """After a malformed chunk, aiohttp ends its own timeout, but wakes no reader."""
        return asyncio.timeout(None if body.content.is_eof() else self._timeout)

    async def read(self) -> bytes:
        assert self._body is not None
        async with self:
            while not self._is_closed:
                async with self._read_timeout(self._body):
                    part, is_end_of_chunk = await self._body.content.readchunk()
                if chunk := self._decoder.part(part):
                    return chunk
                if not part and not is_end_of_chunk:
                    await self.close()
        return b""

    async def close(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            # aiohttp keeps the connection only if the response is complete.
            if self._body is not None:
                self._body.release()
            await self._connections.leave()


_Loops = dict[asyncio.AbstractEventLoop, tuple[_LoopConnections, AsyncGenerator[None]]]


class AsyncHttp:
    """Serves any number of event loops, at once or in turn."""

    def __init__(self, blocking: BlockingHttp) -> None:
        self._blocking, self.access = blocking, blocking.access
        self._loops: PerProcess[_Loops] = PerProcess(dict)
        # The collector would otherwise finalise the sockets along with the generators that close them.
        weakref.finalize(self, lambda loops: loops.get().clear(), self._loops).atexit = False

    async def _connections(self) -> _LoopConnections:
        loops, loop = self._loops.get(), asyncio.get_running_loop()
        if found := loops.get(loop):
            return found[0]
        for other in list(loops):
            if other.is_closed():
                loops.pop(other, None)
        connections = _LoopConnections()
        lifetime = connections.lifetime()
        loops[loop] = connections, lifetime
        await _begin(lifetime, loop)
        return connections

    async def enter(self) -> Scope:
        return (await self._connections()).scope

    def caller(self) -> Callable[[], bool]:
        return asyncio.get_running_loop().is_running

    async def send(self, request: Request) -> Response:
        return (await self._exchange(request, streams=False)).response

    async def open(self, request: Request) -> Stream:
        return await self._exchange(request, streams=True)

    def turn(self, timeout: float) -> AbstractAsyncContextManager[None]:
        return _Turn(self._connections, timeout)

    async def _exchange(self, request: Request, streams: bool) -> Stream:
        try:
            return await _Exchange(await self._connections()).begin(self.access, request, streams)
        except RuntimeError as error:
            # asyncio resolves host names in a thread pool, which Python shuts down when the main thread ends.
            if "shutdown" not in str(error):
                raise
            return WholeStream(await asyncio.wrap_future(in_thread(partial(self._send_blocking, request), "pilgrimage-request")))

    def _send_blocking(self, request: Request) -> Response:
        return finish(self._blocking.send(request))

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def blocking(self) -> BlockingHttp:
        return self._blocking

    async def close(self) -> None:
        self._blocking.close()
        loops = self._loops.get()
        own = loops.get(asyncio.get_running_loop())
        loops.clear()
        if own:
            await own[1].aclose()
