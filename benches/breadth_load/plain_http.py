"""A load of benches/breadth.py without a client. It prints its CPU seconds.

usage: python plain_http.py FEATURE URL COUNT FILE
"""

import base64
import json
import re
import sys
import time
from http.client import HTTPConnection
from pathlib import Path

FEATURE, URL, COUNT, FILE = sys.argv[1], sys.argv[2], int(sys.argv[3]), Path(sys.argv[4])
VALUE, IS_JSON = FILE.read_bytes(), FILE.suffix == ".json"
RECORD = b'{"key":"k","value":%b}' % VALUE if IS_JSON else b'{"key":"k","value_base64":"%b"}' % base64.b64encode(VALUE)
BATCH = min(max(2**20 // len(RECORD), 1), 10_000)
ROUTE = "/v1/topics/records"
connection = HTTPConnection(URL.removeprefix("http://"))


def call(method: str, path: str, body: bytes | None = None, kind: str = "application/json") -> bytes:
    connection.request(method, path, body, {"content-type": kind})
    response = connection.getresponse()
    content = response.read()
    if response.status != 200:
        raise SystemExit(f"{method} {path}: {response.status} {content!r}")
    return content


def write() -> None:
    for first in range(0, COUNT, BATCH):
        call("POST", f"{ROUTE}/records", b"[%b]" % b",".join([RECORD] * min(BATCH, COUNT - first)))


def publish() -> None:
    for _ in range(COUNT):
        call("POST", f"{ROUTE}/publish?key=k", VALUE, "application/json" if IS_JSON else "application/octet-stream")


def read() -> None:
    offset = 0
    while offset < COUNT:
        page = call("GET", f"{ROUTE}/partitions/0/records?limit=1000&from={offset}")
        offset = int(re.findall(rb'"next":"(\d+)', page[:300] + page[-300:])[0])


def group() -> None:
    request: dict[str, object] = {"topics": ["records"], "member": "00000000000000aa", "generation": 0, "limit": 1000, "wait": "1s"}
    while True:
        page = call("POST", "/v1/groups/readers/poll", json.dumps(request).encode())
        ends = page[:300] + page[-300:]
        [generation], [positions] = re.findall(rb'"generation":(\d+)', ends)[:1], re.findall(rb'"next":(\[.*?\])', ends)[:1]
        request |= {"generation": int(generation), "commit": (commit := json.loads(positions))}
        if commit and commit[0]["offset"] >= COUNT:
            return


began = time.process_time()
{"write": write, "publish": publish, "read": read, "group": group}[FEATURE]()
print(time.process_time() - began)
