"""The HTTP API, through the running nodes in turn."""

import gzip
import json
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager
from itertools import count
from typing import Any

import urllib3
from harness import TIMEOUT
from model.records import Position, Record, Seen
from model.rules import Violation

from drivers import batches
from drivers.batches import zstd
from drivers.waiting import NotYet, eventually

COMPRESSORS: dict[str, Callable[[bytes], bytes]] = {"identity": bytes, "gzip": gzip.compress, "zstd": zstd.compress}


class Refused(Violation):
    """A final error. It fails the run unless the operation expects its code."""

    def __init__(self, code: str, detail: object) -> None:
        super().__init__(f"a request was refused with {code}", detail)
        self.code = code


class DiskFull(NotYet):
    """A refusal for lack of space."""


def to_json(record: Record) -> dict[str, Any]:
    return {"value": record.value, "headers": record.headers} | ({"key": record.key} if record.key else {})


def from_json(topic: str, it: dict[str, Any]) -> Seen:
    return Seen(topic, it.get("key"), it.get("value"), dict(it.get("headers", [])), Position(it["partition"], it["offset"]), it["timestamp"])


class Http:
    def __init__(self, urls: Callable[[], list[str]], encoding: str = "identity") -> None:
        self.urls, self.turns = urls, count()
        # Of the bodies that it sends and asks for.
        self.encoding = encoding
        self.credentials: dict[str, str] = {}
        self.pool = urllib3.PoolManager(retries=False, timeout=TIMEOUT)
        # Counts the attempts that failed, but may have had their effect.
        self.unknown_outcomes = 0

    def url(self) -> str:
        urls = self.urls()
        return urls[next(self.turns) % len(urls)]

    def prepare(self, body: object, key: str | None, accept: str) -> tuple[bytes | None, dict[str, str]]:
        headers, content = {"accept": accept, "accept-encoding": self.encoding} | ({"idempotency-key": key} if key else {}), None
        headers |= self.credentials
        if body is not None:
            headers |= {"content-type": "application/json", "content-encoding": self.encoding}
            content = COMPRESSORS[self.encoding](json.dumps(body, ensure_ascii=False).encode())
        return content, headers

    def once(self, method: str, path: str, body: object = None, key: str | None = None, accept: str = "*/*") -> Any:
        return self.exchange(method, path, *self.prepare(body, key, accept))

    @contextmanager
    def transport(self, request: str) -> Iterator[None]:
        try:
            yield
        except urllib3.exceptions.DecodeError as error:
            raise Violation("a response cannot be decompressed", f"{request}: {error}") from None
        except urllib3.exceptions.HTTPError as error:
            self.unknown_outcomes += 1
            raise NotYet("a node does not respond", f"{request}: {error}") from None

    def failure(self, request: str, problem: Any) -> Violation:
        self.unknown_outcomes += problem.get("outcome") != "refused"
        if problem.get("retryable", True):
            kind = DiskFull if problem.get("code") == "insufficient_storage" else NotYet
            return kind(f"a request keeps failing with {problem.get('code')}", f"{request}: {problem}")
        return Refused(problem["code"], f"{request}: {problem['detail']}")

    def exchange(self, method: str, path: str, content: bytes | None, headers: dict[str, str]) -> Any:
        with self.transport(f"{method} {path}"):
            response = self.pool.request(method, self.url() + path, content, headers=headers)
        if response.status < 300 and headers.get("accept") == batches.MEDIA_TYPE:
            return response.data
        text = response.data.decode()
        result = json.loads(text) if text and "json" in response.headers.get("content-type", "") else text
        if response.status < 300:
            return result
        raise self.failure(f"{method} {path}", result)

    def lines(self, path: str, body: object, key: str | None = None) -> Generator[Any]:
        """Posts once, and yields each line of the response as soon as it has arrived."""
        content, headers = self.prepare(body, key, "*/*")
        with self.transport(f"POST {path}"), self.pool.request("POST", self.url() + path, content, headers=headers, preload_content=False) as response:
            if response.status >= 300:
                raise self.failure(f"POST {path}", response.json())
            rest = b""
            for chunk in response.stream(None, decode_content=True):
                *whole, rest = (rest + chunk).split(b"\n")
                yield from map(json.loads, whole)

    def call(self, method: str, path: str, body: object = None, key: str | None = None) -> Any:
        """Retries until the request succeeds or is refused."""
        return eventually(lambda: self.once(method, path, body, key))

    def get(self, path: str) -> Any:
        return self.call("GET", path)

    def find(self, method: str, path: str) -> Any:
        """Returns None if the resource does not exist."""
        try:
            return self.call(method, path)
        except Refused as error:
            if not error.code.endswith("not_found"):
                raise
            return None

    def partitions(self, topic: str) -> list[Any]:
        def attempt() -> list[Any]:
            partitions = self.once("GET", f"/v1/topics/{topic}/partitions")["partitions"]
            if any(it["state"] != "online" for it in partitions):
                raise NotYet("a partition stays offline", partitions)
            return partitions

        return eventually(attempt)

    def read(self, topic: str, partition: int, limit: int = 1000, start: int | str = "earliest", redriven: bool = True) -> list[Seen]:
        """Reads a partition to its end, and starts again if retention overtakes it."""
        read, position = [], start
        while True:
            try:
                page = self.get(f"/v1/topics/{topic}/partitions/{partition}/records?from={position}&limit={limit}&redriven={str(redriven).lower()}")
            except Refused as error:
                if error.code != "offset_trimmed" or position == "earliest":
                    raise
                return self.read(topic, partition, limit, redriven=redriven)
            if not page or page["next"] == position:
                return read
            read += [from_json(topic, it) for it in page["records"]]
            position = page["next"]

    def read_batches(self, topic: str, partition: int) -> list[Seen]:
        """Reads a whole partition in binary. A later page may begin with records that an earlier one had, but the first must hide nothing."""
        read, start = [], "earliest"
        while True:
            try:
                data = self.once("GET", f"/v1/topics/{topic}/partitions/{partition}/records?from={start}&limit=200", accept=batches.MEDIA_TYPE)
            except Refused as error:
                if error.code != "offset_trimmed" or start == "earliest":
                    raise
                return self.read_batches(topic, partition)
            if not data:
                return read
            found, end = batches.decode(topic, data)
            read += [it for it in found if start == "earliest" or it.position.offset >= start]
            start = end
