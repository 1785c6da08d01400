"""Sends any version of any Kafka request. The layouts are read from the schemas in the Java client's jar."""

import functools
import gzip
import io
import json
import re
import socket
import ssl
import struct
import zipfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from harness import TIMEOUT, build, cleanup, equal

FORMATS = {"bool": "?", "int8": "b", "int16": "h", "uint16": "H", "int32": "i", "int64": "q", "float64": "d", "uuid": "16s"}
NO_ID = bytes(16)
# Attributes of a batch.
TRANSACTIONAL, CONTROL = 16, 32


@functools.cache
def schemas() -> dict[str, Any]:
    (path,) = Path(build("java").split(":")[1]).parent.glob("kafka-clients-*.jar")
    with zipfile.ZipFile(path) as jar:
        names = (name for name in jar.namelist() if re.fullmatch(r"common/message/\w+\.json", name))
        return {Path(name).stem: json.loads(re.sub(r"(?m)^\s*//.*", "", jar.read(name).decode())) for name in names}


def api_names() -> dict[int, str]:
    return {schema["apiKey"]: name.removesuffix("Request") for name, schema in schemas().items() if schema["type"] == "request"}


def covers(versions: str, version: int) -> bool:
    bounds = versions.replace("+", "-999").split("-")
    return versions != "none" and int(bounds[0]) <= version <= int(bounds[-1])


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def zigzag(number: int) -> bytes:
    return varint(number << 1 ^ number >> 63)


class Reader(io.BytesIO):
    def fixed(self, layout: str) -> Any:
        values = struct.unpack(">" + layout, self.read(struct.calcsize(">" + layout)))
        return values if values[1:] else values[0]

    def varint(self) -> int:
        byte = self.fixed("B")
        return byte if byte < 128 else byte & 127 | self.varint() << 7

    def zigzag(self) -> int:
        number = self.varint()
        return number >> 1 ^ -(number & 1)

    def blob(self) -> bytes | None:
        return None if (length := self.zigzag()) < 0 else self.read(length)

    def skip_tags(self) -> None:
        for _ in range(self.varint()):
            self.varint()
            self.read(self.varint())


class Message:
    """One version of a message. Fields of other versions are left out, as are tagged fields, which are optional."""

    def __init__(self, name: str, version: int) -> None:
        self.schema, self.version = schemas()[name], version
        self.flexible = covers(self.schema["flexibleVersions"], version)

    def members(self, field: Any, kind: str) -> list[Any]:
        return (field if "fields" in field else next(it for it in self.schema["commonStructs"] if it["name"] == kind))["fields"]

    def has(self, field: Any) -> bool:
        return covers(field["versions"], self.version) and "tag" not in field

    def nullable(self, field: Any) -> bool:
        return covers(field.get("nullableVersions", "none"), self.version)

    def default(self, field: Any) -> Any:
        if field["type"] in FORMATS:
            text = str(field.get("default", 0)).lower()
            return NO_ID if field["type"] == "uuid" else text == "true" if field["type"] == "bool" else int(text, 0)
        return None if self.nullable(field) else ""

    def write(self, field: Any, kind: str, value: Any) -> bytes:
        if kind in FORMATS:
            return struct.pack(">" + FORMATS[kind], value)
        if isinstance(value, dict):
            members = self.members(field, kind)
            equal(value.keys() - {it["name"] for it in members}, set())
            parts = (self.write(it, it["type"], value.get(it["name"], self.default(it))) for it in members if self.has(it))
            return b"".join(parts) + b"\0" * self.flexible
        value = value.encode() if isinstance(value, str) else value
        length = -1 if value is None else len(value)
        head = varint(length + 1) if self.flexible else struct.pack(">h" if kind == "string" else ">i", length)
        return head + (b"".join(self.write(field, kind[2:], it) for it in value) if isinstance(value, list) else value or b"")

    def read(self, field: Any, kind: str, reader: Reader) -> Any:
        if kind in FORMATS:
            return reader.fixed(FORMATS[kind])
        if kind in ("string", "bytes", "records") or kind.startswith("[]"):
            length = reader.varint() - 1 if self.flexible else reader.fixed("h" if kind == "string" else "i")
            if length < 0:
                assert self.nullable(field), f"{field['name']} of {self.schema['name']} {self.version} is null"
                return None
            if kind.startswith("[]"):
                return [self.read(field, kind[2:], reader) for _ in range(length)]
            return {"string": bytes.decode, "bytes": bytes, "records": read_records}[kind](reader.read(length))
        if kind == field["type"] and self.nullable(field) and reader.fixed("b") < 0:
            return None
        value = {it["name"]: self.read(it, it["type"], reader) for it in self.members(field, kind) if self.has(it)}
        if self.flexible:
            reader.skip_tags()
        return value


