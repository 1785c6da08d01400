"""A test's stand-in for the node and the worker. It shares the encoding, the handlers and the rules with them."""

import asyncio
import inspect
import threading
import time
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from copy import deepcopy
from dataclasses import dataclass, field
from functools import partial
from typing import Any, cast, overload

from . import _wire
from ._errors import InvalidError, NotFoundError
from ._job_handler import adapted, report
from ._job_info import Job, decode_job, job_id
from ._outcomes import Outcome, Reject, Retry
from ._records import Draft, from_json, to_json
from ._running_job import Attempt, _is_on_loop
from ._task_declaration import Declaration
from ._task_dispatch import Dispatch
from ._task_setup import MAX_DELIVERIES
from ._task_store import Store, StoredJobs, Target
from ._threads import finish, in_thread
from ._time import Duration, seconds
from ._transport import path

_LIMIT = 10_000
_MAX_VALUE_BYTES = 4 * 2**20


@dataclass(eq=False)
class _Entry:
    """A job, or the dead letter of one."""

    queue: str
    record: Any
    job: _wire.Job
    is_letter: bool = False
    failures: int = 0
    progress: list[Any] = field(default_factory=list)
    running: Attempt | None = None

    def has_ended(self) -> bool:
        return self.job["state"] in ("done", "dead", "cancelled")


def _now() -> int:
    return time.time_ns() // 1_000_000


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
    """Runs the jobs in the order in which they begin to wait. `before_step` is called before it looks at them, and `around` encloses each attempt."""

    def __init__(
        self, tasks: Mapping[str, Declaration], dispatch: Dispatch, before_step: Callable[[], None], around: Callable[[], AbstractContextManager[object]], is_async: bool
    ) -> None:
        self._tasks, self._dispatch, self.before_step, self._around = tasks, dispatch, before_step, around
        self._call = _call_async if is_async else _call_blocking
        self.entries: dict[str, _Entry] = {}
        self._waiting: deque[_Entry] = deque()
        self._by_key: dict[tuple[str, str], tuple[list[bytes], list[str]]] = {}
        # Counts the submissions and the snoozes, of which a task can cause any number.
        self._added = 0
        self._mutex = threading.Lock()

    async def submit(self, to: Target, draft: Draft) -> str:
        return self._write(to, [draft], to.idempotency_key)[0]

    async def submit_many(self, to: Target, drafts: Iterable[Draft], ids: list[str]) -> None:
        if drafts := list(drafts):
            ids += self._write(to, drafts, to.idempotency_key and f"{to.idempotency_key}.0")

    def _write(self, to: Target, drafts: list[Draft], key: str | None) -> list[str]:
        """As in one request, a bad item stores nothing."""
        body = [draft.encoded(None) for draft in drafts]
        records = [from_json(record) for record in body]
        for index, record in enumerate(records):
            if (size := len(to_json(record["value"]))) > _MAX_VALUE_BYTES:
                raise InvalidError(f"record {index}: the value has {size} bytes, and a topic's default max_record_bytes is {_MAX_VALUE_BYTES}", "too_large", status=413, outcome="refused")
        with self._mutex:
            if key is None:
                return [self._add(to, record) for record in records]
            if (to.topic, key) not in self._by_key:
                self._by_key[to.topic, key] = body, [self._add(to, record) for record in records]
            first_body, ids = self._by_key[to.topic, key]
        if first_body != body:
            raise InvalidError("this idempotency key was already used for a different request", "idempotency_key_reuse", status=422, outcome="refused")
        return ids

    def _add(self, to: Target, record: Any) -> str:
        record |= {"topic": to.topic, "partition": 0, "offset": len(self.entries), "timestamp": _now()}
        id, headers = job_id(to.topic, 0, record["offset"], record["timestamp"]), dict(record["headers"])
        job: Any = {name: record[name] for name in ("key", "key_base64") if name in record}
        job |= {"id": id, "task": headers["task"], "submitted_at": record["timestamp"]}
        job["state"] = "delayed" if headers.keys() & {"deliver-at", "deliver-after"} else "not_reached"
        self.entries[id] = entry = _Entry(to.queue, record, job)
        self._waiting.append(entry)
        self._added += 1
        return id

    def jobs(self, queue: str) -> StoredJobs:
        return self

    def blocking(self) -> Store:
        return self

    def entry(self, id: str) -> _Entry:
        self.before_step()
        if id not in self.entries:
            raise NotFoundError(f"no job {id} was submitted in this test", "job_not_found", status=404, outcome="refused")
        return self.entries[id]

    def job(self, entry: _Entry, input: bool) -> Job:
        return decode_job({**entry.job, "input": deepcopy(entry.record["value"])} if input else entry.job)

    async def get(self, id: str, *, wait: Duration, input: bool) -> Job:
        entry = self.entry(id)
        if seconds(wait):
            await self.drain(_LIMIT, entry.has_ended)
        return self.job(entry, input)

    async def ended(self, ids: Sequence[str], deadline: float) -> dict[str, Job]:
        if time.monotonic() < deadline:
            for id in ids:
                await self.drain(_LIMIT, self.entry(id).has_ended)
        return {}

    async def cancel(self, id: str) -> Job:
        if not (entry := self.entry(id)).has_ended():
            entry.job.update({"state": "cancelled", "ended_at": _now()})
            if entry.running is not None:
                entry.running.stop("cancelled", "it was cancelled", Retry(0), None, False)
        return self.job(entry, False)

    async def events_url(self, id: str, *, expires_in: Duration, base_url: str | None) -> str:
        return f"{(base_url or 'http://pilgrimage.invalid').rstrip('/')}/v1/queues/{self.entry(id).queue}/jobs/{id}"

    async def drain(self, limit: int, is_enough: Callable[[], bool] = lambda: False) -> None:
        self.before_step()
        most = self._added + limit
        while self._waiting and not is_enough():
            if most < self._added:
                raise RuntimeError(f"tasks have snoozed or submitted over {limit} times, and task {self._waiting[0].job['task']!r} still waits; drain(limit=) allows more")
            with self._around():
                if not (entry := self._waiting.popleft()).has_ended():
                    await self._run(entry)
            self.before_step()

    async def _run(self, entry: _Entry) -> None:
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
        if not entry.has_ended():
            self._settle(entry, attempt, outcome)

    def _begin(self, entry: _Entry) -> Attempt:
        def store_progress(attempt: Attempt) -> None:
            while batch := attempt.take():
                entry.progress += map(from_json, batch)
                entry.job["progress"] = entry.progress[-1]
                attempt.sent(batch)

        number = (entry.job.get("attempt") or 0) + 1
        entry.progress = []
        entry.job.update({"state": "in_flight", "attempt": number, "started_at": _now(), "progress": None})
        # A task that changes its arguments must not change those of its next attempt.
        delivery: Any = deepcopy({**entry.record, "attempt": number, "token": f"{entry.job['id']}/{number}", "lock_ms": 0})
        entry.running = Attempt(path("queues", entry.queue), delivery, 0, lambda _: None, store_progress)
        return entry.running

    def _settle(self, entry: _Entry, attempt: Attempt, outcome: Outcome | None) -> None:
        job = entry.job
        if outcome is None:
            job.update({"state": "done", "ended_at": _now(), "last_error": None, "stack": None})
            job.update({"result": from_json(attempt.result)} if attempt.result_error is None else {"result_error": attempt.result_error})
        elif isinstance(outcome, Reject):
            job.update({"state": "dead", "ended_at": _now(), "last_error": str(outcome), "stack": outcome._stack})
            if not entry.is_letter:
                self._waiting.append(_letter_of(entry))
        else:
            if isinstance(outcome, Retry):
                entry.failures += 1
                job.update({"last_error": outcome.reason, "stack": outcome._stack})
            else:
                self._added += 1
            job["state"] = "retrying"
            self._waiting.append(entry)


