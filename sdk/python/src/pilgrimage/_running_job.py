"""One attempt of a job: what its handler sees, and the state that the handler shares with its worker's threads."""

import asyncio
import inspect
import math
import threading
import time
from collections import deque
from collections.abc import Awaitable, Callable, Generator, Iterable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from contextvars import Context, copy_context
from dataclasses import dataclass, field
from types import TracebackType
from typing import Any, Literal, NamedTuple, overload
from urllib.parse import unquote

from . import _wire
from ._job_children import Children, DecodeResult, ReadPage, stored_result
from ._job_info import job_id
from ._job_spawns import CHILDREN_HEADER, PARENT_HEADER, Call, Spawn, spawn_fields
from ._job_values import output_json
from ._outcomes import Outcome, Reject
from ._records import Message, decode_message, to_lossy_json
from ._stacks import present_traceback
from ._thread_calls import THREAD_CALLS
from ._transport import log

_BUFFER_BYTES = 2**20
_MAX_VALUES = 10_000
_FULL_POLL_INTERVAL = 0.01

StopReason = Literal["cancelled", "timeout", "shutdown", "lock_lost"]


class JobStopped(Exception):
    """Raised by `RunningJob.progress` once the handler must stop. The handler need not catch it."""


class Stopped(NamedTuple):
    """Why and when a handler was told to stop, and how its job is then settled."""

    reason: StopReason
    why: str
    outcome: Outcome
    since: float
    error: Exception | None
    """What the hook and the log get instead of the handler's own ending."""


