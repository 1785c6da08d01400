"""Submitting jobs. Once a program waits for those of a queue, the response stays open for their endings."""

import time
from collections.abc import Callable
from functools import partial
from typing import Any

from ._errors import PilgrimageError
from ._job_feeds import SHORT_WAIT, Feeds
from ._job_info import job_id
from ._job_lines import first_ids, note_missing_route, uses_route
from ._records import Draft, decode_position, json_list
from ._scopes import Scope
from ._sender import append
from ._time import duration_text
from ._transport import Query, Transport, path
from ._writes import write


async def submit(transport: Transport, route: str, topic: str, draft: Draft, encode: bool, key: str | None) -> str:
    scope = await transport.enter()
    try:
        submission = _Submission(transport, scope, route, topic, encode)
        result = await write(transport, scope, (route, topic, encode), submission.send, draft, key)
    finally:
        scope.leave()
    return result if isinstance(result, str) else job_id(topic, *decode_position(result))


class _Submission:
    def __init__(self, transport: Transport, scope: Scope, route: str, topic: str, encode: bool) -> None:
        self._transport, self._scope, self._route, self._topic, self._encode = transport, scope, route, topic, encode
        self._topic_route = path("topics", topic)

    async def send(self, records: list[bytes], key: str, gives_up: Callable[[PilgrimageError], object] = lambda _: False, **options: Any) -> list[Any]:
        """Returns ids, or the positions from an older node. Both routes recognise a retry of the other."""
        transport = self._transport

        def stops(error: PilgrimageError) -> object:
            return note_missing_route(transport, error) or gives_up(error)

        if uses_route(transport):
            try:
                return await self._post(b'{"jobs":%b}' % json_list(records), idempotency_key=key, has_records=True, gives_up=stops, **options)
            except PilgrimageError as error:
                if not note_missing_route(transport, error):
                    raise
                options["uncertain"] = error.outcome != "refused"
        return await append(transport, self._topic_route, records, self._encode, key, gives_up=gives_up, **options)

    async def _post(self, body: bytes, **options: Any) -> list[str]:
        transport, mutex, feeds = self._transport, self._scope.mutex, self._scope.part(Feeds)
        post = partial(transport.request, "POST", f"{self._route}/jobs", body, **options)
        query: Query = {"topic": self._topic, "encode": self._encode}
        with mutex:
            expired = feeds.sweep(time.monotonic())
        for old in expired:
            await old.lines.close()
        with mutex:
            feed = feeds.begin_submission(self._route) if transport.findings.streams else None
        if feed is None:
            response = await post(query=query)
            ids = first_ids(response, response.content.partition(b"\n")[0])
            transport.findings.has_submitted = True
            return ids
        # If a proxy begins to buffer, the whole wait must fit into the timeout.
        wait, is_kept = min(SHORT_WAIT, transport.timeout / 2), False
        try:
            response = await post(query={**query, "wait": duration_text(wait)}, send=partial(feed.lines.open, transport, wait))
            ids = first_ids(response, feed.lines.first)
            with mutex:
                is_kept = feeds.submitted(feed, ids, wait, time.monotonic())
            return ids
        finally:
            if not is_kept:
                with mutex:
                    feeds.drop(feed)
                await feed.lines.close()