class Connection:
    def __init__(self, address: str, tls: bool = False) -> None:
        host, port = address.split(":")
        self.socket = socket.create_connection((host, int(port)), TIMEOUT)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = ssl.create_default_context(cafile="tls/ca.pem").wrap_socket(self.socket, server_hostname=host)
        self.input = cleanup.enter_context(cleanup.enter_context(self.socket).makefile("rb"))

    def send(self, api: str, version: int, fields: dict[str, Any]) -> None:
        message = Message(api + "Request", version)
        frame = struct.pack(">hhih4s", message.schema["apiKey"], version, 7, 4, b"test") + b"\0" * message.flexible
        frame += message.write(message.schema, "request", fields)
        self.socket.sendall(struct.pack(">i", len(frame)) + frame)

    def receive(self, api: str, version: int) -> Any:
        """Returns None if the broker closed the connection."""
        if not (length := self.input.read(4)):
            return None
        message, reader = Message(api + "Response", version), Reader(self.input.read(int.from_bytes(length, "big")))
        equal(reader.fixed("i"), 7)
        if message.flexible and api != "ApiVersions":
            reader.skip_tags()
        response = message.read(message.schema, "response", reader)
        equal(reader.read(), b"")
        return response

    def call(self, api: str, version: int, **fields: Any) -> Any:
        self.send(api, version, fields)
        return self.receive(api, version)


CRC_TABLE = [functools.reduce(lambda crc, _: crc >> 1 ^ 0x82F63B78 * (crc & 1), range(8), byte) for byte in range(256)]


@functools.cache
def crc32c(data: bytes) -> int:
    return functools.reduce(lambda crc, byte: CRC_TABLE[(crc ^ byte) & 255] ^ crc >> 8, data, 0xFFFFFFFF) ^ 0xFFFFFFFF


def batch(
    *records: Any,
    attributes: int = 0,
    producer: tuple[int, int, int] = (-1, -1, -1),
    span: range | None = None,
    offsets: Sequence[int] = (),
    compress: Callable[[bytes], bytes] = bytes,
) -> bytes:
    """Each record is (timestamp, key, value, headers), and `producer` is (id, epoch, sequence). Attribute 1 is gzip, and other codecs need `compress`.

    A batch from a log has a `span` of offsets. If it is compacted, its records have only some of those `offsets`.
    """

    def blob(data: bytes | None) -> bytes:
        return zigzag(-1) if data is None else zigzag(len(data)) + data

    times, body = [record[0] for record in records] or [-1], b""
    span = span or range(len(records))
    for offset, (time, key, value, headers) in zip(offsets or span, records, strict=False):
        pairs = b"".join(blob(name) + blob(content) for name, content in headers)
        body += blob(b"\0" + zigzag(time - times[0]) + zigzag(offset - span.start) + blob(key) + blob(value) + zigzag(len(headers)) + pairs)
    checked = struct.pack(">hiqqqhii", attributes, len(span) - 1, times[0], max(times), *producer, len(records))
    checked += gzip.compress(body, mtime=0) if attributes == 1 else compress(body)
    return struct.pack(">qiibI", span.start, len(checked) + 9, -1, 2, crc32c(checked)) + checked


def read_records(data: bytes) -> list[Any]:
    """The records and markers, however they are batched and compressed."""
    reader, records = Reader(data), []
    while len(data) - reader.tell() >= 61:
        base, length, epoch, _, crc = reader.fixed("qiibI")
        if len(checked := reader.read(length - 9)) < length - 9:
            break
        equal(crc32c(checked), crc)
        attributes, _, first_time, *_, count = Reader(checked).fixed("hiqqqhii")
        body = Reader(gzip.decompress(checked[40:]) if attributes & 7 else checked[40:])
        for _ in range(count):
            record = Reader(body.blob()[1:])
            time, offset, key, value = first_time + record.zigzag(), base + record.zigzag(), record.blob(), record.blob()
            headers = tuple((record.blob(), record.blob()) for _ in range(record.zigzag()))
            content = {"Marker": key} if attributes & CONTROL else {"Content": ("appended" if attributes & 8 else time, key, value, headers)}
            records.append({"Offset": offset, "LeaderEpoch": epoch} | content)
    return records
