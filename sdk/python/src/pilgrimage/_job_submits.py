"""Submitting jobs. Once a program waits for those of a queue, the response stays open for their endings."""

import time
import uuid
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any

from ._errors import PilgrimageError, name_needed_version
from ._job_feeds import SHORT_WAIT, Feeds
from ._job_info import job_id
from ._job_lines import first_ids
from ._job_options import Destination
from ._raw_values import Serialised
from ._records import Draft, decode_position, json_list
from ._scopes import Scope
from ._sender import append
from ._time import duration_text
from ._trace import current_trace
from ._transport import Query, Transport, path
from ._writes import check_key, write

_REQUEST_JOBS = 10_000
_REQUEST_BYTES = 4 * 2**20
_UNKNOWN_PRIORITY = "unknown field `priority`"


async def submit(transport: Transport, route: str, to: Destination, draft: Draft, encode: bool, key: str | None, deadline: float | None) -> str:
    """`deadline` is the time for all attempts together."""
    scope = await transport.enter()
    try:
        submission = _Submission(transport, scope, route, to, encode, deadline)
        # The call that leads a shared request ends it at its own deadline.
        result = await write(transport, scope, (route, to, encode, deadline), submission.send, draft, key)
    finally:
        scope.leave()
    return _id_of(to.topic, result)


async def submit_many(transport: Transport, route: str, to: Destination, drafts: Iterable[Draft], encode: bool, key: str | None, deadline: float | None, ids: list[str]) -> None:
    """Stores jobs in full requests, one after another, and adds their `ids` as it goes. `deadline` is for each request."""
    check_key(key)
    key = key or uuid.uuid4().hex
    for number, records in enumerate(_full_requests(drafts)):
        scope = await transport.enter()
        try:
            with transport.writing():
                submission = _Submission(transport, scope, route, to, encode, deadline, awaits_endings=False)
                results = await submission.send(records, f"{key}.{number}", trace=current_trace(), admitted=True)
        except PilgrimageError as error:
            _renumber(error, len(ids))
            raise
        finally:
            scope.leave()
        ids += (_id_of(to.topic, result) for result in results)


def _renumber(error: PilgrimageError, stored: int) -> None:
    """A node counts the records of one request, but the caller those of the whole submission."""
    if error.problem is not None and (index := error.problem.get("record")) is not None:
        error.args = (str(error).replace(f"record {index}:", f"record {stored + index}:", 1),)
        error.problem["record"] = stored + index


def _full_requests(drafts: Iterable[Draft]) -> Iterator[list[Serialised]]:
    records: list[Serialised] = []
    size = 0
    for draft in drafts:
        if records and size + draft.size > _REQUEST_BYTES:
            yield records
            records, size = [], 0
        records.append(draft.encoded(None))
        size += draft.size
        if len(records) == _REQUEST_JOBS:
            yield records
            records, size = [], 0
    if records:
        yield records


def _id_of(topic: str, result: Any) -> str:
    return result if isinstance(result, str) else job_id(topic, *decode_position(result))


class _Submission:
    def __init__(self, transport: Transport, scope: Scope, route: str, to: Destination, encode: bool, deadline: float | None, awaits_endings: bool = True) -> None:
        self._transport, self._scope, self._route, self._to, self._encode = transport, scope, route, to, encode
        self._deadline, self._awaits_endings = None if deadline is None else time.monotonic() + deadline, awaits_endings
        self._topic_route = path("topics", to.topic)
        # It makes the node check a plain write as a submission.
        self._as_jobs = {"pilgrimage-queue": route.rpartition("/")[2]}

    async def send(self, records: list[Serialised], key: str, **options: Any) -> list[Any]:
        """Returns ids, or without sharing the positions of a plain write."""
        options["deadline"] = self._deadline
        may_share = self._transport.may_share
        if not may_share and self._to.priority is None:
            return await append(self._transport, self._topic_route, records, self._encode, key, extra_headers=self._as_jobs, **options)
        try:
            return await self._post(json_list(records, b'{"jobs":', b"}"), may_share and self._awaits_endings, idempotency_key=key, has_records=True, **options)
        except PilgrimageError as error:
            if self._to.priority is not None:
                if error.code in ("method_not_allowed", "route_not_found") or (error.status == 400 and _UNKNOWN_PRIORITY in str(error)):
                    name_needed_version(error, " for priority, unique and expires", "0.9.0")
            elif error.code in ("method_not_allowed", "route_not_found") or (error.problem is None and error.status in (200, 403, 404, 405, 501)):
                name_needed_version(error, ", and share=False if a proxy or a mock lacks this route")
            raise

    async def _post(self, body: bytes, awaits_endings: bool, **options: Any) -> list[str]:
        transport, mutex, feeds = self._transport, self._scope.mutex, self._scope.part(Feeds)
        post = partial(transport.request, "POST", f"{self._route}/jobs", body, **options)
        query: Query = {"topic": None if self._to.priority else self._to.topic, "priority": self._to.priority, "encode": self._encode}
        with mutex:
            expired = feeds.sweep(time.monotonic())
        for old in expired:
            await old.lines.close()
        with mutex:
            feed = feeds.begin_submission(self._route) if awaits_endings and transport.findings.streams else None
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
