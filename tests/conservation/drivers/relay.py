"""A TCP relay in front of each Kafka listener, which can lose a response and repeat a commit."""

import socket
import struct
from contextlib import suppress
from threading import Event, Thread
from typing import BinaryIO

from harness import TIMEOUT, cleanup

PRODUCE, END_TXN = 0, 26


def connect(address: str) -> socket.socket:
    host, port = address.split(":")
    return socket.create_connection((host, int(port)))


def read_frame(stream: BinaryIO) -> bytes:
    length = stream.read(4)
    return length + stream.read(int.from_bytes(length))


def repeat_end_txn(address: str, request: bytes) -> int:
    """Returns the response's error code."""
    with connect(address) as connection:
        connection.settimeout(TIMEOUT)
        connection.sendall(request)
        [version] = struct.unpack_from(">h", request, 6)
        return struct.unpack_from(">h", read_frame(connection.makefile("rb")), 12 if version < 3 else 13)[0]


class Relay:
    def __init__(self) -> None:
        self.on_loss: Event | None = None
        self.last_end_txn = b""

    def lose_next_produce_response(self) -> Event:
        """The event is set once the node has responded and the connection is cut."""
        event = self.on_loss = Event()
        return event

    def listen(self, target: str) -> str:
        """Returns the address that leads to `target`."""
        listener = cleanup.enter_context(socket.create_server(("127.0.0.1", 0)))
        cleanup.callback(listener.shutdown, socket.SHUT_RDWR)

        def accept() -> None:
            with suppress(OSError):
                while True:
                    Thread(target=self.forward_requests, args=(listener.accept()[0], target), daemon=True).start()

        Thread(target=accept, daemon=True).start()
        return f"127.0.0.1:{listener.getsockname()[1]}"

    def forward_requests(self, client: socket.socket, target: str) -> None:
        with suppress(OSError), client, connect(target) as node, client.makefile("rb") as requests:
            losses: list[Event] = []
            for connection in (client, node):
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            Thread(target=self.forward_responses, args=(node, client, losses), daemon=True).start()
            while request := read_frame(requests):
                api = int.from_bytes(request[4:6])
                if api == END_TXN:
                    self.last_end_txn = request
                elif api == PRODUCE and (loss := self.on_loss):
                    self.on_loss = None
                    losses.append(loss)
                node.sendall(request)
            node.shutdown(socket.SHUT_RDWR)

    @staticmethod
    def forward_responses(node: socket.socket, client: socket.socket, losses: list[Event]) -> None:
        with suppress(OSError):
            while (data := node.recv(65536)) and not losses:
                client.sendall(data)
        with suppress(OSError):
            client.shutdown(socket.SHUT_RDWR)
        for loss in losses:
            loss.set()
