"""Runs the app and its workers as processes, with only the rights of pilgrimage.yaml, and follows answers as the page does."""

import gzip
import json
import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from time import monotonic, sleep, time
from typing import Any

import httpx
import pytest
from pilgrimage import Client
from pilgrimage.testing import Node

HERE = Path(__file__).parent
PASSWORD = "password of admin"
TIMEOUT = 60
ANSWER = "You asked: Why? That is a good question, and it deserves a slow answer, one word at a time. "


class Service:
    def __init__(self, node: Node, stack: ExitStack) -> None:
        self.node = node
        self.admin = stack.enter_context(Client(node.url, user="admin", password=PASSWORD))
        self.environment = {**os.environ, "PILGRIMAGE_URL": node.url, "PILGRIMAGE_TOKEN": self.admin.api_keys.create("app", user="app")["key"] or "", "GRACE": "0s", "SENTRY_DSN": ""}
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        stack.enter_context(self.process("-m", "uvicorn", "app:app", "--fd", str(listener.fileno()), pass_fds=[listener.fileno()]))
        # uvicorn may close an idle connection just as a request is sent on it, and httpx does not retry as a browser does.
        limits = httpx.Limits(max_keepalive_connections=0)
        self.visitor = stack.enter_context(httpx.Client(base_url=f"http://127.0.0.1:{listener.getsockname()[1]}", timeout=TIMEOUT, limits=limits))

    @contextmanager
    def process(self, *arguments: str, **options: Any) -> Iterator[subprocess.Popen[bytes]]:
        with subprocess.Popen([sys.executable, *arguments], cwd=HERE, env=self.environment, **options) as process:
            try:
                yield process
            finally:
                process.kill()


class Page:
    """Asks a question unless it gets an `id`, and keeps what index.html would show."""

    def __init__(self, service: Service, question: str = "Why?", id: str = "") -> None:
        self.id = id or service.visitor.post("/answers", json={"question": question}).raise_for_status().json()
        self.url = service.visitor.get(f"/answers/{self.id}/events-url").raise_for_status().json()
        self.text, self.attempt, self.job = "", 0, dict[str, Any]()
        self.due = 0
        self._events = self._follow()

    def _follow(self) -> Iterator[dict[str, str]]:
        """Reconnects as `EventSource` does."""
        headers, deadline = {"accept": "text/event-stream"}, monotonic() + TIMEOUT
        while True:
            with suppress(httpx.TransportError), httpx.stream("GET", self.url, headers=headers, timeout=TIMEOUT) as response:
                event: dict[str, str] = {}
                for line in response.raise_for_status().iter_lines():
                    assert monotonic() < deadline
                    if line:
                        name, _, value = line.partition(": ")
                        event[name] = value
                        continue
                    if "id" in event:
                        headers["last-event-id"] = event["id"]
                    yield event
                    event = {}
            assert monotonic() < deadline
            sleep(0.1)

    def read_until(self, kind: str, attempt: int = 1) -> None:
        for event in self._events:
            match event.get("event"):
                case "start":
                    self.text, self.attempt = "", json.loads(event["data"])["attempt"]
                case "progress":
                    self.text += json.loads(event["data"])
                case "retrying":
                    self.attempt, self.due = (json.loads(event["data"])[name] for name in ("attempt", "due"))
                case "end":
                    self.job = json.loads(event["data"])
                    assert kind == "end", self.job
                    return
            if event.get("event") == kind and self.attempt >= attempt:
                return


@pytest.fixture(scope="module")
def service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Service]:
    password = tmp_path_factory.mktemp("admin") / "password"
    password.write_text(PASSWORD)
    with Node("--auth", f"--admin-password-file={password}", "--apply", str(HERE / "pilgrimage.yaml")) as node, ExitStack() as stack:
        yield Service(node, stack)


def test_an_answer_outlasts_more_deploys_than_it_has_deliveries(service: Service) -> None:
    page, deploys = Page(service), service.admin.queue("ai").describe()["max_deliveries"] + 3
    for attempt in range(1, deploys + 1):
        with service.process("worker.py") as worker:
            page.read_until("progress", attempt)
            worker.terminate()
            assert worker.wait(TIMEOUT) == -signal.SIGTERM
    with service.process("worker.py"):
        page.read_until("end")
    assert (page.text, page.job["state"], page.job["result"]) == (ANSWER, "done", {"text": ANSWER})
    assert page.attempt > deploys


