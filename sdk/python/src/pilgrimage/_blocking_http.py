"""Requests that block their thread, over `http.client`. Each has a connection to itself, and leaves it for the next."""

import encodings.idna  # noqa: F401  # If a producer's thread imported it during a fork, the child would wait for it for ever.
import io
import socket
import ssl
import threading
import time
import weakref
import zlib
from collections import deque
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from email.errors import MissingHeaderBodySeparatorDefect
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from typing import Any

from ._access import Access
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
    listed,
)
from ._scopes import Scope, ThreadScopes
from ._threads import PerProcess, finish
from ._trace import TRACE_HEADERS

_MAX_IDLE = 32
_MAX_LENGTH_DIGITS = 20
_FAILURES = (OSError, HTTPException, zlib.error)


class _WholeLines(io.BufferedReader):
    def readline(self, size: int | None = -1, /) -> bytes:
        """`http.client` would take the end of the connection for that of the headers."""
        line = super().readline(size)
        if not line.endswith(b"\n") and len(line) != size:
            raise ConnectionResetError("the connection was closed before the end of the response")
        return line


class _StrictResponse(HTTPResponse):
    """Where a response is malformed, `http.client` guesses, and then returns a part of it or waits for more."""

    def __init__(self, sock: socket.socket, *args: Any, **kwargs: Any) -> None:
        super().__init__(sock, *args, **kwargs)
        self.fp = _WholeLines(self.fp.detach())

    def begin(self, **options: Any) -> None:
        super().begin(**options)
        # `http.client` skips only status 100. After another interim response, the next request would get this one's final response.
        while self.status < 200:
            if self.status == 101:
                raise HTTPException("the server has switched to another protocol")
            self.headers = None  # type: ignore[assignment]
            super().begin(**options)
        if any(isinstance(defect, MissingHeaderBodySeparatorDefect) for defect in self.headers.defects):
            raise HTTPException("the response has a malformed header")
        if self.status not in (204, 304):
            self._find_end()

    def _items(self, header: str) -> set[str]:
        return set(listed(",".join(self.headers.get_all(header, ()))))

    def _find_end(self) -> None:
        if codings := self._items("transfer-encoding") - {"identity"}:
            if codings != {"chunked"}:
                raise HTTPException("the response has an unsupported Transfer-Encoding")
            self.chunked, self.chunk_left, self.length = True, None, None
        elif lengths := self._items("content-length"):
            if not (length := lengths.pop()).isdecimal() or len(length) > _MAX_LENGTH_DIGITS or lengths:
                raise HTTPException("the response has an invalid Content-Length")
            self.length = int(length)

    def _read_next_chunk_size(self) -> int:
        size: int = super()._read_next_chunk_size()  # type: ignore[misc]
        if size < 0:
            raise HTTPException("the response has a chunk of a negative size")
        return size


class _Connection(HTTPConnection):
    response_class = _StrictResponse
    is_shared, idle_since = False, 0.0

    def putheader(self, header: str | bytes, *values: Any) -> None:
        if not (self.is_shared and isinstance(header, str) and header.lower() in TRACE_HEADERS):
            super().putheader(header, *values)

    def is_usable(self) -> bool:
        """Whatever can be read from an idle connection means that its other end has given it up."""
        if time.monotonic() - self.idle_since < IDLE_TIMEOUT:
            try:
                self.sock.settimeout(0)
                self.sock.recv(1)
            except OSError as error:
                return isinstance(error, BlockingIOError | ssl.SSLWantReadError)
        return False


class _SecureConnection(_Connection, HTTPSConnection):
    pass


class _Connections:
    """The idle connections of one process, by node."""

    def __init__(self) -> None:
        self._idle: dict[str, deque[_Connection]] = {}
        self._keep = _MAX_IDLE
        self.scopes = ThreadScopes()

    def take(self, node: str) -> _Connection | None:
        with suppress(LookupError):
            while not (connection := self._idle[node].pop()).is_usable():
                connection.close()
            return connection
        return None

    def release(self, node: str, connection: _Connection) -> None:
        if connection.sock is not None:
            connection.idle_since = time.monotonic()
            idle = self._idle.setdefault(node, deque())
            idle.append(connection)
            self._trim(idle)

    def _trim(self, idle: deque[_Connection]) -> None:
        while len(idle) > self._keep:
            with suppress(IndexError):
                idle.popleft().close()

    def close(self) -> None:
        self._keep = 0
        finish(self.scopes.close())
        for idle in list(self._idle.values()):
            self._trim(idle)


