"""The route that submits jobs and streams their endings: its lines, and what a client learns about the path to it."""

import time
from typing import Any

from ._errors import from_status
from ._http import NoResponse, Request, Response, Stream
from ._records import from_json
from ._transport import Transport

_LATE = 0.1


def first_ids(response: Response, line: bytes) -> list[str]:
    try:
        ids: list[str] = from_json(line)["ids"]
    except (ValueError, KeyError, TypeError):
        raise from_status(f"POST {response.url}", response.status, line.decode(errors="replace")) from None
    return ids


class JobLines:
    """One response that waits."""

    def __init__(self) -> None:
        self.first = b""
        self._stream: Stream | None = None
        self._lines: list[bytes] = []
        self._partial: list[bytes] = []

    async def open(self, transport: Transport, wait: float, request: Request) -> Response:
        """One attempt, up to the first line. The request asks the node to `wait`."""
        began, self._lines, self._partial = time.monotonic(), [], []
        try:
            stream = self._stream = await transport.open(request)
        except BaseException:
            # If a proxy has begun to buffer, a caller whose own timeout is shorter than the wait never sees a response.
            if time.monotonic() - began >= _LATE:
                transport.findings.streams = False
            raise
        if not stream.response.is_success:
            return stream.response
        if not await self._fill(stream):
            raise NoResponse(EOFError("the response has no complete line"), was_sent=True)
        self.first, now = self._lines.pop(0), time.monotonic()
        is_alone = not self._lines and not self._partial and "content-length" not in stream.response.headers
        if now - began >= max(wait if is_alone else 0, _LATE):
            transport.findings.streams = False
        elif is_alone:
            transport.findings.streams = True
        return stream.response

    async def _fill(self, stream: Stream) -> bool:
        while not self._lines:
            if not (chunk := await stream.read()):
                return False
            *lines, rest = chunk.split(b"\n")
            if lines:
                lines[0], self._partial = b"".join([*self._partial, lines[0]]), []
            self._lines += filter(None, lines)
            self._partial += [rest] if rest else []
        return True

    async def read(self) -> list[tuple[Any, int]]:
        """The next lines with their sizes, or none once the response has ended or is broken."""
        try:
            if self._stream is None or not await self._fill(self._stream):
                return []
            lines, self._lines = self._lines, []
            return [(from_json(line), len(line)) for line in lines]
        except (NoResponse, ValueError):
            return []

    async def close(self) -> None:
        if self._stream is not None:
            await self._stream.close()
