#!/usr/bin/env python3
"""Measures what schemas cost, as ratios within one run.

usage: benches/schemas.py PILGRIMAGE [--baseline OLDER] [--rounds N] [--seconds S] [--versions N] [--storage DIR]

Produces 1 KiB JSON records to topics with and without a schema in alternating order. Then compares registering and
looking up on a node with 100 versions and on one with many. Linux only: it reads the nodes' memory from /proc.
"""

import argparse
import http.client
import itertools
import json
import selectors
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

STRINGS = [f"text{n}" for n in range(10)]
NUMBERS = [f"number{n}" for n in range(10)]
VALUE = json.dumps(dict.fromkeys(STRINGS, "x" * 74) | dict.fromkeys(NUMBERS, 123456), separators=(",", ":"))
FEW_VERSIONS = 100
VERSIONS_PER_SUBJECT = 10

# A name, the route, the content type, the body, its records, and the connections.
Load = tuple[str, str, str, str, int, int]
LINE = f'{{"value":{VALUE}}}'
LOADS: list[Load] = [
    ("single records", "publish", "application/json", VALUE, 1, 64),
    ("lists of 500", "records", "application/json", f"[{','.join([LINE] * 500)}]", 500, 4),
    ("NDJSON of 5,000", "records", "application/x-ndjson", f"{LINE}\n" * 5000, 5000, 2),
]


def avro(name: str, optional: int = 0) -> dict[str, str]:
    fields: list[Any] = [{"name": field, "type": "string" if field in STRINGS else "long"} for field in STRINGS + NUMBERS]
    fields += [{"name": f"optional{n}", "type": "long", "default": 0} for n in range(optional)]
    return {"schema": json.dumps({"type": "record", "name": name, "fields": fields})}


def json_schema() -> dict[str, str]:
    properties = {field: {"type": "string" if field in STRINGS else "integer"} for field in STRINGS + NUMBERS}
    schema = {"type": "object", "properties": properties, "required": list(properties), "additionalProperties": False}
    return {"schemaType": "JSON", "schema": json.dumps(schema)}


def protobuf() -> dict[str, str]:
    numbered = enumerate(STRINGS + NUMBERS, 1)
    fields = " ".join(f"{'string' if field in STRINGS else 'int64'} {field} = {n};" for n, field in numbered)
    return {"schemaType": "PROTOBUF", "schema": f'syntax = "proto3"; message Order {{ {fields} }}'}


class Node:
    def __init__(self, url: str, pid: int) -> None:
        parts = urlsplit(url)
        self.address = (parts.hostname or "", parts.port or 80)
        self.pid = pid
        self.connection = http.client.HTTPConnection(*self.address)
        self.last_call = 0.0
        self.versions = 0

    def call(self, method: str, path: str, body: Any = None) -> Any:
        # The node closes idle connections.
        if time.monotonic() - self.last_call > 2:
            self.connection.close()
        data = None if body is None else json.dumps(body).encode()
        self.connection.request(method, path, data, {"content-type": "application/json"})
        response = self.connection.getresponse()
        text = response.read()
        self.last_call = time.monotonic()
        if response.status >= 300:
            raise SystemExit(f"{method} {path}: {response.status} {text.decode()}")
        return json.loads(text or "null")

    def register_next(self) -> None:
        subject, version = divmod(self.versions, VERSIONS_PER_SUBJECT)
        self.call("POST", f"/subjects/s{subject}/versions", avro(f"R{subject}", version))
        self.versions += 1

    def resident_mib(self) -> float:
        status = Path(f"/proc/{self.pid}/status").read_text()
        return int(status.split("VmRSS:")[1].split()[0]) / 1024


@contextmanager
def start(program: str, storage: Path, *flags: str, wrapper: tuple[str, ...] = ()) -> Iterator[Node]:
    command = [program, "start", f"--id=bench-{storage.name}", "--listen=0", f"--storage={storage}", "--log-level=warn"]
    with subprocess.Popen([*wrapper, *command, *flags], stdout=subprocess.PIPE, text=True) as process:
        try:
            console = next((line for line in process.stdout or [] if "Console" in line), None)
            if console is None:
                raise SystemExit(f"the node in {storage} did not start")
            yield Node(console.split()[-1], process.pid)
        finally:
            process.terminate()


def send_for(node: Node, request: bytes, connections: int, seconds: float) -> float:
    """Requests per second. It uses bare sockets, as an HTTP library would be slower than the node."""
    with ExitStack() as stack, selectors.DefaultSelector() as waiting:
        begun, count = time.monotonic(), 0
        for _ in range(connections):
            connection = stack.enter_context(socket.create_connection(node.address))
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection.sendall(request)
            waiting.register(connection, selectors.EVENT_READ, (connection, bytearray()))
        while waiting.get_map():
            for key, _ in waiting.select():
                connection, response = key.data
                piece = connection.recv(1 << 16)
                response += piece
                if not piece or not b"HTTP/1.1 200".startswith(response[:12]):
                    raise SystemExit(f"the node refused the records: {response.decode()}")
                head, _, body = response.partition(b"\r\n\r\n")
                if not body or len(body) < int(head.split(b"content-length:")[1].split()[0]):
                    continue
                count += 1
                response.clear()
                if time.monotonic() - begun < seconds:
                    connection.sendall(request)
                else:
                    waiting.unregister(connection)
        return count / (time.monotonic() - begun)


