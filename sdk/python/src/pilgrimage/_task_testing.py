"""A test's stand-in for the node and the worker. It shares the encoding, the handlers and the rules with them."""

import asyncio
import inspect
import threading
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from copy import deepcopy
from functools import partial
from typing import Any, cast, overload

from . import _wire
from ._errors import InvalidError, NotFoundError
from ._job_handler import adapted, report
from ._job_info import Job, decode_job
from ._outcomes import Outcome, Reject, Retry
from ._raw_values import plain_json
from ._records import Draft, from_json, to_json
from ._running_job import Attempt, _is_on_loop, logged
from ._task_declaration import Declaration
from ._task_dispatch import Dispatch
from ._task_ledger import Entry, Ledger
from ._task_setup import MAX_DELIVERIES
from ._task_store import Store, StoredJobs, Target
from ._threads import finish, in_thread
from ._time import Duration, seconds
from ._transport import path

_LIMIT = 10_000
_MAX_VALUE_BYTES = 4 * 2**20


def _check_sizes(what: str, records: list[Any]) -> None:
    for index, record in enumerate(records):
        if (size := len(to_json(record["value"]))) > _MAX_VALUE_BYTES:
            raise InvalidError(f"{what} {index}: the value has {size} bytes, and a topic's default max_record_bytes is {_MAX_VALUE_BYTES}", "too_large", status=413, outcome="refused")


def _view(entry: Entry, shown: Entry, input: bool) -> _wire.Job:
    """The job `shown`, under the id of `entry`."""
    job: _wire.Job = {**shown.job, "id": entry.job["id"]}
    if (successor := entry.followed()) is not entry:
        job["successor"] = successor.job["id"]
    if shown.children is not None:
        job["children"] = {"total": len(shown.children), "ended": shown.ended_children}
    if input:
        job["input"] = deepcopy(shown.record["value"])
    return job


async def _call_blocking(handler: Callable[[], object]) -> None:
    async def main() -> None:
        await cast(Awaitable[object], pending)

    if not inspect.isawaitable(pending := handler()):
        return
    if _is_on_loop():
        # The test's own loop is blocked by this call.
        in_thread(lambda: asyncio.run(main()), "pilgrimage-testing").result()
    else:
        asyncio.run(main())


async def _call_async(handler: Callable[[], object]) -> None:
    """As in a worker, a plain function gets a thread, and a coroutine a task that can be cancelled without its caller."""
    if inspect.isawaitable(pending := await asyncio.to_thread(handler)):
        await asyncio.ensure_future(pending)


