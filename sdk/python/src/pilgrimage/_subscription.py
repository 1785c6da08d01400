"""Push subscriptions."""

import builtins
from datetime import timedelta
from typing import Any, Unpack
from urllib.parse import quote

from . import _wire
from ._messages import _PAGE_MAX, AsyncMessages
from ._time import Duration, Start, duration_fields, duration_text, start_text
from ._transport import Transport

# A node waits up to 10 s for its turn to send, and up to 30 s for the endpoint.
_SEND_TIMEOUT = 45.0


class AsyncSubscription(AsyncMessages):
    """A push subscription, which sends the records of its topics to an HTTP endpoint."""

    async def configure(self, *, force: bool = False, **settings: Unpack[_wire.SubscriptionPatch]) -> _wire.Subscription:
        """Creates the subscription, or changes the given settings. Only the response that creates it has its `secret`.

        `filter` and `topics` replace the old ones. Dropping a condition, or a topic with undelivered records, needs `force`.
        """
        body: dict[str, Any] = dict(settings)
        for name in ("timeout", "backoff", "max_backoff", "give_up_after", "pause_after"):
            # The settings may be a description with changes, which has these durations in milliseconds.
            if name not in body and isinstance(body.get(f"{name}_ms"), timedelta):
                body[name] = body[f"{name}_ms"]
            if name not in body:
                continue
            body.pop(f"{name}_ms", None)
            if body[name] != "never":
                body[name] = duration_text(body[name])
        if "start" in settings:
            body["start"] = start_text(settings["start"])
        subscription: _wire.Subscription = await self._transport.json("PUT", self._route, body, query={"force": force})
        return subscription

    async def describe(self) -> _wire.Subscription:
        """The settings, the state and the record counts."""
        subscription: _wire.Subscription = await self._transport.json("GET", self._route)
        return subscription

    async def attempts(self, *, limit: int = 100, message: str | None = None, failed: bool | None = None, since: Start | None = None) -> list[_wire.DeliveryAttempt]:
        """The newest `limit` kept attempts, newest first. `message` is `TOPIC/PARTITION:OFFSET`, and `failed` chooses by outcome."""
        found: list[_wire.DeliveryAttempt] = []
        wanted = {"message": message, "failed": None if failed is None else str(failed).lower(), "since": None if since is None else start_text(since)}
        token = None
        while True:
            query = {**wanted, "limit": min(limit - len(found), _PAGE_MAX), "page_token": token}
            page: _wire.DeliveryAttempts = await self._transport.json("GET", f"{self._route}/attempts", query=query)
            found += page["attempts"]
            if not (token := page.get("next_page_token")) or len(found) >= limit:
                return found

    async def resend(self, topic: str, partition: int, offset: int) -> _wire.DeliveryAttempt:
        """Sends one finished record again, and returns the attempt. Raises `ConflictError` if it is pending, cancelled or excluded."""
        route = f"{self._route}/messages/{quote(topic, safe='')}/{partition:d}/{offset:d}/resend"
        attempt: _wire.DeliveryAttempt = await self._transport.json("POST", route, idempotent=False, timeout=_SEND_TIMEOUT)
        return attempt

    async def replay(self, since: Start) -> None:
        """Sends all records again since a time, a `timedelta` ago, or `earliest`."""
        await self._transport.json("POST", f"{self._route}/replay", {"since": start_text(since)}, idempotent=False)

    async def retry(self) -> None:
        """Ends all backoffs and the endpoint's `Retry-After`, so that the waiting records are sent now."""
        await self._transport.json("POST", f"{self._route}/retry", idempotent=False)

    async def test(self) -> _wire.DeliveryAttempt:
        """Sends a test event, and returns the attempt, which has an `error` unless the endpoint accepted it."""
        attempt: _wire.DeliveryAttempt = await self._transport.json("POST", f"{self._route}/test", idempotent=False, timeout=_SEND_TIMEOUT)
        return attempt

    async def rotate_secret(self, *, overlap: Duration | None = None, secret: str | None = None) -> str:
        """Returns the new signing secret, which is `secret` or a random one. The old one signs too for `overlap`, by default 24 hours."""
        body = duration_fields(overlap=overlap) | ({} if secret is None else {"secret": secret})
        rotated = await self._transport.json("POST", f"{self._route}/rotate-secret", body, idempotent=False)
        return secret or str(rotated["secret"])

    async def delete(self) -> None:
        """Deletes the subscription. Its pending records are not sent."""
        await self._transport.delete(self._route)


class AsyncSubscriptions:
    """The push subscriptions of a cluster."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport

    async def list(self, *, state: _wire.SubscriptionState | None = None) -> builtins.list[_wire.Subscription]:
        """The subscriptions that the caller may describe, by name. With `state`, only those in that state."""
        return await self._transport.list("subscriptions", state=state)
