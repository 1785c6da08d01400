"""Messages between a worker and its child processes. They are plain data, and both ends run the same interpreter."""

import marshal
import socket
import threading
from contextlib import suppress
from typing import Any

from ._outcomes import Outcome, Reject, Retry, Snooze

_LENGTH_BYTES = 8


class Channel:
    """One thread receives, and any can send."""

    def __init__(self, connection: socket.socket) -> None:
        connection.setblocking(True)
        self.socket, self._reader, self._mutex = connection, connection.makefile("rb"), threading.Lock()

    def send(self, *message: Any) -> None:
        data = marshal.dumps(message)
        with self._mutex:
            self.socket.sendall(len(data).to_bytes(_LENGTH_BYTES) + data)

    def receive(self) -> Any:
        """Returns `None` once the channel has ended."""
        with suppress(OSError, EOFError):
            return marshal.loads(self._reader.read(int.from_bytes(self._reader.read(_LENGTH_BYTES))))
        return None

    def interrupt(self) -> None:
        """Ends the channel for both sides, and for a thread that waits on it."""
        with suppress(OSError):
            self.socket.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self._reader.close()
        self.socket.close()


def encode_outcome(outcome: Outcome) -> tuple[object, ...]:
    if isinstance(outcome, Snooze):
        return "snooze", float(outcome.delay), outcome.whole_key, outcome.reason
    if isinstance(outcome, Reject):
        return "reject", str(outcome), outcome._stack
    return "retry", None if outcome.delay is None else float(outcome.delay), outcome.reason, outcome._stack


def decode_outcome(kind: str, *fields: Any) -> Outcome:
    if kind == "snooze":
        return Snooze(fields[0], whole_key=fields[1], reason=fields[2])
    outcome = Reject(fields[0]) if kind == "reject" else Retry(fields[0], reason=fields[1])
    outcome._stack = fields[-1]
    return outcome