class Attempt:
    """`before_begin` is called in the handler's thread. `on_output` is called when there is something to send, and not again until `take` has found nothing."""

    def __init__(
        self, route: str, delivery: _wire.Message, since: float, before_begin: Callable[[Attempt], object], on_output: Callable[[Attempt], object], read_children: ReadPage
    ) -> None:
        self.route, self.delivery, self._before_begin, self._on_output = route, delivery, before_begin, on_output
        self.id = job_id(delivery["topic"], delivery["partition"], delivery["offset"], delivery["timestamp"])
        self.token, self.number, self.lock = delivery["token"], delivery["attempt"], delivery["lock_ms"] / 1000
        self.read_children = read_children
        # The handler of an app's tasks sets these four.
        self.decode_result: DecodeResult = stored_result
        self.runs_task = False
        self.retry_on: tuple[type[Exception], ...] = (Exception,)
        self.throws: tuple[type[Exception], ...] = ()
        self.task: str | None = None
        for name, value in delivery.get("headers", ()):
            if name == "task":
                self.task = value
        # What the node has said about the delivery.
        self.failures = 0
        self.is_last_delivery = self.is_suspect = self.is_lost = False
        # What the worker's policy makes of that.
        self.is_last, self.timeout = False, math.inf
        # The node counts the delivery's timeout from no earlier than this.
        self.deadline_from = since
        self.arrived = time.monotonic()
        # The job's trace and what its hook has set, for what other threads log about it.
        self.context: Context = copy_context()
        self.began: float | None = None
        self.stopped: Stopped | None = None
        self.has_ended = self.has_progress = self.is_given_up = False
        # What the handler has returned, as JSON, or else what it has raised.
        self.result = b"null"
        self.outcome: Outcome | None = None
        # Whether the handler has called `spawn`. If it succeeds, `result` has the fields of that request.
        self.has_spawned = False
        # Why it has no result: what it has returned cannot be stored, or it has raised an error that its task `throws`.
        self.result_error: str | None = None
        self._mutex = threading.Lock()
        self._values: deque[bytes] = deque()
        self._bytes, self._is_sending = 0, False
        self._task: asyncio.Task[Any] | None = None
        self._thread, self._has_failure = 0, False
        self._pending: object = None
        self._thread_calls: set[Future[Any]] = set()

    @property
    def label(self) -> str:
        """For log lines. Any producer can write the header, so a name that could forge a line is left out."""
        return f"{self.id} (task {self.task})" if self.task and len(self.task) <= 128 and self.task.isprintable() else self.id

    def job(self) -> RunningJob:
        message = decode_message(self.delivery)
        return RunningJob(
            message.topic, message.partition, message.offset, message.timestamp, message.key, message.value, message.header_pairs, self.number, self.token, self.id, self
        )

    def begin(self) -> None:
        """Called before the hook and the handler run."""
        self._check()
        self._before_begin(self)
        with self._mutex:
            self._check()
            self.began, self._thread = time.monotonic(), threading.get_ident()

    def enter_task(self, pending: Awaitable[object]) -> None:
        """Called before the current task awaits the handler. A stop must cancel that task."""
        with self._mutex:
            if self.stopped is not None and inspect.iscoroutine(pending):
                pending.close()
            self._check()
            self._task, self._thread, self._pending = asyncio.current_task(), threading.get_ident(), pending
        THREAD_CALLS.set(self._thread_calls)

    def traceback(self) -> TracebackType | None:
        return present_traceback(self._thread, self._pending)

    def is_first_failure(self) -> bool:
        with self._mutex:
            had_failure, self._has_failure = self._has_failure, True
        return not had_failure

    def _check(self) -> None:
        if self.stopped is not None:
            raise JobStopped(f"job {self.id} must stop: {self.stopped.why}")

    def stop(self, reason: StopReason, why: str, outcome: Outcome, error: Exception | None, unless_begun: bool) -> bool:
        """Tells the handler to stop, unless it has ended or has been told. What it returns or raises afterwards does not count."""
        with self._mutex:
            if self.has_ended or self.stopped is not None or (unless_begun and self.began is not None):
                return False
            self.stopped, task = Stopped(reason, why, outcome, time.monotonic(), error), self._task
        if task is not None:
            # The loop may be closed.
            with suppress(RuntimeError):
                task.get_loop().call_soon_threadsafe(task.cancel, why)
        return True

    def end(self, outcome: Outcome | None) -> None:
        """After a timeout, the attempt lasts as long as the calls that its coroutine has left in threads."""
        with self._mutex:
            calls = list(self._thread_calls) if self.stopped is not None and self.stopped.reason == "timeout" else []
            if (running := next((call for call in calls if not call.done()), None)) is None:
                self.has_ended, self.outcome = True, outcome if self.stopped is None else self.stopped.outcome
        if running is None:
            self._announce()
        else:
            running.add_done_callback(lambda _: self.end(outcome))

    def add(self, value: bytes) -> None:
        with self._mutex:
            self._check()
            if self.has_ended:
                raise JobStopped(f"the handler of job {self.id} has ended")
            self._values.append(value)
            self.has_progress = True
            self._bytes += len(value)
        self._announce()

    def _announce(self) -> None:
        with self._mutex:
            was_sending, self._is_sending = self._is_sending, True
        if not was_sending:
            self._on_output(self)

    def must_wait(self, limit: int) -> bool:
        self._check()
        return self._bytes >= limit

    def wait_for_room(self, limit: int = _BUFFER_BYTES) -> None:
        while self.must_wait(limit):
            time.sleep(_FULL_POLL_INTERVAL)

    def take(self) -> list[bytes] | None:
        """The next batch of progress. It is empty once the handler has ended and all is sent, and `None` while more may follow."""
        batch: list[bytes] = []
        with self._mutex:
            size = 0
            while self._values and len(batch) < _MAX_VALUES and size < _BUFFER_BYTES:
                batch.append(self._values.popleft())
                size += len(batch[-1])
            self._is_sending = bool(batch) or self.has_ended
            return batch if self._is_sending else None

    def discard(self) -> None:
        """Drops the progress after a batch that was not stored, so that readers see no gap."""
        with self._mutex:
            self._values.clear()

    def sent(self, batch: list[bytes]) -> None:
        with self._mutex:
            self._bytes -= sum(map(len, batch))


