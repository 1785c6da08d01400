"""Stands before a listener of Apache Kafka, and makes it behave as other versions, products and links do."""

import socket
import struct
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, BinaryIO

from harness import cleanup
from wire import Message, Reader, api_names

# Changes the decoded message in place.
Edit = Callable[[Any], object]


def read_frame(file: BinaryIO) -> bytes:
    if len(prefix := file.read(4)) < 4:
        raise ConnectionError
    return file.read(int.from_bytes(prefix))


def edited(frame: bytes, start: int, name: str, version: int, edit: Edit | None) -> bytes:
    """The body begins at `start`, or after the tags there."""
    if not edit:
        return frame
    message = Message(name, version)
    start += message.flexible and name != "ApiVersionsResponse"
    body = message.read(message.schema, "message", Reader(frame[start:]))
    edit(body)
    return frame[:start] + message.write(message.schema, "message", body)


class Relay:
    def __init__(self, front: str, back: str) -> None:
        self.edits: dict[str, Edit] = {}
        self.bytes_per_second = float("inf")
        self.back = back.split(":")[0], int(back.split(":")[1])
        self.server = cleanup.enter_context(socket.create_server((front.split(":")[0], int(front.split(":")[1]))))
        threading.Thread(target=self.accept, daemon=True).start()

    @contextmanager
    def changing(self, bytes_per_second: float = float("inf"), **edits: Edit) -> Iterator[None]:
        """Each edit is named after its message, such as `MetadataResponse`."""
        self.edits, self.bytes_per_second = edits, bytes_per_second
        try:
            yield
        finally:
            self.edits, self.bytes_per_second = {}, float("inf")

    def accept(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self.carry, args=(self.server.accept()[0],), daemon=True).start()

    def carry(self, client: socket.socket) -> None:
        with suppress(OSError), client, socket.create_connection(self.back) as broker, client.makefile("rb") as requests, broker.makefile("rb") as responses:
            while True:
                frame = read_frame(requests)
                key, version, _, client_id_bytes = struct.unpack_from(">hhih", frame)
                request, response = (api_names()[key] + it for it in ("Request", "Response"))
                frame = edited(frame, 10 + client_id_bytes, request, version, self.edits.get(request))
                broker.sendall(len(frame).to_bytes(4) + frame)
                frame = edited(read_frame(responses), 4, response, version, self.edits.get(response))
                time.sleep(len(frame) / self.bytes_per_second)
                client.sendall(len(frame).to_bytes(4) + frame)
