"""A proxy that passes responses on while they arrive, notes the requests, and can refuse them or drop headers."""

import http.client
import json
import socket
import threading
from contextlib import closing, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple
from urllib.parse import parse_qs, urlsplit

from support import TIMEOUT

LOSE = object()


class Seen(NamedTuple):
    method: str
    route: str
    """The last part of the path."""
    query: dict[str, list[str]]
    headers: Any
    body: Any

    @property
    def verdicts(self):
        return self.body.get("acknowledge", self.body)


def problem(status, code, outcome="refused", **fields):
    return status, {"status": status, "code": code, "detail": "says the test", "outcome": outcome, "retryable": status in (429, 503), **fields}


class Relay:
    """`intercept(request)` returns a status and a body to respond with, `None` to forward the request, or `LOSE` to drop its response too."""

    def __init__(self):
        self.url, self.seen, self.intercept, self.buffers = "", [], lambda _: None, False
        self.drops_headers = False

    def of(self, *routes):
        return [request for request in self.seen if request.route in routes]

    def hold_first(self, route):
        """Keeps the next request to a route from the node. Returns the events that say that it has come, and that let it go."""
        has_come, may_go, previous = threading.Event(), threading.Event(), self.intercept

        def intercept(request):
            if request.route == route and not has_come.is_set():
                has_come.set()
                may_go.wait(TIMEOUT)
            return previous(request)

        self.intercept = intercept
        return has_come, may_go


@contextmanager
def relaying(url):
    relay = Relay()

    class Handler(BaseHTTPRequestHandler):
        protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

        def handle(self):
            with suppress(OSError, http.client.HTTPException):
                super().handle()

        def serve(self):
            target, body = urlsplit(self.path), self.rfile.read(length := int(self.headers.get("content-length", 0)))
            if len(body) < length:
                raise ConnectionError
            relay.seen.append(request := Seen(self.command, target.path.rpartition("/")[2], parse_qs(target.query), self.headers, json.loads(body or "{}")))
            if isinstance(action := relay.intercept(request), tuple):
                return self.respond(action[0], action[1] if isinstance(action[1], bytes) else json.dumps(action[1]).encode())
            with closing(http.client.HTTPConnection(urlsplit(url).netloc, timeout=TIMEOUT)) as node:
                node.request(self.command, self.path, body, dict(self.headers))
                with node.getresponse() as response:
                    if action is LOSE:
                        response.readline()
                        raise ConnectionError
                    if relay.buffers or not response.chunked:
                        return self.respond(response.status, response.read(), response.getheaders())
                    self.send_response(response.status)
                    self.send_header("transfer-encoding", "chunked")
                    self.end_headers()
                    while chunk := response.read1():
                        self.wfile.write(b"%x\r\n%b\r\n" % (len(chunk), chunk))
                    self.wfile.write(b"0\r\n\r\n")

        def respond(self, status, body, headers=()):
            self.send_response(status)
            for name, value in headers:
                if name.lower() in ("pilgrimage-partition-count", "pilgrimage-cluster-level") and not relay.drops_headers:
                    self.send_header(name, value)
            self.send_header("content-length", len(body))
            self.end_headers()
            self.wfile.write(body)

        do_GET = do_POST = do_PUT = serve

        def log_message(self, *_):
            pass

    class Server(ThreadingHTTPServer):
        request_queue_size = socket.SOMAXCONN

    with Server(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        relay.url = f"http://127.0.0.1:{server.server_port}"
        try:
            yield relay
        finally:
            server.shutdown()
