"""What the client needs of an HTTP library. `_blocking_http` and `_async_http` provide it."""

import zlib
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import NamedTuple, Protocol

from ._access import Access
from ._scopes import Scope

CONNECT_TIMEOUT = 5.0
# A node or a proxy may close a connection that has been idle for longer, just as a request is sent on it.
IDLE_TIMEOUT = 5.0
# A request's timeout applies to each such part of its body, so that a slow link is not taken for a hung node.
PART_BYTES = 2**18
# A lookup returns a record's headers as those of its response, and gateways add their own.
MAX_HEADERS = 1000
_ZLIB_OR_GZIP = 32 + zlib.MAX_WBITS


class Request(NamedTuple):
    """One attempt. A request that `is_shared` has the records of several calls, so no tracer may give it the context of one."""

    method: str
    node: str
    target: str
    content: bytes | None
    headers: dict[str, str]
    timeout: float
    is_shared: bool = False


class Response:
    """The names of its headers are in lower case, and their values are decoded as Latin-1. A stream's has no `content`."""

    def __init__(self, request: Request, status: int, header_pairs: list[tuple[str, str]], content: bytes = b"") -> None:
        self.method, self.url = request.method, request.node + request.target
        self.status, self.is_success, self.content = status, 200 <= status < 300, content
        self.header_pairs, self.headers = header_pairs, dict[str, str]()
        for name, value in header_pairs:
            self.headers[name] = f"{self.headers[name]}, {value}" if name in self.headers else value

    @property
    def text(self) -> str:
        return self.content.decode(errors="replace")


def listed(header: str) -> list[str]:
    """The items of a header's value, in lower case."""
    return [item for part in header.lower().split(",") if (item := part.strip())]


class Decoder:
    """Decompresses a body, or raises `zlib.error`. A gateway may compress although the request has not asked for that, and even twice."""

    def __init__(self, response: Response) -> None:
        self._codings = [coding for coding in reversed(listed(response.headers.get("content-encoding", ""))) if coding in ("gzip", "x-gzip", "deflate")]
        self._layers: dict[int, zlib._Decompress] = {}

    def part(self, data: bytes) -> bytes:
        for index, coding in enumerate(self._codings):
            if not data:
                break
            if index not in self._layers:
                # Some servers leave out zlib's header, whose first byte names the method.
                is_bare = coding == "deflate" and data[0] & 0x0F != zlib.DEFLATED
                self._layers[index] = zlib.decompressobj(-zlib.MAX_WBITS if is_bare else _ZLIB_OR_GZIP)
            data = self._layers[index].decompress(data)
        return data

    def whole(self, data: bytes) -> bytes:
        data = self.part(data)
        if not all(layer.eof for layer in self._layers.values()):
            raise zlib.error("the compressed body is incomplete")
        return data


class NoResponse(Exception):
    """An attempt has failed in the network. Unless it `was_sent`, no node has seen it."""

    def __init__(self, cause: Exception, *, was_sent: bool) -> None:
        self.timed_out, self.was_sent = isinstance(cause, TimeoutError), was_sent
        super().__init__("no response in time" if self.timed_out else str(cause) or "the connection broke")


class Stream(Protocol):
    """A response that is read while it arrives. One that is read to its end leaves its connection for the next request."""

    response: Response

    async def read(self) -> bytes:
        """The next bytes, or none at the end. An error or an interruption closes the stream."""

    async def close(self) -> None: ...


class WholeStream:
    """A response that has been read at once, as every refusal is."""

    def __init__(self, response: Response) -> None:
        self.response, self._rest = response, response.content

    async def read(self) -> bytes:
        rest, self._rest = self._rest, b""
        return rest

    async def close(self) -> None:
        pass


class Http(Protocol):
    """All the I/O of a request. No request waits for the connection of another, which may be a long poll."""

    access: Access

    def turn(self, timeout: float) -> AbstractAsyncContextManager[None]:
        """Limits the requests that are in flight under asyncio."""

    async def send(self, request: Request) -> Response: ...

    async def open(self, request: Request) -> Stream: ...

    async def enter(self) -> Scope:
        """Begins a call that may share a request. It must `leave` the scope."""

    def caller(self) -> Callable[[], bool]:
        """Returns a test of whether the present caller can go on while the one who tests waits."""

    async def sleep(self, seconds: float) -> None: ...

    def blocking(self) -> Http:
        """The same client's connections for threads."""
