"""A worker's acquires carry its acknowledgements. A scripted server stands for working, refusing and failing nodes."""

import asyncio
import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from pilgrimage import AsyncClient, Client, Message

JOBS = 10


@contextmanager
def server(refusal: int | None, accepted: list[tuple[str, str]]) -> Iterator[str]:
    """Notes the route and token of each acceptance. The lock of the first message is lost."""
    offsets = iter(range(JOBS))

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = json.loads(self.rfile.read(int(self.headers["content-length"])))
            route, status = self.path.rpartition("/")[2], ("acknowledge" in body and refusal) or 200
            tokens = body.get("acknowledge", body).get("accept", []) if status == 200 else []
            accepted.extend((route, token) for token in tokens)
            response: dict[str, object] = {"lost": [token for token in tokens if token == "0"]}
            if route == "acquire" and status == 200:
                offset = next(offsets)
                response["messages"] = [{"token": str(offset), "attempt": 1, "lock_ms": 3_600_000, "topic": "q", "partition": 0, "offset": offset, "timestamp": 1}]
            self.send_response(status)
            self.end_headers()
            self.wfile.write(json.dumps(response).encode())

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as listener:
        threading.Thread(target=listener.serve_forever, args=(0.01,)).start()
        try:
            yield f"http://127.0.0.1:{listener.server_port}"
        finally:
            listener.shutdown()


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("refusal", [None, 400, 503])
def test_results_go_with_the_next_acquire_unless_that_fails(refusal: int | None, is_async: bool, caplog: pytest.LogCaptureFixture) -> None:
    accepted: list[tuple[str, str]] = []
    stop = threading.Event()

    def handle(message: Message) -> None:
        if message.offset == JOBS - 1:
            stop.set()

    async def work(url: str) -> None:
        async with AsyncClient(url) as client:
            await client.queue("q").work(handle, stop=stop)

    with server(refusal, accepted) as url:
        if is_async:
            asyncio.run(work(url))
        else:
            with Client(url) as client:
                client.queue("q").work(handle, stop=stop)
    assert accepted == [("acknowledge" if refusal or job == JOBS - 1 else "acquire", str(job)) for job in range(JOBS)]
    assert "the lock of message 0 was lost" in caplog.text