def producer(node: Node, load: Load, seconds: float, subject: str = "", query: str = "") -> Callable[[], float]:
    """A turn that produces to a new topic, and returns records per second."""
    _, route, kind, body, records, connections = load
    head = f"POST /v1/topics/bench/{route}{query} HTTP/1.1\r\nhost: localhost\r\ncontent-type: {kind}\r\n"
    request = f"{head}content-length: {len(body)}\r\n\r\n{body}".encode()

    def turn() -> float:
        node.call("PUT", "/v1/topics/bench", {"partitions": 1})
        if subject:
            node.call("PUT", "/v1/topics/bench/schema", {"value": {"subject": subject}})
        send_for(node, request, connections, seconds / 5)
        rate = records * send_for(node, request, connections, seconds)
        node.call("DELETE", "/v1/topics/bench")
        return rate

    return turn


def compare(title: str, unit: str, rounds: int, sides: list[Callable[[], float]]) -> None:
    figures: list[list[float]] = [[], []]
    for turn in range(rounds):
        for side in (turn % 2, 1 - turn % 2):
            figures[side].append(sides[side]())
    ratios = [second / first for first, second in zip(*figures, strict=True)]
    low, median, high = statistics.quantiles(ratios, n=4, method="inclusive")
    first, second = map(statistics.median, figures)
    print(f"{title}: {first:,.0f} -> {second:,.0f} {unit}, ratio {median:.2f} (quartiles {low:.2f}, {high:.2f})", flush=True)


def measure_produce(args: argparse.Namespace, root: Path) -> None:
    with start(args.program, root / "schemas") as node, start(args.baseline or args.program, root / "plain") as plain:
        schemas = {"JSON-Schema": json_schema(), "Avro": avro("Order"), "Protobuf": protobuf()}
        for subject, schema in schemas.items():
            node.call("POST", f"/subjects/{subject}/versions", schema)
        node.call("PUT", "/v1/topics/other", {})
        node.call("PUT", "/v1/topics/other/schema", {"value": {"subject": "Avro"}})
        for load in LOADS:
            unbound = producer(node, load, args.seconds)
            sides = [producer(plain, load, args.seconds), unbound]
            compare(f"{load[0]}, no schema (goal: 1)", "records/s", args.rounds, sides)
            for subject in schemas:
                sides = [unbound, producer(node, load, args.seconds, subject)]
                compare(f"{load[0]}, {subject} (goal: 0.6 or more)", "records/s", args.rounds, sides)
            sides = [unbound, producer(node, load, args.seconds, "Avro", "?encode=true")]
            compare(f"{load[0]}, encoded as Avro", "records/s", args.rounds, sides)


def timer(request: Callable[[Node, int], Any], node: Node) -> Callable[[], float]:
    """A turn that returns the median of some requests in microseconds. They spread over the node's versions."""
    steps, versions = itertools.count(step=7919), node.versions

    def once() -> float:
        begun = time.perf_counter()
        request(node, next(steps) % versions)
        return (time.perf_counter() - begun) * 1e6

    return lambda: statistics.median(once() for _ in range(VERSIONS_PER_SUBJECT))


def look_up(node: Node, n: int) -> None:
    subject, version = divmod(n, VERSIONS_PER_SUBJECT)
    node.call("POST", f"/subjects/s{subject}", avro(f"R{subject}", version))


def measure_registry(args: argparse.Namespace, root: Path) -> None:
    requests: dict[str, Callable[[Node, int], Any]] = {
        "get by id": lambda node, n: node.call("GET", f"/schemas/ids/{n + 1}"),
        "get the latest": lambda node, n: node.call("GET", f"/subjects/s{n // VERSIONS_PER_SUBJECT}/versions/latest"),
        "look up": look_up,
        "register": lambda node, _: node.register_next(),
    }
    with start(args.program, root / "few") as few, start(args.program, root / "many") as many:
        for node, versions in [(few, FEW_VERSIONS), (many, args.versions)]:
            while node.versions < versions:
                node.register_next()
        sizes = f"{FEW_VERSIONS} -> {args.versions:,} versions"
        for name, request in requests.items():
            compare(f"{name}, {sizes} (goal: 2 or less)", "us", args.rounds, [timer(request, few), timer(request, many)])
        print(f"memory, {sizes} (goal: at most 100 more): {few.resident_mib():.0f} -> {many.resident_mib():.0f} MiB")


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures what schemas cost.")
    parser.add_argument("program", help="a release build of pilgrimage")
    parser.add_argument("--baseline", help="a build to compare topics without a schema with; else an empty registry")
    parser.add_argument("--rounds", type=int, default=7, help="at least 2")
    parser.add_argument("--seconds", type=float, default=1.0, help="of each turn of producing")
    parser.add_argument("--versions", type=int, default=10_000, help="of the large registry")
    parser.add_argument("--only", choices=["produce", "registry"])
    parser.add_argument("--storage", help="a directory on the disk to measure")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=args.storage) as root:
        if args.only != "registry":
            measure_produce(args, Path(root))
        if args.only != "produce":
            measure_registry(args, Path(root))


if __name__ == "__main__":
    main()