class MemoryStore:
    """Runs the jobs by priority, and then in the order in which they begin to wait. `before_step` is called before it looks at them, and `around` encloses each attempt."""

    def __init__(
        self, tasks: Mapping[str, Declaration], dispatch: Dispatch, before_step: Callable[[], None], around: Callable[[], AbstractContextManager[object]], is_async: bool
    ) -> None:
        self._tasks, self._dispatch, self.before_step, self._around = tasks, dispatch, before_step, around
        self._call = _call_async if is_async else _call_blocking
        self._ledger = Ledger()
        self.entries = self._ledger.entries
        # How much time the test has let pass, in milliseconds.
        self._skipped = 0
        self._by_key: dict[tuple[str, str], tuple[list[bytes], list[str]]] = {}
        # Counts the submissions, the spawns and the snoozes, of which a task can cause any number.
        self._added = 0
        self._mutex = threading.Lock()

    def _now(self) -> int:
        return time.time_ns() // 1_000_000 + self._skipped

    def advance(self, duration: Duration) -> None:
        self.before_step()
        with self._mutex:
            self._skipped += round(seconds(duration) * 1000)
            self._ledger.advance(seconds(duration), self._now())

    async def submit(self, to: Target, draft: Draft) -> str:
        return self._write(to, [draft], to.idempotency_key)[0]

    async def submit_many(self, to: Target, drafts: Iterable[Draft], ids: list[str]) -> None:
        if drafts := list(drafts):
            ids += self._write(to, drafts, to.idempotency_key and f"{to.idempotency_key}.0")

    def _write(self, to: Target, drafts: list[Draft], key: str | None) -> list[str]:
        """As in one request, a bad item stores nothing."""
        body = [plain_json(draft.encoded(None)) for draft in drafts]
        records = [from_json(record) for record in body]
        _check_sizes("record", records)
        with self._mutex:
            if key is None:
                return [self._add(to, record) for record in records]
            if (to.destination.topic, key) not in self._by_key:
                self._by_key[to.destination.topic, key] = body, [self._add(to, record) for record in records]
            first_body, ids = self._by_key[to.destination.topic, key]
        if first_body != body:
            raise InvalidError("this idempotency key was already used for a different request", "idempotency_key_reuse", status=422, outcome="refused")
        return ids

    def _add(self, to: Target, record: Any) -> str:
        self._added += 1
        return self._ledger.submit(to.queue, to.destination, record, self._now()).job["id"]

    def jobs(self, queue: str) -> StoredJobs:
        return self

    def blocking(self) -> Store:
        return self

    def entry(self, id: str) -> Entry:
        self.before_step()
        if id not in self.entries:
            raise NotFoundError(f"no job {id} was submitted in this test", "job_not_found", status=404, outcome="refused")
        return self.entries[id]

    def _has_ended(self, id: str) -> Callable[[], bool]:
        entry = self.entry(id)
        return lambda: entry.followed().has_ended()

    async def get(self, id: str, *, wait: Duration, input: bool) -> Job:
        entry = self.entry(id)
        if seconds(wait):
            await self.drain(_LIMIT, self._has_ended(id))
        return decode_job(_view(entry, entry.followed(), input))

    async def ended(self, ids: Sequence[str], deadline: float) -> dict[str, Job]:
        if time.monotonic() < deadline:
            for id in ids:
                await self.drain(_LIMIT, self._has_ended(id))
        return {}

    async def child_page(self, id: str, page_token: str | None) -> _wire.JobList:
        # A coroutine reads in another thread, which has no step to take.
        if id not in self.entries or (then := self.entries[id].covering().spawned()) is None:
            raise NotFoundError(f"job {id} has not spawned in this test", "record_not_found", status=404, outcome="refused")
        return {"jobs": [deepcopy(_view(child, child, True)) for child in then.children or ()]}

    async def cancel(self, id: str) -> Job:
        entry = self.entry(id)
        with self._mutex:
            cancelled = self._ledger.cancel(entry, self._now())
        for job in cancelled:
            if job.running is not None:
                job.running.stop("cancelled", "it was cancelled", Retry(0), None, False)
        return decode_job(_view(entry, entry.followed(), False))

    async def events_url(self, id: str, *, expires_in: Duration, base_url: str | None) -> str:
        return f"{(base_url or 'http://pilgrimage.invalid').rstrip('/')}/v1/queues/{self.entry(id).queue}/jobs/{id}"

    async def drain(self, limit: int, is_enough: Callable[[], bool] = lambda: False) -> None:
        self.before_step()
        most = self._added + limit
        while not is_enough():
            with self._mutex:
                if (first := self._ledger.first()) is None:
                    return
            if most < self._added:
                raise RuntimeError(f"tasks have snoozed or submitted over {limit} times, and task {first.job['task']!r} still waits; drain(limit=) allows more")
            with self._around():
                await self._run_first()
            self.before_step()

    async def _run_first(self) -> None:
        with self._mutex:
            if (entry := self._ledger.take()) is None:
                return
        try:
            await self._run(entry)
        finally:
            with self._mutex:
                self._ledger.release(entry, self._now())

    async def _run(self, entry: Entry) -> None:
        rules = self._tasks[entry.job["task"] or ""].rules
        is_last = entry.failures + 1 >= MAX_DELIVERIES if entry.is_letter else rules.is_last(entry.failures)
        attempt = self._begin(entry)
        attempt.failures, attempt.is_last = entry.failures, is_last
        handler = partial(self._dispatch.run_letter, entry.queue) if entry.is_letter else self._dispatch.run_job
        failure = None
        try:
            await self._call(partial(adapted(handler, None), attempt.job()))
        except asyncio.CancelledError:
            if attempt.stopped is None:
                raise
        except Exception as error:
            failure = error
        report(attempt, failure, Attempt.end)
        entry.running, outcome = None, attempt.outcome
        if isinstance(outcome, Retry) and not entry.is_letter:
            outcome = rules.on_failure(outcome, entry.failures, 1)
        elif isinstance(outcome, Retry) and is_last:
            outcome = Reject(outcome.reason)
        spawn = from_json(b"{%b}" % attempt.result) if outcome is None and attempt.has_spawned else None
        try:
            _check_sizes("child", [*spawn["children"], spawn["then"]] if spawn else [])
        except InvalidError as error:
            outcome = logged(attempt, Reject(f"the spawn was refused: {error}"))
        with self._mutex:
            if not entry.has_ended():
                self._settle(entry, attempt, outcome, spawn)

    def _begin(self, entry: Entry) -> Attempt:
        def store_progress(attempt: Attempt) -> None:
            while batch := attempt.take():
                entry.progress += map(from_json, batch)
                entry.job["progress"] = entry.progress[-1]
                attempt.sent(batch)

        number = (entry.job.get("attempt") or 0) + 1
        entry.progress = []
        entry.job.update({"state": "in_flight", "attempt": number, "started_at": self._now(), "due": None, "progress": None})
        # A task that changes its arguments must not change those of its next attempt.
        delivery: Any = deepcopy({**entry.record, "attempt": number, "token": f"{entry.job['id']}/{number}", "lock_ms": 0})
        entry.running = Attempt(path("queues", entry.queue), delivery, 0, lambda _: None, store_progress, self.child_page)
        return entry.running

    def _settle(self, entry: Entry, attempt: Attempt, outcome: Outcome | None, spawn: Any) -> None:
        job, now = entry.job, self._now()
        if outcome is None:
            job.update({"last_error": None, "stack": None})
            if spawn is None:
                job.update({"result": from_json(attempt.result)} if attempt.result_error is None else {"result_error": attempt.result_error})
            else:
                self._added += 1
                self._ledger.spawn(entry, spawn["children"], spawn["then"], now)
            self._ledger.end(entry, "done", now)
        elif isinstance(outcome, Reject):
            job.update({"last_error": str(outcome), "stack": outcome._stack})
            self._ledger.end(entry, "dead", now)
            if not entry.is_letter:
                self._ledger.add_letter(_letter_of(entry))
        else:
            if isinstance(outcome, Retry):
                entry.failures += 1
                job.update({"last_error": outcome.reason, "stack": outcome._stack})
            else:
                self._added += 1
                if outcome.reason:
                    job.update({"last_error": outcome.reason, "stack": None})
            job["state"] = "retrying"


