"""Connections, for blocking code and for asyncio.

Each request has an httpx client to itself, and leaves it for the next. No request then waits for the connection of a long
poll, and an interrupted one takes its client with it. httpx's own pool slows down with its size, and leaks on cancellation.
"""

import asyncio
import ssl
import threading
import time
import weakref
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from functools import partial
from importlib import import_module
from typing import Any, NamedTuple, Protocol

import httpx

from ._scopes import Scope, TaskSignal, ThreadScopes
from ._streams import AsyncStream, BlockingStream, Stream, WholeStream, untied
from ._threads import PerProcess, finish, in_thread

# The first request would import these. If a producer's thread did so during a fork, the child would wait for it for ever.
for _module in ("certifi", "encodings.idna", "httpcore"):
    with suppress(ImportError):
        import_module(_module)

_CONNECT_TIMEOUT = 5
_MAX_IDLE = 32
_MAX_QUEUED_REQUESTS = 100


class Request(NamedTuple):
    method: str
    url: str
    content: bytes | None
    headers: dict[str, str]
    timeout: float

    def arguments(self) -> dict[str, Any]:
        timeout = httpx.Timeout(self.timeout, connect=min(self.timeout, _CONNECT_TIMEOUT))
        return {"method": self.method, "url": self.url, "content": self.content, "headers": self.headers, "timeout": timeout}


class Http(Protocol):
    """All the I/O of a request."""

    def turn(self, timeout: float) -> AbstractAsyncContextManager[None]:
        """Limits the requests that are in flight under asyncio."""

    async def send(self, request: Request) -> httpx.Response: ...

    async def open(self, request: Request) -> Stream: ...

    async def enter(self) -> Scope:
        """Begins a call that may share a request. It must `leave` the scope."""

    def caller(self) -> Callable[[], bool]:
        """Returns a test of whether the present caller can go on while the one who tests waits."""

    async def sleep(self, seconds: float) -> None: ...

    def blocking(self) -> "BlockingHttp": ...


def client_options(urls: list[str], token: str | None, user: str | None, password: str | None, tls: ssl.SSLContext | None) -> PerProcess[dict[str, Any]]:
    """The arguments of every httpx client. The TLS context is made on first use, after gevent's patches."""
    if (user is None) != (password is None) or (user is not None and token is not None):
        raise ValueError("pass either token, or both user and password")
    headers = {"pilgrimage-values": "exact"}
    if token is not None:
        # The HTTP library's own error would quote the token.
        if not (token and token.isascii() and token.isprintable() and token == token.strip()):
            raise ValueError("the token is empty, or has white space around it or invalid characters")
        headers["authorization"] = f"Bearer {token}"
    secure = any(url.startswith("https:") for url in urls)
    return PerProcess(
        lambda: {
            "headers": headers,
            "auth": None if user is None else (user, password or ""),
            # Loading the certificate authorities takes longer than a request.
            "verify": tls or (httpx.create_ssl_context() if secure else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)),
            # A proxy from the environment cannot reach a local node.
            "mounts": {"all://localhost": None, "all://127.0.0.1": None, "all://[::1]": None},
        }
    )


class _Connections:
    """The blocking connections of one process."""

    def __init__(self) -> None:
        self.idle: deque[httpx.Client] = deque()
        self.scopes = ThreadScopes()
        self.keep = _MAX_IDLE

    def take(self, options: dict[str, Any]) -> httpx.Client:
        with suppress(IndexError):
            return self.idle.pop()
        return httpx.Client(**options)

    def release(self, client: httpx.Client) -> None:
        self.idle.append(client)
        self._trim()

    def _trim(self) -> None:
        with suppress(IndexError):
            while len(self.idle) > self.keep:
                self.idle.popleft().close()

    def close(self) -> None:
        self.keep = 0
        finish(self.scopes.close())
        self._trim()


