"""Schedules: records that the cluster writes on a timetable."""

import builtins
import uuid
from typing import Unpack

from . import _wire
from ._raw_values import plain_json
from ._records import Draft, Position, RecordOptions, decode_position, to_json
from ._time import Duration, duration_text
from ._transport import Transport, path


class AsyncSchedules:
    """Schedule administration."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport

    async def set(
        self,
        name: str,
        topic: str,
        value: object,
        *,
        cron: str | None = None,
        timezone: str | None = None,
        every: Duration | None = None,
        missed: _wire.MissedTimes = "latest",
        encode: bool = False,
        **options: Unpack[RecordOptions],
    ) -> _wire.Schedule:
        """Creates or replaces a schedule with either `cron` or `every`. It is safe to call at every start of a program."""
        interval = None if every is None else duration_text(every)
        settings = to_json({"topic": topic, "cron": cron, "timezone": timezone, "every": interval, "missed": missed, "encode": encode})
        # With the caller's trace context, every future record would join that one trace.
        body = b'{"record":' + plain_json(Draft(value, options, encode).encoded(None)) + b"," + settings[1:]
        schedule: _wire.Schedule = await self._transport.json("PUT", path("schedules", name), body)
        return schedule

    async def describe(self, name: str) -> _wire.Schedule:
        """The schedule's settings, its next and last times, and why it cannot write."""
        schedule: _wire.Schedule = await self._transport.json("GET", path("schedules", name))
        return schedule

    async def pause(self, name: str) -> _wire.Schedule:
        """Stops the schedule until it is resumed."""
        schedule: _wire.Schedule = await self._transport.json("POST", path("schedules", name, "/pause"))
        return schedule

    async def resume(self, name: str) -> _wire.Schedule:
        """Resumes the schedule with its next due time."""
        schedule: _wire.Schedule = await self._transport.json("POST", path("schedules", name, "/resume"))
        return schedule

    async def run(self, name: str) -> Position:
        """Writes the schedule's record now, once."""
        return decode_position(await self._transport.json("POST", path("schedules", name, "/run"), idempotency_key=uuid.uuid4().hex))

    async def delete(self, name: str) -> None:
        """Deletes a schedule. Its records are kept."""
        await self._transport.delete(path("schedules", name))

    async def list(self) -> builtins.list[_wire.Schedule]:
        """All schedules, by name."""
        return await self._transport.list("schedules")
