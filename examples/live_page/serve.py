"""A reply that streams to a web page and survives a reload: python3 examples/live_page/serve.py

It starts a temporary node, so `pilgrimage` must be on the PATH. This back end only writes records and issues tokens.
The page reads from the node itself.
"""

import json
import os
import secrets
import signal
import subprocess
import sys
import tempfile
import time
from base64 import b64encode
from contextlib import suppress
from http.cookies import SimpleCookie
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.request import ProxyHandler, Request, build_opener

PASSWORD = secrets.token_hex(16)
REPLY = "Each of these words is a record with your key. They are in the log, so a reload loses none of them and repeats none."


def call(method: str, url: str, body: object) -> Any:
    # Outside an example, use the API key of a user who may only read and write the topic.
    headers = {"authorization": "Basic " + b64encode(f"admin:{PASSWORD}".encode()).decode(), "content-type": "application/json"}
    with build_opener(ProxyHandler({})).open(Request(url, json.dumps(body).encode(), headers, method=method)) as response:
        return json.load(response)


class BackEnd(BaseHTTPRequestHandler):
    node_url: str

    def visitor(self) -> str | None:
        """Stands for your own login. The back end chooses the key, never the page."""
        cookie = SimpleCookie(self.headers.get("cookie", "")).get("visitor")
        return cookie.value if cookie else None

    def do_GET(self) -> None:
        cookie = f"visitor={self.visitor() or secrets.token_hex(16)}; HttpOnly; SameSite=Strict"
        self.respond(Path(__file__).with_name("index.html").read_bytes(), {"content-type": "text/html", "set-cookie": cookie})

    def do_POST(self) -> None:
        key, records = self.visitor(), f"{self.node_url}/v1/topics/replies/records"
        if key and self.path == "/token":
            issued = call("POST", f"{self.node_url}/v1/tokens", {"topic": "replies", "key": key, "expires_in": "1m"})
            self.respond(json.dumps({"url": records, "token": issued["token"]}).encode(), {"content-type": "application/json"})
        elif key and self.path == "/ask":
            self.respond(b"", {})
            for word in [*(f"{it} " for it in REPLY.split()), "\n"]:
                call("POST", records, [{"key": key, "value": word}])
                time.sleep(0.2)
        else:
            self.send_error(404 if key else 403)

    def respond(self, body: bytes, headers: dict[str, str]) -> None:
        self.send_response(200)
        for name, value in {**headers, "content-length": str(len(body))}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with ThreadingHTTPServer(("127.0.0.1", 0), BackEnd) as server, tempfile.TemporaryDirectory() as directory:
        origin = f"http://127.0.0.1:{server.server_port}"
        flags = ["--auth", "--cors-origins", origin, "--listen", "127.0.0.1:0", "--storage", f"{directory}/data", "--log-level", "error"]
        environment = os.environ | {"PILGRIMAGE_ADMIN_PASSWORD": PASSWORD, "PILGRIMAGE_STATE_DIR": f"{directory}/state"}
        with subprocess.Popen(["pilgrimage", "start", *flags], env=environment, stdout=subprocess.PIPE, text=True) as node:
            try:
                BackEnd.node_url = next(line.split()[1].rstrip("/") for line in node.stdout if line.split()[:1] == ["Console"])
                call("PUT", f"{BackEnd.node_url}/v1/topics/replies", {"partitions": 1})
                print(f"Open {origin}/", flush=True)
                server.serve_forever()
            finally:
                node.kill()


if __name__ == "__main__":
    with suppress(KeyboardInterrupt):
        main()