def logged(attempt: Attempt, refusal: Reject) -> Reject:
    """A handler's own `Reject` is no error, but one that it has not chosen is."""
    attempt.context.copy().run(log.error, "job %s is rejected: %s", attempt.label, refusal)
    return refusal


class _Room:
    """Waits for space in the buffer. Unlike a coroutine, it can be dropped without a warning."""

    def __init__(self, attempt: Attempt) -> None:
        self._attempt = attempt

    def __await__(self) -> Generator[Any]:
        # A handler that awaits nothing else must still let other tasks run.
        yield from asyncio.sleep(0).__await__()
        while self._attempt.must_wait(_BUFFER_BYTES):
            yield from asyncio.sleep(_FULL_POLL_INTERVAL).__await__()


def _is_on_loop() -> bool:
    try:
        return asyncio.get_running_loop() is not None
    except RuntimeError:
        return False


@dataclass(frozen=True, slots=True)
class RunningJob(Message):
    """A job as its handler gets it. `attempt` also counts the deliveries that were snoozed."""

    id: str
    _attempt: Attempt = field(repr=False, compare=False)

    @property
    def task(self) -> str | None:
        """The name in the job's header `task`."""
        return self._attempt.task

    @property
    def failures(self) -> int:
        """How many earlier attempts have failed. Snoozes and expired locks do not count. It is 0 below cluster level 10."""
        return self._attempt.failures

    @property
    def stopping(self) -> bool:
        """Whether the handler must stop. A coroutine is also cancelled, but a thread has to check this."""
        return self._attempt.stopped is not None

    @property
    def stop_reason(self) -> StopReason | None:
        """Why the handler must stop."""
        return None if (stopped := self._attempt.stopped) is None else stopped.reason

    @property
    def is_last_attempt(self) -> bool:
        """Whether the job is dead if this attempt fails."""
        return self._attempt.is_last

    def progress(self, value: object) -> Awaitable[None]:
        """Reports a value of the types that a result can have. It is stored in order and before the result.

        Await it in a coroutine, and only call it in a thread. It waits only while 1 MiB is unsent, and raises `JobStopped` once the handler must stop.
        """
        # It is only shown, so a file name that is not UTF-8 must not fail the job.
        self._attempt.add(output_json(value, to_lossy_json))
        # The second limit bounds a coroutine that does not await.
        self._attempt.wait_for_room(4 * _BUFFER_BYTES if _is_on_loop() else _BUFFER_BYTES)
        return _Room(self._attempt)

    @overload
    def spawn[R](self, children: Iterable[object], *, then: Call[Spawn[R] | R]) -> Spawn[R]: ...
    @overload
    def spawn(self, children: Iterable[object], *, then: Mapping[str, Any] | Sequence[Any] | float | None) -> Spawn[Any]: ...
    def spawn(self, children: Iterable[object], *, then: object) -> Spawn[Any]:
        """The handler must return this. The children are then stored as the job succeeds, and `then` runs once all have ended in any way.

        Each is a `task.call(…)`, or in a plain job a JSON value or a `jobs.call(…)`. Raises `Reject` in a child, and beyond 100,000 children or 10 MiB.
        """
        attempt = self._attempt
        try:
            if PARENT_HEADER in self.headers and CHILDREN_HEADER not in self.headers:
                raise Reject("a child cannot spawn children, but the then of its parent can")
            fields = spawn_fields(children, then, unquote(attempt.route.rpartition("/")[2]), attempt.runs_task)
        except Reject as refusal:
            raise logged(attempt, refusal) from None
        attempt.has_spawned = True
        return Spawn(fields)

    def children(self) -> Children:
        """In `then`, the outcomes of the children, in the order of the spawn. A coroutine reads them with `async for`."""
        if CHILDREN_HEADER not in self.headers or not isinstance(parent := self.headers.get(PARENT_HEADER), str):
            raise RuntimeError("only a job that was spawned as then has children to read")
        return Children(self._attempt.read_children, parent, self._attempt.decode_result)
