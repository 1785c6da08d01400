"""A load of benches/breadth.py without a client. It prints its CPU seconds.

usage: python plain_http.py FEATURE URL COUNT FILE
"""

import json
import re
import sys
import time
from http.client import HTTPConnection
from pathlib import Path

FEATURE, URL, COUNT, FILE = sys.argv[1], sys.argv[2], int(sys.argv[3]), Path(sys.argv[4])
VALUE, IS_JSON = FILE.read_bytes(), FILE.suffix == ".json"
RAW_VALUES = "application/vnd.pilgrimage.raw-values"
RECORD = b'{"key":"k","value":%b}' % VALUE if IS_JSON else b'{"key":"k","value_base64":\0%b%b}' % (len(VALUE).to_bytes(4, "little"), VALUE)
RECORDS_TYPE = "application/json" if IS_JSON else RAW_VALUES
BATCH = min(max(2**20 // len(RECORD), 1), 10_000)
ROUTE, QUEUE, HANDLERS = "/v1/topics/records", "/v1/queues/records", 8
connection = HTTPConnection(URL.removeprefix("http://"))


def call(method: str, path: str, body: bytes | None = None, kind: str = "application/json") -> bytes:
    connection.request(method, path, body, {"content-type": kind, "accept": RAW_VALUES if path.endswith(("poll", "acquire")) or "from=" in path else "*/*"})
    response = connection.getresponse()
    content = response.read()
    if response.status != 200:
        raise SystemExit(f"{method} {path}: {response.status} {content!r}")
    return content


def write() -> None:
    for first in range(0, COUNT, BATCH):
        call("POST", f"{ROUTE}/records", b"[%b]" % b",".join([RECORD] * min(BATCH, COUNT - first)), RECORDS_TYPE)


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


def work(count: int, handlers: int, has_results: bool) -> None:
    """Each acquire settles the messages of the one before."""
    settled: dict[str, object] = {}
    while count > 0:
        page = call("POST", f"{QUEUE}/acquire", json.dumps({"max": min(handlers, count), "wait": "20s"} | ({"acknowledge": settled} if settled else {})).encode())
        found = re.findall(rb'\{"token":"([^"]+)"[^{]*?"partition":(\d+),"offset":(\d+),"timestamp":(\d+)', page)
        results = [{"token": token.decode(), "id": b":".join([b"records", *position]).decode(), "value": 1} for token, *position in found]
        settled = {"complete": results} if has_results else {"accept": [result["token"] for result in results]}
        count -= len(results)
    call("POST", f"{QUEUE}/acknowledge", json.dumps(settled).encode())


def jobs(record: bytes, together: int, handlers: int) -> None:
    """Submits so many jobs at a time, runs them, and reads their results."""
    for first in range(0, COUNT, together):
        count = min(together, COUNT - first)
        ids = call("POST", f"{QUEUE}/jobs", b'{"jobs":[%b]}' % b",".join([record] * count), RECORDS_TYPE)
        work(count, handlers, has_results=True)
        if call("POST", f"{QUEUE}/jobs", ids).count(b'"state":"done"') != count:
            raise SystemExit("a job has no result")


FEATURES = {
    "write": write,
    "publish": publish,
    "read": read,
    "group": group,
    "queue": lambda: work(COUNT, HANDLERS, has_results=False),
    "job": lambda: jobs(RECORD, 1, 1),
    "tasks": lambda: jobs(b'{"headers":{"task":"length"},%b' % RECORD[1:], BATCH, HANDLERS),
}
began = time.process_time()
FEATURES[FEATURE]()
print(time.process_time() - began)
