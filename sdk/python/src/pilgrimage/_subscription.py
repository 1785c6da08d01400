"""Push subscriptions."""

from datetime import timedelta
from typing import Any, Unpack

from . import _wire
from ._messages import AsyncMessages
from ._time import duration_text, start_text


class AsyncSubscription(AsyncMessages):
    """A push subscription, which sends the records of its topics to an HTTP endpoint."""

    async def configure(self, **settings: Unpack[_wire.SubscriptionPatch]) -> _wire.Subscription:
        """Creates the subscription, or changes the given settings. Only the response that creates it has its `secret`."""
        body: dict[str, Any] = dict(settings)
        for name in ("timeout", "backoff", "max_backoff", "give_up_after"):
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
        subscription: _wire.Subscription = await self._transport.json("PUT", self._route, body)
        return subscription

    async def describe(self) -> _wire.Subscription:
        """The settings, the state and the record counts."""
        subscription: _wire.Subscription = await self._transport.json("GET", self._route)
        return subscription
