"""Both clients behind a gateway whose responses are unusual or malformed."""

import asyncio
import gzip
import threading
import time
import zlib
from contextlib import contextmanager, suppress
from socketserver import StreamRequestHandler, ThreadingTCPServer

import pytest
from pilgrimage import AsyncClient, Client
from support import TIMEOUT
from test_connections import calls  # noqa: F401

BODY = b'{"name":"first"}'
OK, CHUNKED = b"HTTP/1.1 200 OK\r\n", b"Transfer-Encoding: chunked\r\n"


def response(body=BODY, headers=b"", status=OK):
    return b"%b%bContent-Length: %d\r\n\r\n%b" % (status, headers, len(body), body)


def chunk(data):
    return b"%x\r\n%b\r\n" % (len(data), data)


@contextmanager
def gateway(*parts, hangs_up=False):
    """Sends these parts for the first request, and a valid response for each later one."""
    unsent = list(parts)

    class Handler(StreamRequestHandler):
        def handle(self):
            with suppress(OSError):
                while self.rfile.readline():
                    b"".join(iter(self.rfile.readline, b"\r\n"))
                    if not unsent:
                        self.wfile.write(response(b'{"name":"retried"}'))
                    while unsent:
                        self.wfile.write(unsent.pop(0))
                        if hangs_up:
                            return
                        # The parts should arrive separately.
                        time.sleep(0.1 if unsent else 0)

    with ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()


@pytest.fixture
def name_at(calls):  # noqa: F811
    def name_at(url, timeout=TIMEOUT):
        began = time.monotonic()
        name = calls(url, lambda client: client.topics.describe("topic"), timeout=timeout)["name"]
        assert time.monotonic() - began < TIMEOUT
        return name

    return name_at


CUT = [b"HTTP/1.1 200", OK, OK + b"Content-Ty", b"HTTP/1.1 204 No Content\r\n", b"HTTP/1.1 404 Not Found\r\nServer: a\r\n", response()[:-3], OK + CHUNKED + b"\r\n" + chunk(BODY)]
MALFORMED = {
    "status 99": response(status=b"HTTP/1.1 099 Odd\r\n"),
    "status 101": b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: upgrade\r\n\r\n",
    "header without a colon": response(headers=b"oops\r\n"),
    "length that is no number": OK + b"Content-Length: -1\r\n\r\n" + BODY,
    "two lengths": response(headers=b"Content-Length: 5\r\n"),
    "negative chunk": OK + CHUNKED + b"\r\n-5\r\n" + BODY,
    "gzip that is plain": response(headers=b"Content-Encoding: gzip\r\n"),
    "gzip that is cut off": response(gzip.compress(BODY)[:-12], b"Content-Encoding: gzip\r\n"),
    "error that is not UTF-8": response(b"\xff\0\x80", status=b"HTTP/1.1 502 Bad Gateway\r\n"),
    "error that is nested deeply": response(b"[" * 200_000, status=b"HTTP/1.1 502 Bad Gateway\r\n"),
    "two times to retry": response(b"", b"Retry-After: 1\r\nRetry-After: 999\r\n", b"HTTP/1.1 429 Too Many Requests\r\n"),
}
UNUSUAL = {
    "300 headers": response(headers=b"Set-Cookie: a=b\r\n" * 300),
    "space after chunked": OK + b"Transfer-Encoding: Chunked \r\n\r\n" + chunk(BODY) + chunk(b""),
    "gzip twice": response(gzip.compress(gzip.compress(BODY)), b"Content-Encoding: gzip\r\n" * 2),
    "gzip and identity": response(gzip.compress(BODY), b"Content-Encoding: gzip, identity\r\n"),
    "deflate": response(zlib.compress(BODY), b"Content-Encoding: deflate\r\n"),
    "bare deflate": response(zlib.compress(BODY, wbits=-zlib.MAX_WBITS), b"Content-Encoding: deflate\r\n"),
    "encoding that was not applied": response(headers=b"Content-Encoding: br\r\n"),
}


@pytest.mark.parametrize("cut", CUT)
def test_a_response_that_is_cut_off_is_retried(name_at, cut):
    with gateway(cut, hangs_up=True) as url:
        assert name_at(url) == "retried"


@pytest.mark.parametrize("case", MALFORMED)
def test_a_malformed_response_is_retried_at_once(name_at, case):
    with gateway(MALFORMED[case]) as url:
        assert name_at(url) == "retried"


def test_a_malformed_chunk_after_the_headers_is_retried(name_at):
    with gateway(OK + CHUNKED + b"\r\n" + chunk(BODY), b"no size\r\n") as url:
        assert name_at(url, timeout=1) == "retried"


@pytest.mark.parametrize("case", UNUSUAL)
def test_an_unusual_response_is_read(name_at, case):
    with gateway(UNUSUAL[case]) as url:
        assert name_at(url) == "first"


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_a_stream_that_a_gateway_compresses_is_read(kind):
    async def first_event(url):
        async with AsyncClient(url) as client:
            return [event async for event in client.jobs("queue").events("queue:0:0:1")][0]

    events = gzip.compress(b'event: progress\ndata: 50\n\nevent: end\ndata: {"id":"queue:0:0:1","state":"done"}\n\n')
    with gateway(OK + CHUNKED + b"Content-Encoding: gzip\r\n\r\n" + chunk(events[:5]), chunk(events[5:]) + chunk(b"")) as url, Client(url) as client:
        first = list(client.jobs("queue").events("queue:0:0:1"))[0] if kind is Client else asyncio.run(first_event(url))
    assert first == ("progress", 50)
