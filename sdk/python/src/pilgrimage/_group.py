"""Consumer groups, and exactly-once processing."""

import asyncio
import secrets
import threading
import time
import uuid
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Unpack

from . import _wire
from ._errors import PilgrimageError
from ._handlers import LAST_TIMEOUT, POLL_WAIT, Runner, Stop, TaskRunner
from ._raw_values import plain_json
from ._records import (
    Record,
    RecordOptions,
    decode_record,
    encode_record,
    json_list,
    to_json,
)
from ._threads import finish, in_thread
from ._time import Duration, Start, duration_text, seconds, start_text
from ._transport import Transport, log, path

_REJOIN = {"unknown_member", "group_not_found"}
# Another member has the records now, the group was reset, or a topic was deleted.
_OUTDATED = {"stale_member", "not_owner", "topic_not_found", "partition_not_found", "offset_out_of_range"}
# A transaction holds 10 MiB, so a page is cut short once its output has this size.
_TRANSACTION_BYTES = 4 * 2**20
# Without a `limit`, pages are large while the handler is quick. One that takes too long is cut short, and committed.
_SMALL_PAGE, _LARGE_PAGE = 100, 1000
_COMMIT_INTERVAL = 1.0


class Transaction:
    """Collects the output for one input record. It is stored together with the group's offset, or not at all."""

    def __init__(self, encode: bool = False) -> None:
        self._encode = encode
        self._records: list[tuple[str, bytes]] = []
        self._open = True

    def send(self, topic: str, value: object, **options: Unpack[RecordOptions]) -> None:
        """Adds a record to the transaction."""
        if not self._open:
            raise RuntimeError("a transaction cannot be used after its handler has returned")
        self._records.append((topic, plain_json(encode_record(value, options, self._encode))))


class AsyncGroup:
    """A consumer group. Each call of `consume` or `process` is one member."""

    def __init__(
        self,
        transport: Transport,
        name: str,
        topics: str | Sequence[str],
        start: Start,
        session_timeout: Duration,
        limit: int | None,
        decode: bool,
        instance: str | None = None,
    ) -> None:
        self._transport, self._name, self._route, self._instance = transport, name, path("groups", name), instance
        self._topics = [topics] if isinstance(topics, str) else list(topics)
        self._start, self._session, self._limit, self._decode = start_text(start), seconds(session_timeout), limit, decode

    async def consume(self, handler: Callable[[Record], object], *, stop: Stop | None = None) -> None:
        """Calls `handler` for each record in order, at least once, until `stop` is set or the task is cancelled.

        If the handler raises, the records before that one are committed, the member leaves, and the exception propagates.
        """
        runner = TaskRunner(self._transport, handler, stop)
        await runner.run(Member(self, runner, transactional=False, encode=False).run)

    async def process(self, handler: Callable[[Record, Transaction], object], *, encode: bool = False, stop: Stop | None = None) -> None:
        """As `consume`, and stores what the handler sends to its transaction exactly once per input record."""
        runner = TaskRunner(self._transport, handler, stop)
        await runner.run(Member(self, runner, transactional=True, encode=encode).run)


