"""Queues."""

from collections.abc import Callable, Iterable
from datetime import datetime
from typing import Any, Unpack

from . import _wire
from ._handlers import Stop, TaskRunner
from ._locks import release, renewal, snooze
from ._messages import AsyncMessages
from ._outcomes import Retry, Snooze, shortened
from ._records import Message, decode_message
from ._time import Duration, duration_fields, duration_text, seconds, start_text
from ._transport import Transport, path
from ._worker import Worker

Held = Message | str | Iterable[Message | str]
"""An acquired message, its token, or several of either."""


def _tokens(messages: Held) -> list[str]:
    return [message if isinstance(message, str) else message.token for message in ([messages] if isinstance(messages, Message | str) else messages)]


class AsyncQueueCalls(AsyncMessages):
    """The methods of a queue that run no handler."""

    def __init__(self, transport: Transport, name: str) -> None:
        super().__init__(transport, path("queues", name))

    async def configure(self, *, force: bool = False, **settings: Unpack[_wire.QueuePatch]) -> _wire.QueueSettings:
        """Creates the queue, or changes the given settings. Removing a topic with unfinished messages needs `force`."""
        body: dict[str, Any] = dict(settings)
        for name in body.keys() & {"lock", "backoff", "max_backoff"}:
            body[name] = duration_text(body[name])
        if "start" in settings:
            body["start"] = start_text(settings["start"])
        queue: _wire.QueueSettings = await self._transport.json("PUT", self._route, body, query={"force": force})
        return queue

    async def describe(self) -> _wire.Queue:
        """The settings and the message counts."""
        queue: _wire.Queue = await self._transport.json("GET", self._route)
        return queue

    async def acquire(self, *, limit: int = 1, wait: Duration = 0, lock: Duration | None = None, decode: bool = False) -> list[Message]:
        """Takes up to `limit` messages, and waits up to `wait` for the first. Unlike `work`, it neither renews nor acknowledges them."""
        body, timeout = {"max": limit, **duration_fields(wait=wait, lock=lock)}, seconds(wait) + self._transport.timeout
        acquired: _wire.Acquired = await self._transport.json("POST", f"{self._route}/acquire", body, query={"decode": decode}, extra_headers=self._transport.page_headers, timeout=timeout)
        return [decode_message(message) for message in acquired["messages"]]

    async def accept(self, messages: Held) -> list[str]:
        """Finishes acquired messages. Returns the tokens whose locks were lost, as `release`, `snooze`, `reject` and `renew` do."""
        return await self._acknowledge({"accept": _tokens(messages)})

    async def release(self, messages: Held, *, delay: Duration | datetime | None = None, reason: str | None = None) -> list[str]:
        """Has acquired messages delivered again, as `Retry` does."""
        retry = Retry(delay, reason=reason)
        return await self._acknowledge({"release": [release(token, retry) for token in _tokens(messages)]})

    async def snooze(self, messages: Held, *, delay: Duration | datetime = 0, whole_key: bool = False) -> list[str]:
        """Has acquired messages delivered again without using up a delivery, as `Snooze` does."""
        outcome = Snooze(delay, whole_key=whole_key)
        return await self._acknowledge({"snooze": [snooze(token, outcome) for token in _tokens(messages)]})

    async def reject(self, messages: Held, reason: str = "") -> list[str]:
        """Makes acquired messages dead letters."""
        return await self._acknowledge({"reject": [{"token": token, "reason": shortened(reason)} for token in _tokens(messages)]})

    async def renew(self, messages: Held, lock: Duration) -> list[str]:
        """Keeps acquired messages locked for `lock` from now."""
        return await self._acknowledge({"renew": [renewal(token, lock) for token in _tokens(messages)]})

    async def _acknowledge(self, request: _wire.AcknowledgeRequest) -> list[str]:
        if not any(request.values()):
            return []
        with self._transport.writing():
            response: _wire.Acknowledged = await self._transport.json("POST", f"{self._route}/acknowledge", request, timeout=self._transport.timeout, admitted=True)
        return response["lost"]


class AsyncQueue(AsyncQueueCalls):
    """A queue, which hands out the records of its topics one message at a time."""

    async def work(
        self, handler: Callable[[Message], object], *, concurrency: int = 1, decode: bool = False, stop: Stop | None = None, lock: Duration | None = None
    ) -> None:
        """Calls `handler` for up to `concurrency` messages at once, until `stop` is set, the client is closed or the task is cancelled.

        A message is accepted when its handler returns. `Reject` makes it a dead letter; `Retry` or any other exception
        releases it for another attempt. `lock` replaces the queue's setting: how long a message stays locked if this worker dies.
        """
        runner = TaskRunner(self._transport, handler, stop)
        await runner.run(Worker(self._route, runner, concurrency, decode, lock).run)
