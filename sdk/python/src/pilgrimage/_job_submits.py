"""Submitting jobs. Once a program waits for those of a queue, the response stays open for their endings."""

import time
from functools import partial
from typing import Any

from ._errors import PilgrimageError, name_needed_version
from ._job_feeds import SHORT_WAIT, Feeds
from ._job_info import job_id
from ._job_lines import first_ids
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
        # It makes the node check a plain write as a submission.
        self._as_jobs = {"pilgrimage-queue": route.rpartition("/")[2]}

    async def send(self, records: list[bytes], key: str, **options: Any) -> list[Any]:
        """Returns ids, or without sharing the positions of a plain write."""
        if not self._transport.may_share():
            return await append(self._transport, self._topic_route, records, self._encode, key, extra_headers=self._as_jobs, **options)
        try:
            return await self._post(b'{"jobs":%b}' % json_list(records), idempotency_key=key, has_records=True, **options)
        except PilgrimageError as error:
            if error.code in ("method_not_allowed", "route_not_found") or (error.problem is None and error.status in (200, 403, 404, 405, 501)):
                name_needed_version(error, ", and share=False if a proxy or a mock lacks this route")
            raise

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
