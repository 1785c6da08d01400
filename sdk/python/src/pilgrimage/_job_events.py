"""Follows the server-sent events of a job."""

from typing import Any, Literal, NamedTuple

from ._errors import from_problem
from ._http import NoResponse, Request, Response, Stream
from ._job_info import decode_job
from ._records import from_json
from ._transport import Transport, log

_HEARTBEAT_INTERVAL = 15
_RECONNECT_BACKOFF = 0.5
# A node converts a due time between its clocks for each reader.
_DUE_TOLERANCE_MS = 1000


class JobEvent(NamedTuple):
    """`start` has the number of an attempt, and voids all earlier progress. `progress` has one reported value, and `end` the `Job`."""

    type: Literal["start", "progress", "end"]
    value: Any


class JobStateEvent(NamedTuple):
    """`retrying` has a dict with the `attempt` that is over, and when the next is `due`. `resumed` has the number of an attempt that goes on after all."""

    type: Literal["retrying", "resumed"]
    value: Any


class EventReader:
    """Reconnects after the last event that it has read, so it neither skips nor repeats one."""

    def __init__(self, transport: Transport, route: str, states: bool) -> None:
        self._transport, self._route, self._states = transport, route, states
        # A node repeats this event after a reconnect.
        self._last_retrying: dict[str, int] | None = None
        self._headers, self._pending = {"accept": "text/event-stream"}, b""
        self._stream: Stream | None = None
        self.ended = False

    async def _open(self, request: Request) -> Response:
        stream = await self._transport.open(request._replace(headers=request.headers | self._headers))
        self._stream, self._pending = stream if stream.response.is_success else None, b""
        return stream.response

    async def close(self) -> None:
        if self._stream is not None:
            await self._stream.close()

    async def read(self) -> list[JobEvent | JobStateEvent]:
        transport = self._transport
        transport.check_open()
        while self._stream is None:
            await transport.request("GET", self._route, timeout=_HEARTBEAT_INTERVAL + transport.timeout, until=lambda: False, send=self._open)
        while b"\n\n" not in self._pending:
            try:
                chunk = await self._stream.read()
            except NoResponse as error:
                log.info("GET %s: %s; reconnecting", self._route, error)
                chunk = b""
            if not chunk:
                self._stream = None
                await transport.sleep(_RECONNECT_BACKOFF)
                return []
            self._pending += chunk
        blocks, _, self._pending = self._pending.rpartition(b"\n\n")
        return [event for block in blocks.split(b"\n\n") if (event := self._parse(block))]

    def _is_repeated(self, retrying: dict[str, int]) -> bool:
        last = self._last_retrying
        return last is not None and last["attempt"] == retrying["attempt"] and abs(last["due"] - retrying["due"]) <= _DUE_TOLERANCE_MS

    def _parse(self, block: bytes) -> JobEvent | JobStateEvent | None:
        fields = {name: value for name, _, value in (line.partition(b": ") for line in block.split(b"\n"))}
        if b"id" in fields:
            self._headers["last-event-id"] = fields[b"id"].decode()
        data = from_json(fields.get(b"data") or b"null")
        match fields.get(b"event"):
            case b"start":
                return JobEvent("start", data["attempt"])
            case b"progress":
                return JobEvent("progress", data)
            case b"retrying" if self._states and not self._is_repeated(data):
                self._last_retrying = dict(data)
                return JobStateEvent("retrying", data)
            case b"resumed" if self._states:
                self._last_retrying = None
                return JobStateEvent("resumed", data["attempt"])
            case b"end":
                self.ended = True
                return JobEvent("end", decode_job(data))
            case b"problem" if not data["retryable"]:
                raise from_problem(f"GET {self._route}", data)
        return None
