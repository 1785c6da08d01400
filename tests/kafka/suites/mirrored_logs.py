"""Fills a mirror through its routes, as `pilgrimage mirror` does but without Kafka, and reads it back in every format."""

import functools
import json
import struct
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from hashlib import shake_128
from http.client import HTTPConnection, HTTPResponse
from typing import Any, NamedTuple

import cramjam
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition
from harness import TIMEOUT, Node, equal, http, wait_for
from wire import Reader, batch

KAFKA_BATCHES, OUR_BATCHES = "application/vnd.kafka.batches", "application/vnd.pilgrimage.batches"
ORIGIN = {"cluster_id": "kafka", "topic_id": "first"}
# By Kafka's number of the codec. `batch` has gzip itself.
CODECS: list[Callable[[bytes], Any]] = [bytes, bytes, cramjam.snappy.compress_raw, cramjam.lz4.compress, cramjam.zstd.compress]
FIRST_TIMESTAMP = 1_600_000_000_000
KEYS = 7
LONG_GAP, LATE_START = 5_000_000, 2**33 + 17
# batch_len, base_offset, codec, record_count, base_timestamp, extension_len and last_offset_delta.
HEADER = struct.Struct("<8xI28xQ28xB3xI4xq22xH4xI")


class Record(NamedTuple):
    partition: int
    offset: int
    timestamp: int
    key: str
    value: str
    headers: list[list[str]]


class Response(NamedTuple):
    status: int
    headers: Any
    body: bytes

    def json(self) -> Any:
        return json.loads(self.body)


def from_json(it: Any) -> Record:
    return Record(*(it.get(name) for name in Record._fields))


@contextmanager
def stream(node: Node, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None) -> Iterator[HTTPResponse]:
    """A dictionary or a list is sent as JSON, and an iterator in chunks."""
    if isinstance(body, dict | list):
        body, headers = json.dumps(body), {"content-type": "application/json"} | (headers or {})
    with closing(HTTPConnection(node.url.removeprefix("http://"), timeout=TIMEOUT)) as connection:
        # A node may refuse a long body before it has read all of it.
        with suppress(BrokenPipeError, ConnectionResetError):
            connection.request(method, path, body, headers or {})
        yield connection.getresponse()


def request(*arguments: Any, **named: Any) -> Response:
    with stream(*arguments, **named) as response:
        return Response(response.status, response.headers, response.read())


def kafka_batch(records: list[Record], span: range, codec: int = 0) -> bytes:
    contents = [(it.timestamp, it.key.encode(), it.value.encode(), [(name.encode(), text.encode()) for name, text in it.headers]) for it in records]
    return batch(*contents, attributes=codec, span=span, offsets=[it.offset for it in records], compress=lambda data: bytes(CODECS[codec](data)))


