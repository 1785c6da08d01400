"""A closed loop of requests on bare sockets. An HTTP library would be slower than the node."""

import re
import select
from collections.abc import Generator, Iterable, Mapping, Sequence

from harness import HOST, TIMEOUT_SECONDS, VALUE, Refused, connect

# Yields each request of one connection, and is sent the body of its response.
Script = Generator[bytes, bytes]

_TOKEN = re.compile(rb'"token":("[^"]+")')
_LENGTH = re.compile(rb"content-length: (\d+)")


def post(path: str, body: str, kind: str = "application/json") -> bytes:
    return f"POST {path} HTTP/1.1\r\nhost: {HOST}\r\ncontent-type: {kind}\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode()


class Client:
    """An HTTP connection with one request in flight."""

    def __init__(self, port: int) -> None:
        self.socket, self.buffer = connect(port), b""
        # With a timeout, Python polls before every call.
        self.socket.settimeout(None)

    def publish(self, topic: str, value: str = VALUE) -> bytes:
        return post(f"/v1/topics/{topic}/publish", value, "text/plain")

    def receive(self) -> bytes | None:
        """Reads once, and returns the response if it is complete."""
        if not (piece := self.socket.recv(1 << 16)):
            raise ConnectionError("the server closed the connection")
        self.buffer += piece
        return self.parse()

    def parse(self) -> bytes | None:
        head, complete, body = self.buffer.partition(b"\r\n\r\n")
        length = _LENGTH.search(head)
        if not complete or (len(body) < int(length[1]) if length else not body.endswith(b"0\r\n\r\n")):
            return None
        self.buffer = b""
        if not head.startswith(b"HTTP/1.1 200"):
            raise Refused(body.decode())
        return body


def play(scripts: Mapping[Client, Script]) -> None:
    """Runs each script on its connection, until all have ended."""
    active: dict[int, Client] = {}
    with select.epoll() as poll:
        for client, script in scripts.items():
            if request := next(script, None):
                active[client.socket.fileno()] = client
                poll.register(client.socket, select.EPOLLIN)
                client.socket.sendall(request)
        while active:
            if not (events := poll.poll(TIMEOUT_SECONDS)):
                raise TimeoutError(f"{len(active)} requests got no response")
            for descriptor, _ in events:
                client = active[descriptor]
                if (body := client.receive()) is not None:
                    try:
                        client.socket.sendall(scripts[client].send(body))
                    except StopIteration:
                        poll.unregister(active.pop(descriptor).socket)


class Workers:
    """Workers of the queue `jobs`, which acknowledge with their next acquire."""

    def __init__(self, port: int, count: int, batch: int) -> None:
        self.tokens: dict[Client, list[bytes]] = {Client(port): [] for _ in range(count)}
        self.batch, self.unclaimed = batch, 0

    def take(self, jobs: int) -> None:
        """Receives exactly this many jobs of a backlog."""
        self.unclaimed = jobs
        play({client: self.work(tokens) for client, tokens in self.tokens.items()})

    def work(self, tokens: list[bytes]) -> Script:
        while wanted := min(self.batch, self.unclaimed):
            self.unclaimed -= wanted
            accepted = b",".join(tokens).decode()
            body = yield post("/v1/queues/jobs/acquire", f'{{"max":{wanted},"wait":"20s","acknowledge":{{"accept":[{accepted}]}}}}')
            if tokens and b'"acknowledged":%d,' % len(tokens) not in body:
                raise SystemExit(f"an acquire did not acknowledge its {len(tokens)} jobs: {body[:300]!r}")
            tokens[:] = _TOKEN.findall(body)
            if not tokens:
                raise SystemExit(f"an acquire returned no job: {body!r}")
            self.unclaimed += wanted - len(tokens)


def publish_all(clients: Sequence[Client], topics: Iterable[str]) -> None:
    """Writes one record for each of `topics`, on whichever connection is free."""
    rest = iter(topics)
    play({client: (request for request in map(client.publish, rest)) for client in clients})
