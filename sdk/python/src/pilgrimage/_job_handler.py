"""The call of a job's handler: inside its hook, so that it can be stopped, with its result kept and its failure logged."""

import asyncio
import inspect
import types
from collections.abc import Awaitable, Callable, Coroutine, Generator
from contextlib import AbstractContextManager, ExitStack, nullcontext, suppress
from contextvars import Context, copy_context
from typing import Any

from ._handlers import awaited, check_handler, is_unstarted_generator
from ._job_spawns import Spawn
from ._job_values import output_json
from ._outcomes import (
    Outcome,
    Reject,
    Retry,
    expected_error,
    is_failure,
    is_retried,
    outcome_of,
    shortened,
)
from ._running_job import Attempt, RunningJob, logged
from ._stacks import described, stack_of
from ._transport import log

Around = Callable[[RunningJob], AbstractContextManager[object]]


def adapted(handler: Callable[[RunningJob], object], around: Around | None) -> Callable[[RunningJob], object]:
    """Wraps a handler for a runner."""
    check_handler(handler)
    if around is not None:
        _check_hook(around)

    async def in_task(job: RunningJob) -> object:
        job._attempt.begin()
        with _Scope(job, around):
            result = handler(job)
            assert inspect.isawaitable(result)
            return await _await(job._attempt, result)

    def in_thread(job: RunningJob) -> object:
        job._attempt.begin()
        context = copy_context()
        return context.run(call, job, context)

    def call(job: RunningJob, context: Context) -> object:
        with ExitStack() as scope:
            scope.enter_context(_Scope(job, around))
            if inspect.isawaitable(result := handler(job)):
                return _within(context, resume(job, result, scope.pop_all()))
            return _keep(job._attempt, result)

    async def resume(job: RunningJob, pending: Awaitable[object], scope: ExitStack) -> object:
        with scope:
            return await _await(job._attempt, pending)

    return in_task if inspect.iscoroutinefunction(handler) else in_thread


def _check_hook(around: Around) -> None:
    """Such a hook would fail every job."""
    if not callable(around) or inspect.isgeneratorfunction(around) or inspect.iscoroutinefunction(around) or inspect.isasyncgenfunction(inspect.unwrap(around)):
        raise TypeError("around must return a context manager for a plain `with`, as a function with @contextmanager does")


class _Scope:
    """The hook sees the failure after it was logged. It may choose the verdict, but cannot hide the failure.

    This is a class because `@contextmanager` assigns to the exceptions that pass it, which a frozen one refuses.
    """

    def __init__(self, job: RunningJob, around: Around | None) -> None:
        self._attempt = job._attempt
        self._attempt.context = copy_context()
        self._hook = nullcontext() if around is None else around(job)

    def __enter__(self) -> None:
        self._hook.__enter__()
        self._attempt.context = copy_context()

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        failure, stopped = error, self._attempt.stopped
        if isinstance(error, Exception | asyncio.CancelledError | None) and stopped is not None and stopped.error is not None:
            failure = stopped.error
        if failure is None:
            self._hook.__exit__(None, None, None)
            return
        log_failure(self._attempt, failure)
        traceback = failure.__traceback__
        try:
            self._hook.__exit__(type(failure), failure, traceback)
        except Exception as raised:
            if raised is not failure:
                if not is_failure(raised):
                    raise
                log.warning("the hook around job %s failed too: %s", self._attempt.label, described(raised))
        failure.with_traceback(traceback)
        try:
            if failure is not error:
                raise failure
        finally:
            # A reference cycle would keep the handler's variables alive.
            del failure, stopped, error


def report(attempt: Attempt, error: Exception | None, end: Callable[[Attempt, Outcome | None], None]) -> None:
    """Runs in the handler's thread. `end` is called even if the exception's own code, or a logging handler, fails."""
    if error is None and attempt.stopped is None:
        return end(attempt, None)
    outcome: Outcome | None = Retry()
    try:
        if attempt.stopped is None and (expected := expected_error(error, attempt.throws)) is not None:
            # Only a job that is done leaves no dead letter.
            attempt.result, attempt.result_error, attempt.has_spawned, outcome = b"null", shortened(described(expected)), False, None
            return None
        # A node stores a stack only with a reason.
        outcome = None if error is None else outcome_of(error, needs_reason=True)
        # The failure may have come from the hook or the runner.
        attempt.context.copy().run(log_failure, attempt, error)
        if error is not None and attempt.stopped is None and isinstance(outcome, Retry | Reject):
            if isinstance(outcome, Retry) and not is_retried(error, attempt.retry_on):
                outcome = Reject(outcome.reason)
            outcome._stack = stack_of(error)
    finally:
        end(attempt, outcome)


def log_failure(attempt: Attempt, error: BaseException | None) -> None:
    """Logs one error for an attempt. Of a handler that was stopped, only a timeout is an error."""
    if attempt.stopped is not None:
        error = attempt.stopped.error
    elif expected_error(error, attempt.throws) is not None:
        return
    if isinstance(error, Exception) and is_failure(error) and attempt.is_first_failure():
        # A logging handler that fails must not change the job's outcome.
        with suppress(Exception):
            log.error("attempt %d of job %s failed", attempt.number, attempt.label, exc_info=error)


def log_unstored(attempt: Attempt, reason: str) -> None:
    """Logs why a job whose handler has succeeded gets no result. Any thread can call it."""
    with suppress(Exception):
        attempt.context.copy().run(log.error, "job %s has succeeded, but %s", attempt.label, reason)


async def _await(attempt: Attempt, pending: Awaitable[object]) -> object:
    attempt.enter_task(pending)
    return _keep(attempt, await awaited(pending))


@types.coroutine
def _within(context: Context, coroutine: Coroutine[Any, Any, object]) -> Generator[Any, Any, object]:
    """Goes on in the context in which a thread has entered the hook, because only there can the hook reset its variables."""
    step: Callable[[Any], Any] = coroutine.send
    value = None
    while True:
        try:
            awaits = context.run(step, value)
        except StopIteration as end:
            return end.value
        try:
            step, value = coroutine.send, (yield awaits)
        except BaseException as error:
            step, value = coroutine.throw, error


def _keep(attempt: Attempt, result: object) -> object:
    """Encodes a result in the handler's own thread, because that may run its code. The runner refuses a generator."""
    if isinstance(result, Spawn):
        attempt.result, attempt.has_spawned = result._fields, True
    elif attempt.has_spawned:
        raise logged(attempt, Reject("the handler has called spawn, but has not returned its value, so no child is stored"))
    elif not is_unstarted_generator(result) and attempt.stopped is None:
        try:
            attempt.result = output_json(result)
        except Exception as error:
            attempt.result_error = f"the result cannot be encoded as JSON: {described(error)}"
            log_unstored(attempt, attempt.result_error)
    return result
