"""Waiting for a job: on the response to its submission, with a request of its own, or in a round with many others."""

import re
import time
from collections.abc import Awaitable, Sequence
from functools import partial

from ._errors import PilgrimageError, UnavailableError
from ._http import Request, Response
from ._job_feeds import _FEED_IDS, SHORT_WAIT, Feed, Feeds, Next, Waiter, until_merge
from ._job_info import Job, decode_job, job_route
from ._job_lines import JobLines, first_ids
from ._scopes import Scope
from ._time import duration_text
from ._transport import STOP_CHECK_INTERVAL, Query, Transport

# A node waits for up to a minute, but many proxies end a request sooner.
_LONG_WAIT = 25.0
_MAX_BACKOFF = 2.0
# An id as a node writes it. Another would not be recognised in a line, or would have its whole round refused.
_PLAIN_ID = re.compile(r"[^:]{1,249}:(0|[1-9]\d{0,8})(:(0|[1-9]\d{0,17})){2}")


async def ended_jobs(transport: Transport, route: str, ids: Sequence[str], deadline: float) -> dict[str, Job]:
    """Waits for many jobs with few requests, and returns those that have ended. A `get` of any other says what is wrong."""
    ended: dict[str, Job] = {}
    for first in range(0, len(ids), _FEED_IDS):
        pending = dict.fromkeys(ids[first : first + _FEED_IDS])
        while pending:
            wait, lines = min(max(deadline - time.monotonic(), 0), _LONG_WAIT), JobLines()
            try:
                send = partial(lines.open, transport, wait)
                response = await transport.request(
                    "POST", f"{route}/jobs", {"ids": list(pending)}, query={"wait": duration_text(wait)}, timeout=wait + transport.timeout, retry_for=0, send=send
                )
                first_ids(response, lines.first)
                # The whole response would hold each result several times.
                while arrived := await lines.read():
                    for line, _ in arrived:
                        if "job" in line and (job := decode_job(line["job"])).ended:
                            ended[job.id] = job
                            pending.pop(job.id, None)
                        elif "problem" in line and not line["problem"]["retryable"]:
                            return ended
            except PilgrimageError as error:
                if not error.retryable:
                    return ended
            finally:
                await lines.close()
            if not pending or deadline <= time.monotonic():
                break
            # A node that shuts down responds at once.
            await transport.sleep(STOP_CHECK_INTERVAL)
    return ended


