"""Runs the app and its workers as processes, with only the rights of pilgrimage.yaml, and follows answers as the page does."""

import json
import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from time import monotonic, sleep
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
        self.environment = {**os.environ, "PILGRIMAGE_URL": node.url, "PILGRIMAGE_TOKEN": self.admin.api_keys.create("app", user="app")["key"] or "", "GRACE": "0s"}
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        stack.enter_context(self.process("-m", "uvicorn", "app:app", "--fd", str(listener.fileno()), pass_fds=[listener.fileno()]))
        self.visitor = stack.enter_context(httpx.Client(base_url=f"http://127.0.0.1:{listener.getsockname()[1]}", timeout=TIMEOUT))

    @contextmanager
    def process(self, *arguments: str, **options: Any) -> Iterator[subprocess.Popen[bytes]]:
        with subprocess.Popen([sys.executable, *arguments], cwd=HERE, env=self.environment, **options) as process:
            try:
                yield process
            finally:
                process.kill()


class Page:
    """Asks a question, and keeps what index.html would show."""

    def __init__(self, service: Service, question: str = "Why?") -> None:
        self.id = service.visitor.post("/answers", json={"question": question}).raise_for_status().json()
        self.url = service.visitor.get(f"/answers/{self.id}/events-url").raise_for_status().json()
        self.text, self.attempt, self.job = "", 0, dict[str, Any]()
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
            stranger.get("/answers/nonsense/events-url"),
            httpx.get(page.url.partition("?")[0]),
            httpx.get(f"{page.url.partition('?')[0]}?{other.url.partition('?')[2]}"),
        ]
        assert [response.status_code for response in refused] == [404, 404, 404, 401, 403]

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


def test_the_guide_quotes_this_program() -> None:
    program = "".join((HERE / name).read_text() for name in ("pilgrimage.yaml", "app.py", "worker.py", "index.html"))
    # The guide begins with a smaller program.
    guide = (HERE / "../../src/docs/jobs.md").read_text().split("## A whole app")[1]
    excerpts = re.findall(r"```(?:python|yaml|js)\n(.*?)```", guide, re.DOTALL)
    assert excerpts and [code for code in excerpts if code not in program] == []