class BlockingHttp:
    """Blocks the calling thread, and never suspends. Its connections are closed when it becomes garbage."""

    def __init__(self, options: PerProcess[dict[str, Any]]) -> None:
        self.options = options
        self._connections = PerProcess(_Connections)
        weakref.finalize(self, lambda connections: connections.get().close(), self._connections).atexit = False

    def turn(self, timeout: float) -> AbstractAsyncContextManager[None]:
        return nullcontext()

    async def send(self, request: Request) -> httpx.Response:
        connections = self._connections.get()
        client = connections.take(self.options.get())
        try:
            response = client.request(**request.arguments())
        except BaseException:
            client.close()
            raise
        connections.release(client)
        return untied(response)

    async def open(self, request: Request) -> Stream:
        connections = self._connections.get()
        client = connections.take(self.options.get())
        try:
            response = client.send(client.build_request(**request.arguments()), stream=True)
            if response.is_success:
                return BlockingStream(response, client, connections.release)
            response.read()
        except BaseException:
            client.close()
            raise
        connections.release(client)
        return WholeStream(response)

    async def enter(self) -> Scope:
        return self._connections.get().scopes.enter()

    def caller(self) -> Callable[[], bool]:
        # A signal handler would wait for the call that it has interrupted.
        thread = threading.get_ident()
        return lambda: threading.get_ident() != thread

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def blocking(self) -> "BlockingHttp":
        return self

    def close(self) -> None:
        self._connections.get().close()


class _LoopConnections:
    """The connections of one event loop."""

    def __init__(self) -> None:
        self.idle: deque[httpx.AsyncClient] = deque()
        self.turns = asyncio.Semaphore(_MAX_QUEUED_REQUESTS)
        self.scope = Scope(TaskSignal)
        self.keep = _MAX_IDLE

    async def release(self, client: httpx.AsyncClient) -> None:
        self.idle.append(client)
        await self._trim()

    async def _trim(self) -> None:
        while len(self.idle) > self.keep:
            await self.idle.popleft().aclose()

    async def lifetime(self) -> AsyncGenerator[None, None]:
        """asyncio closes a generator when its loop ends or it becomes garbage, and has no other hook for either."""
        try:
            yield
        finally:
            self.keep = 0
            await self.scope.close()
            await self._trim()


class _Turn:
    """No generator, because asyncio would close that when its loop ends, in the middle of a request."""

    def __init__(self, connections: Callable[[], Awaitable[_LoopConnections]], timeout: float) -> None:
        self._connections, self._timeout = connections, timeout

    async def __aenter__(self) -> None:
        self._turns = (await self._connections()).turns
        try:
            async with asyncio.timeout(self._timeout):
                await self._turns.acquire()
        except TimeoutError:
            raise httpx.PoolTimeout("too many requests are in flight") from None

    async def __aexit__(self, *_: object) -> None:
        self._turns.release()


async def _send(_: _LoopConnections, client: httpx.AsyncClient, request: Request) -> Stream:
    return WholeStream(await client.request(**request.arguments()))


async def _open(connections: _LoopConnections, client: httpx.AsyncClient, request: Request) -> Stream:
    response = await client.send(client.build_request(**request.arguments()), stream=True)
    if response.is_success:
        return AsyncStream(response, client, connections.release)
    await response.aread()
    return WholeStream(response)


_Exchange = Callable[[_LoopConnections, httpx.AsyncClient, Request], Awaitable[Stream]]
_Loops = dict[asyncio.AbstractEventLoop, tuple[_LoopConnections, AsyncGenerator[None, None]]]


class AsyncHttp:
    """Serves any number of event loops, at once or in turn."""

    def __init__(self, blocking: BlockingHttp) -> None:
        self._blocking = blocking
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
        await anext(lifetime)
        return connections

    async def enter(self) -> Scope:
        return (await self._connections()).scope

    def caller(self) -> Callable[[], bool]:
        return asyncio.get_running_loop().is_running

    async def send(self, request: Request) -> httpx.Response:
        return (await self._exchange(request, _send)).response

    async def open(self, request: Request) -> Stream:
        return await self._exchange(request, _open)

    def turn(self, timeout: float) -> AbstractAsyncContextManager[None]:
        return _Turn(self._connections, timeout)

    async def _exchange(self, request: Request, exchange: _Exchange) -> Stream:
        connections = await self._connections()
        client = connections.idle.pop() if connections.idle else httpx.AsyncClient(**self._blocking.options.get())
        try:
            stream = await exchange(connections, client, request)
        except GeneratorExit:
            raise
        except BaseException as error:
            await client.aclose()
            # asyncio resolves host names in a thread pool, which Python shuts down when the main thread ends.
            if isinstance(error, RuntimeError) and "shutdown" in str(error):
                return WholeStream(await asyncio.wrap_future(in_thread(partial(self._send_blocking, request), "pilgrimage-request")))
            raise
        if isinstance(stream, WholeStream):
            await connections.release(client)
        return stream

    def _send_blocking(self, request: Request) -> httpx.Response:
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
