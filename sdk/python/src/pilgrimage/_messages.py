"""What queues and push subscriptions have in common."""

from collections.abc import Iterable
from urllib.parse import quote

from . import _wire
from ._keys import WaitingKeys, decode_keys
from ._records import Delayed, Record, decode_delayed, decode_record
from ._transport import Transport

_PAGE_MAX = 1000


class AsyncMessages:
    """The pause, keys, single messages and dead letters of a queue or a push subscription."""

    def __init__(self, transport: Transport, route: str) -> None:
        self._transport, self._route = transport, route

    async def pause(self) -> None:
        """Stops deliveries until `resume`. Writes and acknowledgements continue, and a queue looks empty to its workers."""
        await self._transport.json("POST", f"{self._route}/pause")

    async def resume(self) -> None:
        """Ends a pause."""
        await self._transport.json("POST", f"{self._route}/resume")

    async def keys(self) -> WaitingKeys:
        """The 100 keys with the most waiting messages in a fair queue or subscription, and the limits that hold them back."""
        return decode_keys(await self._transport.json("GET", f"{self._route}/keys"))

    async def cancel(self, topic: str, partition: int, offset: int) -> None:
        """Cancels a waiting or delayed message. Raises `ConflictError` if it is in flight, and `NotFoundError` if it is finished."""
        await self._transport.json("DELETE", f"{self._route}/messages/{quote(topic, safe='')}/{partition:d}/{offset:d}")

    async def delayed(self, *, limit: int = 100, key: str | bytes | None = None) -> list[Delayed]:
        """The first `limit` delayed messages, by topic, partition and offset. With `key`, only those of that key."""
        found: list[Delayed] = []
        token = None
        while True:
            query = {"limit": min(limit - len(found), _PAGE_MAX), "page_token": token, "key": key}
            page: _wire.DelayedMessages = await self._transport.json("GET", f"{self._route}/delayed", query=query)
            found += map(decode_delayed, page["messages"])
            if not (token := page.get("next_page_token")) or len(found) >= limit:
                return found

    async def dead_letters(self, *, limit: int = 100, decode: bool = False, key: str | bytes | None = None) -> list[Record]:
        """The newest dead letters, or the pending ones of `key`. Their `dead-letter-*` headers say where from and why. Only a queue can `decode`."""
        query = {"limit": limit, "decode": decode, "key": key}
        found: _wire.DeadLetters = await self._transport.json("GET", f"{self._route}/dead-letters", query=query)
        return [decode_record(found.get("topic") or "", record) for record in found["records"]]

    async def redrive(self, letters: Iterable[Record] | None = None, *, limit: int = 1000) -> int:
        """Sends the chosen dead letters back to their topics, or else up to `limit` of all, and returns how many. Logs a warning if letters remain."""
        if letters is not None:
            return await self._on_letters("redrive", "redriven", letters)
        total, until = 0, "now"
        while until:
            body, headers = {"max": limit - total}, {"pilgrimage-until": until}
            result: _wire.Redriven = await self._transport.json("POST", f"{self._route}/redrive", body, extra_headers=headers, idempotent=False)
            total, until = total + result["redriven"], result.get("until") or ""
        return total

    async def discard(self, letters: Iterable[Record]) -> int:
        """Discards the chosen dead letters, and returns how many were neither discarded nor redriven before."""
        return await self._on_letters("discard", "discarded", letters)

    async def _on_letters(self, action: str, counted: str, letters: Iterable[Record]) -> int:
        chosen = [{"partition": letter.partition, "offset": letter.offset} for letter in letters]
        if not chosen:
            return 0
        result: dict[str, int] = await self._transport.json("POST", f"{self._route}/dead-letters/{action}", {"letters": chosen}, idempotent=False)
        return result[counted]