def _letter_of(entry: Entry) -> Entry:
    job, record = entry.job, entry.record
    facts = {name: record[name] for name in ("topic", "partition", "offset", "timestamp")}
    facts |= {"queue": entry.queue, "attempts": job["attempt"], "reason": job["last_error"], "stack": job["stack"]}
    headers = [*record["headers"], *([f"dead-letter-{name}", str(value)] for name, value in facts.items() if value is not None)]
    letter: _wire.Job = {"id": job["id"], "state": "not_reached", "task": job["task"]}
    return Entry(entry.queue, entry.to, {**record, "headers": headers}, letter, is_letter=True)


def _listed(entry: Entry) -> Job:
    """As in a node's lists, a job is not followed to its successor."""
    return decode_job(_view(entry, entry, True))


class _Collected(Sequence[Job]):
    def __init__(self, store: MemoryStore) -> None:
        self._store = store

    def _entries(self) -> list[Entry]:
        self._store.before_step()
        return list(self._store.entries.values())

    def __len__(self) -> int:
        return len(self._entries())

    def __iter__(self) -> Iterator[Job]:
        return (_listed(entry) for entry in self._entries())

    @overload
    def __getitem__(self, index: int) -> Job: ...
    @overload
    def __getitem__(self, index: slice) -> list[Job]: ...
    def __getitem__(self, index: int | slice) -> Job | list[Job]:
        return list(self)[index] if isinstance(index, slice) else _listed(self._entries()[index])

    def __repr__(self) -> str:
        return f"<jobs: {', '.join(f'{job.task} {job.status}' for job in self)}>"

    def progress(self, id: str) -> list[Any]:
        """All that the latest attempt of a job has reported."""
        return list(self._store.entry(id).followed().progress)

    def advance(self, duration: Duration) -> None:
        """Lets time pass, in which no job runs, but some may expire."""
        self._store.advance(duration)


class CollectedJobs(_Collected):
    """The jobs of a test as they are now, with their `input`, in the order of their submission."""

    def drain(self, *, limit: int = _LIMIT) -> None:
        """Runs jobs and `on_dead` hooks in this thread, without delays, until none waits. Raises `RuntimeError` beyond `limit` snoozes and new jobs."""
        finish(self._store.drain(limit))


class AsyncCollectedJobs(_Collected):
    """The jobs of a test as they are now, with their `input`, in the order of their submission."""

    async def drain(self, *, limit: int = _LIMIT) -> None:
        """As `CollectedJobs.drain`. Coroutines run on this loop, and plain functions in a thread."""
        await self._store.drain(limit)