class Wait:
    """One call of `get` that waits."""

    def __init__(self, transport: Transport, scope: Scope, route: str, id: str, wait: float) -> None:
        self._transport, self._route, self._mutex, self._feeds = transport, route, scope.mutex, scope.part(Feeds)
        self._scope, self._waiter = scope, Waiter(id, time.monotonic() + wait, scope.signal())
        # A shorter wait could not read a submission's response.
        self._is_long = wait >= SHORT_WAIT
        if self._is_long:
            with self._mutex:
                self._feeds.note_wait(route)

    def _left(self) -> float:
        return max(self._waiter.deadline - time.monotonic(), 0)

    async def run(self) -> Job | None:
        """Returns `None` if the time is over, and the job's state is unknown."""
        waiter, backoff, may_gather = self._waiter, STOP_CHECK_INTERVAL, bool(_PLAIN_ID.fullmatch(self._waiter.id))
        overdue: Feed | None = None
        findings = self._transport.findings
        # Submissions stay open only once a response has shown that no proxy would hold them up.
        probes = self._is_long and findings.has_submitted and not findings.streams
        while self._left():
            self._transport.check_open()
            with self._mutex:
                feed = self._feeds.join(self._route, waiter, may_gather and self._transport.may_share, probes, time.monotonic())
            probes = False
            if feed is None:
                try:
                    job = await self._ask_alone()
                except UnavailableError:
                    break
                # If only the node had hung, the reader would have left or asked again by now.
                if overdue is not None and overdue.reader is not None and overdue.expected_end(0) + self._scope.leader_timeout < time.monotonic():
                    self._scope.note_blocked_caller()
                if job.ended or not self._left():
                    return job
                # A node that shuts down responds at once.
                await self._transport.sleep(min(self._left(), STOP_CHECK_INTERVAL))
                continue
            await self._listen(feed)
            if isinstance(waiter.update, dict):
                return decode_job(waiter.update)
            overdue = feed if waiter.update is None else None
            may_gather = may_gather and waiter.update not in (None, Next.GO_ALONE)
            if waiter.update is Next.BACK_OFF:
                await self._transport.sleep(min(self._left(), backoff))
                backoff = min(2 * backoff, _MAX_BACKOFF)
        return None

    async def _ask_alone(self) -> Job:
        def query() -> Query:
            return {"wait": duration_text(min(self._left(), _LONG_WAIT))}

        try:
            route, timeout = job_route(self._route, self._waiter.id), min(self._left(), _LONG_WAIT) + self._transport.timeout
            return decode_job(await self._transport.json("GET", route, query=query, timeout=timeout, until=lambda: not self._left()))
        finally:
            with self._mutex:
                self._feeds.direct -= 1

    async def _listen(self, feed: Feed) -> None:
        """Returns once the waiter has an update, at its deadline, or when the one that reads for it is overdue."""
        waiter, can_wait, began = self._waiter, True, time.monotonic()
        try:
            while left := self._left():
                with self._mutex:
                    must_read = waiter.update is None and feed.claim(waiter)
                if must_read and feed.due is not None:
                    await self._gather(feed, feed.due)
                    continue
                if must_read:
                    await self._read(feed)
                until_overdue = feed.expected_end(began) + self._scope.leader_timeout - time.monotonic()
                if waiter.update is not None or until_overdue <= 0:
                    return
                await waiter.signal.wait(min(left, until_overdue))
        except GeneratorExit:
            can_wait = False
            raise
        finally:
            with self._mutex:
                unused = self._feeds.leave(feed, waiter)
            if unused and can_wait:
                await feed.lines.close()

    async def _gather(self, feed: Feed, due: float) -> None:
        await self._waiter.signal.tick()
        if (pause := due - time.monotonic()) > 0:
            await self._transport.sleep(pause)
        with self._mutex:
            self._feeds.seal(feed, time.monotonic())

    async def _read(self, feed: Feed) -> None:
        """Reads for all waiters until this one has an update."""
        try:
            if feed.ends is None:
                await self._send_round(feed)
            while self._waiter.update is None:
                lines = await feed.lines.read()
                with self._mutex:
                    for line, size in lines:
                        feed.tell(line, size)
                    if not lines:
                        feed.end_of_response(time.monotonic())
            if not feed.pending:
                # The end of the response frees its connection.
                await feed.lines.read()
        except BaseException:
            with self._mutex:
                feed.end(Next.ASK_AGAIN)
            raise

    async def _send_round(self, feed: Feed) -> None:
        transport, wait = self._transport, 0.0
        with self._mutex:
            is_short = feed.depart(time.monotonic()) or not transport.findings.streams
            body = {"ids": list(feed.pending)}

        def query() -> Query:
            nonlocal wait
            now = time.monotonic()
            wait = min(self._left(), until_merge(now) if is_short else _LONG_WAIT)
            feed.ends = now + wait
            return {"wait": duration_text(wait)}

        def send(request: Request) -> Awaitable[Response]:
            return feed.lines.open(transport, wait, request._replace(timeout=wait + transport.timeout))

        try:
            response = await transport.request(
                "POST",
                f"{self._route}/jobs",
                body,
                query=query,
                timeout=transport.timeout,
                until=lambda: not self._left(),
                send=send,
            )
            first_ids(response, feed.lines.first)
        except PilgrimageError as error:
            with self._mutex:
                feed.end(Next.ASK_AGAIN if error.retryable else Next.GO_ALONE)
            await feed.lines.close()
