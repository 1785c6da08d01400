"""Single writes, which share requests when they are concurrent."""

import time
import uuid
from collections.abc import Awaitable, Callable, Hashable
from typing import Any

from ._errors import PilgrimageError
from ._gathering import ALONE, Batch, Lane, Write
from ._raw_values import Serialised
from ._records import Draft, Position, decode_position
from ._scopes import Scope
from ._sender import append_counting
from ._spread import Spread
from ._trace import current_trace
from ._transport import Transport, path

_MAX_LANES = 1024

Append = Callable[..., Awaitable[list[Any]]]
"""Takes records, their idempotency `key` and the options of `Transport.request`, and returns a result for each record."""


class _Lanes:
    def __init__(self, scope: Scope) -> None:
        self._leader_timeout = scope.leader_timeout
        self._lanes: dict[Hashable, Lane] = {}

    def get(self, name: Hashable) -> Lane:
        if name not in self._lanes:
            if len(self._lanes) >= _MAX_LANES:
                # Its calls keep it until they end.
                del self._lanes[next(iter(self._lanes))]
            self._lanes[name] = Lane(self._leader_timeout)
        return self._lanes[name]

    async def close(self) -> None:
        pass


async def publish(transport: Transport, topic: str, draft: Draft, encode: bool, key: str | None, expected_offset: int | None) -> Position:
    route = path("topics", topic)
    scope = await transport.enter()

    async def send(records: list[Serialised], **options: Any) -> list[Any]:
        count = ""
        try:
            positions, count = await append_counting(transport, route, records, encode, expected_offset=expected_offset, **options)
            return positions
        finally:
            with scope.mutex:
                spread.on_request_end(count)

    try:
        with scope.mutex:
            spread = scope.part(_Lanes).get((route, encode)).spread
        name = (route, encode) if expected_offset is None else None
        return decode_position(await write(transport, scope, name, send, draft, key, None if draft.is_bound else spread))
    finally:
        scope.leave()


def check_key(key: str | None) -> None:
    if key is not None and not (isinstance(key, str) and key and key.isascii() and key.isprintable() and key == key.strip()):
        raise ValueError("an idempotency key must be printable ASCII, without white space around it")


async def write(transport: Transport, scope: Scope, name: Hashable | None, send: Append, draft: Draft, key: str | None, spread: Spread | None = None) -> Any:
    """Returns what `send` returns for the record, or else its position. Calls with the same `name` and no `key` can share a request.

    Jobs have no `spread`, because a queue delivers those of one partition side by side.
    """
    # In the request's headers, the trace context may differ when the call is repeated under the same key.
    call = Write(draft, current_trace(), scope.signal())
    check_key(key)
    with transport.writing():
        return await _send(transport, scope, name, send, call, key, spread)


async def _send(transport: Transport, scope: Scope, name: Hashable | None, send: Append, call: Write, key: str | None, spread: Spread | None) -> Any:
    if key is not None or name is None or not transport.may_share:
        return await _send_alone(send, call, key)
    if spread is not None and not spread.partitions:
        with scope.mutex:
            pause = spread.pause(call.signal, time.monotonic())
        if pause:
            await call.signal.wait(pause)
        if not spread.partitions:
            return await _send_alone(send, call, None)
    with scope.mutex:
        call.partition = None if spread is None else spread.choose()
        lane = scope.part(_Lanes).get(name)
        batch = lane.join(call, time.monotonic())
    if batch is not None:
        await _take_part(transport, scope, lane, batch, call, send)
    if batch is None or call.result is ALONE:
        return await _send_alone(send, call, None, gives_up=lambda error: lane.attempt_failed(error, time.monotonic()))
    if isinstance(call.result, PilgrimageError):
        raise call.result
    return call.result


async def _send_alone(send: Append, call: Write, key: str | None, **options: Any) -> Any:
    [result] = await send([call.draft.encoded(None)], key=key or uuid.uuid4().hex, trace=call.trace, admitted=True, **options)
    return result


async def _take_part(transport: Transport, scope: Scope, lane: Lane, batch: Batch, call: Write, send: Append) -> None:
    own = batch
    try:
        if batch.leader is call:
            await call.signal.tick()
        while True:
            with scope.mutex:
                if call.result is not None:
                    return
                now, began = time.monotonic(), own.began
                pause = lane.turn(own, call, now)
                if pause == 0 and own.leader is not call:
                    own = batch.copy_for(call)
            if pause:
                await call.signal.wait(pause)
                continue
            await _lead(scope, lane, own, send, None if began is None else max(began + transport.retry_for - now, 0))
            # After a stall of the node, the leader has its response as soon as a copy has.
            if own is not batch and batch.calls and isinstance(call.result, dict | str) and time.monotonic() - now < scope.leader_timeout / 2:
                scope.note_blocked_caller()
    finally:
        with scope.mutex:
            lane.leave(batch, call)


async def _lead(scope: Scope, lane: Lane, batch: Batch, send: Append, retry_for: float | None) -> None:
    is_handled = False

    def gives_up(error: PilgrimageError) -> bool:
        nonlocal is_handled
        with scope.mutex:
            lane.attempt_failed(error, time.monotonic())
            is_handled = batch.attempt_failed(error)
        return is_handled

    try:
        results = await send(
            batch.records,
            key=batch.key,
            trace=batch.trace,
            admitted=True,
            uncertain=batch.uncertain,
            shared=len(batch.records) > 1,
            retry_for=retry_for,
            gives_up=gives_up,
        )
    except PilgrimageError as error:
        if not is_handled:
            with scope.mutex:
                batch.fail(error)
    else:
        with scope.mutex:
            lane.is_mocked |= not batch.stored(results)
