"""Minimal HTTP and Kafka clients. They leave the CPU to the node, and never retry, so that every refusal shows."""

import asyncio
import json
import struct
from typing import Any, Self

from harness import TIMEOUT
from wire import Reader, batch

PRODUCE, SASL_HANDSHAKE, INIT_PRODUCER_ID, SASL_AUTHENTICATE = 0, 17, 22, 36


class Connection:
    def __init__(self, address: str, credential: str) -> None:
        self.address, self.credential = address.removeprefix("http://"), credential

    async def __aenter__(self) -> Self:
        self.reader, self.writer = await asyncio.open_connection(*self.address.split(":"), limit=1 << 20)
        # Otherwise asyncio allocates 256 KiB for every read.
        self.writer.transport.max_size = 32 * 1024
        return self

    async def __aexit__(self, *_: object) -> None:
        self.writer.close()


class Http(Connection):
    async def begin(self, method: str, path: str, body: bytes = b"", headers: str = "") -> bytes:
        """Sends a request, and returns the head of its successful response."""
        headers += f"host: {self.address}\r\nauthorization: Bearer {self.credential}\r\ncontent-type: application/json\r\n"
        self.writer.write(f"{method} {path} HTTP/1.1\r\n{headers}content-length: {len(body)}\r\n\r\n".encode() + body)
        head = (await self.reader.readuntil(b"\r\n\r\n")).lower()
        assert head.startswith(b"http/1.1 2"), f"{method} {path} was refused: {(await self.body(head)).decode()}"
        return head

    async def body(self, head: bytes) -> bytes:
        if b"transfer-encoding: chunked" not in head:
            return await self.reader.readexactly(int(head.partition(b"content-length:")[2].partition(b"\r")[0] or 0))
        chunks = []
        while chunk := (await self.reader.readexactly(int(await self.reader.readuntil(b"\n"), 16) + 2))[:-2]:
            chunks.append(chunk)
        return b"".join(chunks)

    async def write(self, path: str, body: bytes, key: str) -> bytes:
        return await self.body(await self.begin("POST", path, body, f"idempotency-key: {key}\r\n"))

    async def call(self, method: str, path: str, **fields: object) -> Any:
        head = await self.begin(method, path, json.dumps(fields).encode() if fields else b"")
        return json.loads(await self.body(head) or "null")


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def blob(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


class Kafka(Connection):
    async def call(self, api: int, version: int, body: bytes) -> Reader:
        self.writer.write(blob(struct.pack(">hhi", api, version, 0) + string("month") + body))
        length, _correlation_id = struct.unpack(">ii", await self.reader.readexactly(8))
        return Reader(await self.reader.readexactly(length - 4))

    async def log_in(self) -> None:
        await self.call(SASL_HANDSHAKE, 1, string("PLAIN"))
        error = (await self.call(SASL_AUTHENTICATE, 0, blob(f"\0admin\0{self.credential}".encode()))).fixed("h")
        assert not error, f"SaslAuthenticate was refused with {error}"

    async def produce_with_new_id(self, topic: str, partitions: int, record: tuple) -> None:
        """Writes the record to every partition."""
        _throttle, error, producer, epoch = (await self.call(INIT_PRODUCER_ID, 0, struct.pack(">hi", -1, 60_000))).fixed("ihqh")
        assert not error, f"InitProducerId was refused with {error}"
        records = blob(batch(record, producer=(producer, epoch, 0)))
        topics = struct.pack(">i", 1) + string(topic) + struct.pack(">i", partitions)
        batches = b"".join(struct.pack(">i", partition) + records for partition in range(partitions))
        # No transactional id, and acks=all.
        response = await self.call(PRODUCE, 3, struct.pack(">hhi", -1, -1, TIMEOUT * 1000) + topics + batches)
        response.seek(len(topics))
        for _ in range(partitions):
            _partition, error, _offset, _append_time = response.fixed("ihqq")
            assert not error, f"Produce was refused with {error}"
