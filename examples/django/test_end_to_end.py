"""Runs the app as it is deployed: a node, a web server and `manage.py work`. The program `pilgrimage` must be on the PATH, or in PILGRIMAGE_BINARY."""

import os
import re
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory
from time import monotonic, sleep
from typing import Any
from unittest import TestCase

import httpx
from pilgrimage import Client
from pilgrimage.testing import Node

MANAGE = [sys.executable, "-u", str(Path(__file__).with_name("manage.py"))]
TIMEOUT = 120


def wait_for(condition: Callable[[], Any]) -> Any:
    deadline = monotonic() + TIMEOUT
    while not (found := condition()):
        assert monotonic() < deadline
        sleep(0.1)
    return found


class EndToEndTests(TestCase):
    def setUp(self) -> None:
        self.node = self.enterContext(Node())
        self.directory = Path(self.enterContext(TemporaryDirectory()))
        self.environment = {**os.environ, "PILGRIMAGE_URL": self.node.url, "DATABASE": str(self.directory / "db.sqlite3")}

    def manage(self, command: str, *arguments: str) -> subprocess.Popen[bytes]:
        with open(self.directory / command, "wb") as output:
            process = self.enterContext(subprocess.Popen([*MANAGE, command, *arguments], env=self.environment, stdout=output))
        self.addCleanup(process.kill)
        return process

    def printed(self, command: str, pattern: str) -> Any:
        return wait_for(lambda: re.search(pattern, (self.directory / command).read_text()))

    def test_contacts_are_welcomed_imported_and_exported(self) -> None:
        self.assertEqual(self.manage("migrate").wait(TIMEOUT), 0)
        self.manage("runserver", "--noreload", "127.0.0.1:0")
        url = self.printed("runserver", r"(http://127\.0\.0\.1:\d+)/")[1]
        visitor = self.enterContext(httpx.Client(base_url=url, timeout=TIMEOUT, limits=httpx.Limits(max_keepalive_connections=0)))
        visitor.headers["x-csrftoken"] = visitor.get("/").cookies["csrftoken"]

        # These jobs wait for the first worker.
        rows = [f"{number:03}@example.com,Number {number}" for number in range(120)]
        visitor.post("/contacts", data={"email": "ada@example.com", "name": "Ada"})
        visitor.post("/imports", files={"file": "\n".join(rows).encode()})
        worker = self.manage("work", "--processes", "2")
        self.printed("work", "Hello, Ada!")
        wait_for(lambda: "121 contacts" in visitor.get("/").text)

        export = visitor.post("/exports").headers["location"]
        wait_for(lambda: "refresh" not in visitor.get(export).headers)
        self.assertEqual(visitor.get(export).text.splitlines(), [*rows, "ada@example.com,Ada"])
        self.assertEqual(visitor.get("/exports/nonsense").status_code, 404)

        with Client(self.node.url) as client:
            self.assertEqual(client.jobs("default").get(export.removeprefix("/exports/")).progress, {"done": 100, "total": 121})
            self.assertEqual([(schedule["name"], schedule["cron"]) for schedule in client.schedules.list()], [("default.cron.prune", "0 3 * * *")])
        worker.terminate()
        worker.wait(TIMEOUT)