def _letter_of(entry: _Entry) -> _Entry:
    job, record = entry.job, entry.record
    facts = {name: record[name] for name in ("topic", "partition", "offset", "timestamp")}
    facts |= {"queue": entry.queue, "attempts": job["attempt"], "reason": job["last_error"], "stack": job["stack"]}
    headers = [*record["headers"], *([f"dead-letter-{name}", str(value)] for name, value in facts.items() if value is not None)]
    letter: _wire.Job = {"id": job["id"], "state": "not_reached", "task": job["task"]}
    return _Entry(entry.queue, {**record, "headers": headers}, letter, is_letter=True)


class _Collected(Sequence[Job]):
    def __init__(self, store: MemoryStore) -> None:
        self._store = store

    def _entries(self) -> list[_Entry]:
        self._store.before_step()
        return list(self._store.entries.values())

    def __len__(self) -> int:
        return len(self._entries())

    def __iter__(self) -> Iterator[Job]:
        return (self._store.job(entry, True) for entry in self._entries())

    @overload
    def __getitem__(self, index: int) -> Job: ...
    @overload
    def __getitem__(self, index: slice) -> list[Job]: ...
    def __getitem__(self, index: int | slice) -> Job | list[Job]:
        return list(self)[index] if isinstance(index, slice) else self._store.job(self._entries()[index], True)

    def __repr__(self) -> str:
        return f"<jobs: {', '.join(f'{job.task} {job.state}' for job in self)}>"

    def progress(self, id: str) -> list[Any]:
        """All that the latest attempt of a job has reported."""
        return list(self._store.entry(id).progress)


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