class Mirror:
    """A mirror with three partitions. `written` has the records that it must show, and `ends` their partitions' ends."""

    def __init__(self, node: Node, name: str = "orders", **settings: object) -> None:
        self.node, self.name, self.path = node, name, f"/v1/topics/{name}"
        self.id = http("PUT", f"{node.url}{self.path}/mirror", {"origin": ORIGIN, "settings": {"partitions": 3, "segment_bytes": 16384} | settings})["id"]
        self.written: list[list[Record]] = [[], [], []]
        self.starts, self.ends, self.count = [0, 0, 0], [0, 0, 0], 0

    @property
    def records(self) -> list[Record]:
        return sum(self.written, [])

    def route(self, partition: int) -> str:
        return f"{self.path}/partitions/{partition}/mirror?id={self.id}"

    def new_record(self, partition: int, offset: int) -> Record:
        self.count += 1
        value = f"{self.name}/{partition}/{offset} {shake_128(b'%d' % self.count).hexdigest(60)}"
        return Record(partition, offset, FIRST_TIMESTAMP + 1000 * self.count, f"k{partition}-{self.count % KEYS}", value, [["number", str(self.count)]])

    def append(self, partition: int, *parts: int | tuple[str, int], query: str = "") -> None:
        """A part is the length of a gap, or a batch and its codec. In the batch's picture, `x` is a record and `.` one that compaction has removed."""
        to, body = self.ends[partition], b""
        for part in parts:
            if isinstance(part, int):
                to += part
                continue
            picture, codec = part
            span = range(to, to + len(picture))
            records = [self.new_record(partition, offset) for offset, mark in zip(span, picture, strict=True) if mark == "x"]
            self.written[partition] += records
            to, body = span.stop, body + kafka_batch(records, span, codec)

        def is_stored() -> bool:
            if (end := self.node.get(self.route(partition))["end"]) < to:
                response = request(self.node, "POST", f"{self.route(partition)}&from={end}&to={to}{query}", body, {"content-type": KAFKA_BATCHES})
                assert response.status in (200, 412) or response.json()["retryable"], response
                end = response.json().get("end")
            return end == to

        wait_for("the append", is_stored)
        self.ends[partition] = to

    def fill(self) -> "Mirror":
        """Partition 0 has every kind of batch, 1 starts late, and 2 has no record. Each begins and ends with a gap."""
        self.append(0, 5)
        for codec in range(len(CODECS)):
            self.append(0, ("x" * 20, codec), 1, ("..x.xx...x..", codec), ("x", codec), ("....", 0), ("xx", codec), codec)
        self.append(0, LONG_GAP)
        self.append(0, ("x" * 20, 4), LONG_GAP, ("x.x", 1), 3)
        self.append(1, LATE_START, ("x" * 20, 3), ("x..x", 0), query=f"&first={LATE_START}")
        equal(self.node.get(self.route(1))["leading_gap"], LATE_START)
        equal(http("DELETE", f"{self.node.url}{self.path}/partitions/1/records?before={LATE_START}")["log_start"], LATE_START)
        self.starts[1] = LATE_START
        # No batch can span this gap.
        self.append(1, 2**32 + 5, ("xxx", 2))
        self.append(1, 1)
        self.append(2, 40)
        return self

    def extend(self) -> None:
        for partition in (0, 1):
            self.append(partition, 2, ("x" * 20, 1), ("x.x.", 4), 1000)

    def check(self, node: Node | None = None) -> None:
        """Compares the log with what was written, through each decoder of the node."""
        node = node or self.node
        bounds = wait_for("the partitions", lambda: all(it["state"] == "online" for it in node.partitions(self.name)) and node.partitions(self.name))
        equal([it["log_start"] for it in bounds], self.starts)
        equal([wait_for("the end", functools.partial(node.get, self.route(it)))["end"] for it in range(3)], self.ends)
        for partition, written in enumerate(self.written):
            equal(self.read_pages(node, partition), (written, self.ends[partition]))
            equal(self.read_batches(node, partition), written)
        equal(self.read_with_librdkafka(node), (self.records, self.ends))

    def read_pages(self, node: Node, partition: int, query: str = "limit=30") -> tuple[list[Record], int]:
        """Also returns the last position. Like many clients, it stops at the first empty page."""
        records, position = [], "earliest"
        while True:
            page = node.get(f"{self.path}/partitions/{partition}/records?{query}&from={position}")
            records, position = records + list(map(from_json, page["records"])), page["next"]
            if not page["records"]:
                return records, int(position.split("@")[0])

    def read_batches(self, node: Node, partition: int) -> list[Record]:
        records, end = [], self.starts[partition]
        while end < self.ends[partition]:
            status, _, data = request(node, "GET", f"{self.path}/partitions/{partition}/records?from={end}", headers={"accept": OUR_BATCHES})
            assert status == 200 and data, f"a binary read of partition {partition} at {end} has status {status}: {data!r:.500}"
            while data:
                length, base, codec, count, time, extension, last = HEADER.unpack_from(data)
                # The Rust client refuses batches that do not follow each other.
                equal(base, end)
                payload, data, end = data[HEADER.size + extension : length], data[length:], base + last + 1
                reader = Reader(bytes(cramjam.zstd.decompress(payload)) if codec else payload)
                records += [decode(Reader(reader.read(reader.varint())[1:]), partition, base, time) for _ in range(count)]
        return records

    def read_with_librdkafka(self, node: Node) -> tuple[list[Record], list[int]]:
        """Also returns the offsets at which the partitions ended."""
        settings = {"bootstrap.servers": node.address, "group.id": "unused", "enable.auto.commit": False, "auto.offset.reset": "error"}
        records, ends = [], {}
        with closing(Consumer(settings | {"enable.partition.eof": True, "check.crcs": True, "fetch.wait.max.ms": 20, "log_level": 0})) as consumer:
            consumer.assign([TopicPartition(self.name, it, OFFSET_BEGINNING) for it in range(3)])
            while len(ends) < 3:
                it = consumer.poll(TIMEOUT)
                assert it is not None, f"librdkafka has reached only the ends {ends}"
                if it.error():
                    equal(it.error().code(), KafkaError._PARTITION_EOF)
                    ends[it.partition()] = it.offset()
                else:
                    headers = [[name, text.decode()] for name, text in it.headers()]
                    records.append(Record(it.partition(), it.offset(), it.timestamp()[1], it.key().decode(), it.value().decode(), headers))
            # Quix Streams waits for its position to reach the end, which takes a marker in the last gap.
            equal([max(it.offset, 0) for it in consumer.position([TopicPartition(self.name, it) for it in range(3)])], [ends[it] for it in range(3)])
        return sorted(records, key=lambda it: it.partition), [ends[it] for it in range(3)]


def decode(record: Reader, partition: int, base: int, time: int) -> Record:
    """One record of our own format, without its first byte."""
    offset, timestamp, key = base + record.varint(), time + record.zigzag(), record.read(record.varint() - 1).decode()
    headers = [[record.read(record.varint()).decode() for _ in range(2)] for _ in range(record.varint())]
    return Record(partition, offset, timestamp, key, record.read(record.varint() - 1).decode(), headers)