class Member:
    """One member of a group: its polls, heartbeats and commits."""

    def __init__(self, group: AsyncGroup, runner: Runner, transactional: bool, encode: bool) -> None:
        self._group, self._transport, self._runner = group, runner.transport, runner
        self._transactional, self._encode, self._limit = transactional, encode, _SMALL_PAGE if group._limit is None else group._limit
        self._adapts = group._limit is None and not transactional
        # A node that hangs must be given up before the session ends.
        self._timeout = min(self._transport.timeout, max(group._session / 3, 1))
        self._handling, self._ended = False, threading.Event()
        self._rejoin()

    def _rejoin(self) -> None:
        # With an id of its own, the first poll is safe to retry.
        self._id, self._generation = secrets.token_hex(8), 0
        self._finished: list[_wire.GroupPosition] = []
        self._expelled = False

    def _identity(self, commit: list[_wire.GroupPosition]) -> _wire.CommitRequest:
        return {"member": self._id, "generation": self._generation, "commit": commit}

    async def run(self) -> None:
        self._runner.prepare(1)
        # In a thread, they continue while a handler blocks the event loop.
        in_thread(self._send_heartbeats, "pilgrimage-heartbeat")
        try:
            await self._consume()
        except asyncio.CancelledError:
            # What is finished should not be delivered again, and the other members should not wait for the session's end.
            with suppress(PilgrimageError, TimeoutError):
                async with asyncio.timeout(LAST_TIMEOUT):
                    await self._leave()
            raise
        finally:
            self._ended.set()

    async def _consume(self) -> None:
        try:
            while not self._runner.stopping():
                if (page := await self._poll()) is not None:
                    await self._handle(page)
        except Exception:
            try:
                await self._leave()
            except PilgrimageError as error:
                log.warning("could not commit before leaving the group: %s", error)
            raise
        await self._leave()

    async def _poll(self) -> _wire.Polled | None:
        group = self._group
        wait = min(POLL_WAIT, group._session / 3)
        request: _wire.PollRequest = {
            "member": self._id,
            "generation": self._generation,
            "commit": self._finished,
            "topics": group._topics,
            "start": group._start,
            "limit": self._limit,
            "wait": duration_text(wait),
            "session_timeout": duration_text(group._session),
            "instance": group._instance,
        }
        try:
            page: _wire.Polled = await self._transport.json(
                "POST", f"{group._route}/poll", request, query={"decode": group._decode}, extra_headers=self._transport.page_headers, timeout=wait + self._timeout, until=self._runner.stopping
            )
        except PilgrimageError as error:
            if error.code in _REJOIN:
                log.warning("joining the group %s again: %s", group._name, error)
                self._rejoin()
            elif error.code in _OUTDATED and self._finished:
                self._finished = []
            elif not error.retryable:
                raise
            return None
        self._id, self._generation, self._finished, self._expelled = page["member"], page["generation"], [], False
        for skipped in page.get("skipped", ()):
            log.warning("the group %s skipped records that can no longer be read: %s", group._name, skipped)
        return page

    async def _handle(self, page: _wire.Polled) -> None:
        output: list[tuple[str, bytes]] = []
        handled = size = 0
        self._handling, began = True, time.monotonic()
        try:
            for raw in page["records"]:
                if self._runner.stopping() or self._expelled or size >= _TRANSACTION_BYTES:
                    break
                if self._adapts and handled >= _SMALL_PAGE and time.monotonic() - began >= _COMMIT_INTERVAL:
                    break
                if sent := await self._call(decode_record(raw["topic"], raw)):
                    output += sent
                    size += sum(len(record) for _, record in sent)
                handled += 1
        except asyncio.CancelledError:
            if not output:
                self._finished = _positions(page, handled)
            raise
        except Exception:
            await self._finish(page, handled, output)
            raise
        else:
            if self._adapts and handled:
                self._limit = _LARGE_PAGE if (time.monotonic() - began) / handled * _LARGE_PAGE < _COMMIT_INTERVAL else _SMALL_PAGE
            await self._finish(page, handled, output)
        finally:
            self._handling = False

    async def _call(self, record: Record) -> list[tuple[str, bytes]]:
        if not self._transactional:
            await self._runner.call(record)
            return []
        transaction = Transaction(self._encode)
        await self._runner.call(record, transaction)
        transaction._open = False
        return transaction._records

    async def _finish(self, page: _wire.Polled, handled: int, output: list[tuple[str, bytes]]) -> None:
        positions = _positions(page, handled)
        if not output:
            self._finished = positions
            return
        by_topic: dict[str, list[bytes]] = {}
        for topic, record in output:
            by_topic.setdefault(topic, []).append(record)
        records = b",".join(b"%b:%b" % (to_json(topic), json_list(part)) for topic, part in by_topic.items())
        group: _wire.TransactionGroup = {"group": self._group._name, "member": self._id, "generation": self._generation, "commit": positions}
        body = b'{"records":{%b},"group":%b}' % (records, to_json(group))
        try:
            await self._transport.json("POST", "/v1/transactions", body, query={"encode": self._encode}, idempotency_key=uuid.uuid4().hex, has_records=True)
        except PilgrimageError as error:
            # Whatever the outcome, the next poll starts at the committed offsets, and no input can be finished twice.
            # Other errors, such as a missing output topic, would recur for ever.
            if error.code == "too_large" and handled > 1:
                # Only the node knows how many partitions the output goes to.
                self._limit = handled // 2
            elif not (error.code in _REJOIN | {"stale_member", "not_owner"} or (error.retryable and not self._runner.stopping())):
                raise
            log.warning("a transaction failed, so its input may be processed again: %s", error)

    def _send_heartbeats(self) -> None:
        """Commits nothing. A poll would hand revoked partitions to other members while their records are in use."""
        interval, transport = self._group._session / 3, self._transport.blocking()
        while not self._ended.wait(interval) and not self._runner.has_dropped_handlers():
            if not self._handling or self._expelled:
                continue
            identity = self._identity([])
            try:
                finish(transport.json("POST", f"{self._group._route}/commit", identity, timeout=self._timeout, retry_for=2 * interval))
            except PilgrimageError as error:
                # The member may have joined again meanwhile.
                if self._handling and identity["member"] == self._id:
                    self._expelled = error.code in _REJOIN | {"member_fenced"}
                    log.warning("a heartbeat failed: %s", error)

    async def _leave(self) -> None:
        route = self._group._route
        try:
            if self._finished:
                await self._transport.json("POST", f"{route}/commit", self._identity(self._finished), timeout=self._timeout)
        except PilgrimageError as error:
            if error.code not in _REJOIN | _OUTDATED:
                raise
        finally:
            try:
                # A member with an instance name keeps its partitions for its restart.
                if self._group._instance is None:
                    await self._transport.json("POST", f"{route}/leave", {"member": self._id}, timeout=self._timeout, retry_for=self._timeout / 3)
            except PilgrimageError as error:
                log.info("could not leave the group, so the member's session must time out: %s", error)


def _positions(page: _wire.Polled, handled: int) -> list[_wire.GroupPosition]:
    """What to commit after the first `handled` records of a page."""
    if handled == len(page["records"]):
        return page["next"]
    ends = {(record["topic"], record["partition"]): record["offset"] + 1 for record in page["records"][:handled]}
    # The copy keeps `from`, by which the node detects a transaction whose input is already finished.
    return [{**position, "offset": ends[key]} for position in page["next"] if (key := (position["topic"], position["partition"])) in ends]