def _new_connection(access: Access, node: str) -> _Connection:
    url, proxy = access.routes[node]
    address = url.netloc if proxy is None else proxy.address
    if url.scheme == "http":
        return _Connection(address, max_response_headers=MAX_HEADERS)
    connection = _SecureConnection(address, context=access.tls.get(), max_response_headers=MAX_HEADERS)
    if proxy is not None:
        connection.set_tunnel(url.hostname or "", url.port or 443, proxy.headers)
    return connection


class _Exchange:
    """A request, and the stream of its response. As a context, it closes its connection after an error or an interruption."""

    def __init__(self, access: Access, connections: _Connections, request: Request) -> None:
        connection = connections.take(request.node) or _new_connection(access, request.node)
        self._connections, self._node = connections, request.node
        self._connection: _Connection | None = connection
        self._body: HTTPResponse | None = None
        self._is_sent = self._is_reading = self._is_closed = False
        with self:
            if connection.sock is None:
                connection.timeout = min(request.timeout, CONNECT_TIMEOUT)
                connection.connect()
            self._is_sent = True
            self._body = body = _send(access, connection, request)
        self.response = Response(request, body.status, [(name.lower(), value.rstrip(" \t")) for name, value in body.headers.raw_items()])
        self._decoder = Decoder(self.response)

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        if error is not None:
            self._end(is_complete=False)
        if isinstance(error, _FAILURES):
            raise NoResponse(error, was_sent=self._is_sent) from error

    def _end(self, is_complete: bool) -> None:
        connection, self._connection, self._is_closed = self._connection, None, True
        if connection is not None:
            if self._body is not None:
                self._body.close()
            if is_complete:
                self._connections.release(self._node, connection)
            else:
                connection.close()

    def whole(self) -> Response:
        assert self._body is not None
        with self:
            self.response.content = self._decoder.whole(self._body.read())
        self._end(is_complete=True)
        return self.response

    async def read(self) -> bytes:
        assert self._body is not None
        self._is_reading, chunk = True, b""
        try:
            with self:
                while not chunk and not self._is_closed and (part := self._body.read1(PART_BYTES)):
                    chunk = self._decoder.part(part)
        finally:
            self._is_reading = False
        if self._is_closed or not chunk:
            self._end(is_complete=not self._is_closed)
        return chunk

    async def close(self) -> None:
        self._is_closed = True
        # Closing a response would wait for a read that is under way, so that read does it.
        if not self._is_reading:
            self._end(is_complete=False)


def _send(access: Access, connection: _Connection, request: Request) -> HTTPResponse:
    (url, proxy), content = access.routes[request.node], memoryview(request.content or b"")
    target, headers = url.path + request.target, access.headers | request.headers
    if proxy is not None and url.scheme == "http":
        target, headers = request.node + request.target, headers | proxy.headers
    if request.method != "GET":
        headers["content-length"] = str(len(content))
    connection.sock.settimeout(request.timeout)
    connection.is_shared = request.is_shared
    connection.putrequest(request.method, target, skip_accept_encoding=True)
    for name, value in headers.items():
        connection.putheader(name, value)
    # A server may refuse a request before it has read the body.
    with suppress(ConnectionError, ssl.SSLEOFError):
        connection.endheaders()
        for start in range(0, len(content), PART_BYTES):
            connection.send(content[start : start + PART_BYTES])
    return connection.getresponse()


class BlockingHttp:
    """Never suspends. Its connections are closed when it becomes garbage."""

    def __init__(self, access: Access) -> None:
        self.access = access
        self._connections = PerProcess(_Connections)
        weakref.finalize(self, lambda connections: connections.get().close(), self._connections).atexit = False

    def turn(self, timeout: float) -> AbstractAsyncContextManager[None]:
        return nullcontext()

    async def send(self, request: Request) -> Response:
        return _Exchange(self.access, self._connections.get(), request).whole()

    async def open(self, request: Request) -> Stream:
        exchange = _Exchange(self.access, self._connections.get(), request)
        return exchange if exchange.response.is_success else WholeStream(exchange.whole())

    async def enter(self) -> Scope:
        return self._connections.get().scopes.enter()

    def caller(self) -> Callable[[], bool]:
        # A signal handler would wait for the call that it has interrupted.
        thread = threading.get_ident()
        return lambda: threading.get_ident() != thread

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def blocking(self) -> BlockingHttp:
        return self

    def close(self) -> None:
        self._connections.get().close()