def test_only_its_owner_reads_and_cancels_an_answer(service: Service) -> None:
    page, other = Page(service, "Why? " * 200), Page(service)
    with service.process("worker.py"), httpx.Client(base_url=service.visitor.base_url, timeout=TIMEOUT) as stranger:
        page.read_until("progress")
        refused = [
            stranger.get(f"/answers/{page.id}/events-url"),
            stranger.post(f"/answers/{page.id}/cancel"),
            stranger.post(f"/answers/{page.id}/retry"),
            stranger.get("/answers/nonsense/events-url"),
            httpx.get(page.url.partition("?")[0]),
            httpx.get(f"{page.url.partition('?')[0]}?{other.url.partition('?')[2]}"),
        ]
        assert [response.status_code for response in refused] == [404, 404, 404, 404, 401, 403]
        assert stranger.get("/answers").json()["answers"] == []

        assert service.visitor.post(f"/answers/{page.id}/cancel").json() == "cancelled"
        page.read_until("end")
        other.read_until("end")
    assert (page.job["state"], "result" in page.job, other.text) == ("cancelled", False, ANSWER)


def test_an_answer_and_its_page_outlast_a_killed_node(service: Service) -> None:
    page = Page(service)
    with service.process("worker.py"):
        page.read_until("progress")
        service.node.kill()
        service.node.start()
        page.read_until("end")
    assert (page.text, page.job["state"], page.job["result"]) == (ANSWER, "done", {"text": ANSWER})


def test_answers_are_listed_in_pages_and_a_cancelled_one_is_retried(service: Service) -> None:
    visitor = service.visitor
    visitor.cookies.clear()
    ids = [Page(service).id for _ in range(12)]
    assert visitor.post(f"/answers/{ids[-1]}/retry").status_code == 409
    for id in ids:
        visitor.post(f"/answers/{id}/cancel").raise_for_status()
    again = Page(service, id=visitor.post(f"/answers/{ids[-1]}/retry").raise_for_status().json())
    with service.process("worker.py"):
        again.read_until("end")

    pages = [visitor.get("/answers").json()]
    while older := pages[-1]["older"]:
        pages.append(visitor.get("/answers", params={"page": older}).json())
    listed = [(job["id"], job["question"], job["text"], job["can_retry"]) for page in pages for job in page["answers"]]
    assert listed == [(again.id, "Why?", ANSWER, False), *((id, "Why?", None, id != ids[-1]) for id in reversed(ids))]
    assert len(pages) > 1 and visitor.get("/answers?page=nonsense").status_code == 404


def test_a_failure_tells_the_page_of_its_retry_and_sentry_of_its_user(service: Service, monkeypatch: pytest.MonkeyPatch) -> None:
    errors: list[Any] = []

    class Sentry(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            envelope = gzip.decompress(self.rfile.read(int(self.headers["content-length"])))
            errors.extend(item for item in map(json.loads, envelope.splitlines()) if "exception" in item)
            self.send_response(200)
            self.end_headers()

    service.admin.queue("ai").configure(backoff="1h", max_backoff="1h")
    with HTTPServer(("127.0.0.1", 0), Sentry) as sentry:
        monkeypatch.setitem(service.environment, "SENTRY_DSN", f"http://key@127.0.0.1:{sentry.server_port}/1")
        sentry.timeout, deadline = TIMEOUT, monotonic() + TIMEOUT
        page = Page(service, "Will it fail?")
        with service.process("worker.py"):
            page.read_until("retrying")
            while not errors and monotonic() < deadline:
                sentry.handle_request()
    service.admin.queue("ai").configure(backoff="5s")
    assert page.due > 1000 * time() and service.visitor.get("/answers").json()["answers"][0]["state"] == "retrying"
    assert [(error["user"]["id"], error["tags"]["job"]) for error in errors] == [(service.visitor.cookies["user"], page.id)]


def test_the_guide_quotes_this_program() -> None:
    program = "".join((HERE / name).read_text() for name in ("pilgrimage.yaml", "app.py", "worker.py", "index.html"))
    # The guide begins with a smaller program.
    guide = (HERE / "../../src/docs/jobs.md").read_text().split("## A whole app")[1]
    excerpts = re.findall(r"```(?:python|yaml|js)\n(.*?)```", guide, re.DOTALL)
    assert excerpts and [code for code in excerpts if code not in program] == []
