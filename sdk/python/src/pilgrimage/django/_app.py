"""An app whose worker and tests follow Django's rules for connections, transactions and coroutines."""

import asyncio
import inspect
from collections.abc import Callable, Iterable
from contextlib import ExitStack, suppress
from functools import cache, partial
from typing import Any, Unpack

import django
from asgiref.sync import async_to_sync
from django.apps import apps
from django.db import DatabaseError, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.utils.module_loading import autodiscover_modules, import_string

from .._job_handler import _check_hook
from .._running_job import JobStopped, _is_on_loop
from .._sync import Client
from .._task_dispatch import Function
from .._task_testing import MemoryStore
from .._tasks import Tasks
from .._time import Duration
from .._work import WorkOptions
from ._connections import around_job, enable_health_checks


def _is_in_transaction(connection: BaseDatabaseWrapper) -> bool:
    """The transactions of a `TestCase` do not count, because they never commit."""
    return not all(getattr(block, "_from_testcase", False) for block in connection.atomic_blocks)


class DjangoTasks(Tasks):
    """`around` is a dotted path, which only a worker imports, once the models are loaded."""

    def __init__(self, client: Client, queue: str, deadline: Duration, around: str | None) -> None:
        if not isinstance(around, str | None):
            raise TypeError("AROUND must be the dotted path of a function")
        super().__init__(client, queue, deadline=deadline)
        self._around_path, self._has_discovered = around, False
        # Under `testing`, the submissions that wait for the end of a connection's transaction.
        self._uncommitted: dict[BaseDatabaseWrapper, list[Callable[[], object]]] = {}

    def discover(self) -> None:
        """Imports the module `tasks` of each installed app."""
        if not apps.ready:
            django.setup()
        if not self._has_discovered:
            autodiscover_modules("tasks")
            self._has_discovered = True

    def work(self, *, queues: Iterable[str] | None = None, **options: Unpack[WorkOptions]) -> None:
        enable_health_checks()
        self.discover()
        if hook := options.get("around") or (import_string(self._around_path) if self._around_path else None):
            _check_hook(hook)
        options["around"] = partial(around_job, hook)
        super().work(queues=queues, **options)

    def _adapt(self, function: Function) -> Function:
        """A coroutine runs as an async view does under WSGI, so that its queries use the job's thread and connection."""
        return partial(async_to_sync(self._await), function) if inspect.iscoroutinefunction(function) else function

    async def _await(self, function: Function, /, *args: Any, **kwargs: Any) -> object:
        job, pending = self.current_job(), function(*args, **kwargs)
        job._attempt.enter_task(pending)
        try:
            return await pending
        except asyncio.CancelledError as error:
            raise (JobStopped(f"job {job.id} must stop") if job.stopping else RuntimeError("the task was cancelled")) from error

    def _on_commit(self, send: Callable[[], object]) -> None:
        connection = transaction.get_connection()
        if not isinstance(self._store, MemoryStore):
            connection.on_commit(send)
        elif _is_in_transaction(connection):
            # A real commit or `captureOnCommitCallbacks` may call it too.
            once = cache(send)
            connection.on_commit(once)
            self._uncommitted.setdefault(connection, []).append(once)
        else:
            self._before_test_step()
            send()

    def _around_test_attempt(self) -> ExitStack:
        """A worker's jobs share no transaction. No error reaches these savepoints, so Django rolls one back only if its transaction is broken."""
        if _is_on_loop():
            raise RuntimeError("Django's tasks cannot run on an event loop; in an async test, use `await sync_to_async(jobs.drain)()`")
        with ExitStack() as scope:
            for connection in connections.all(initialized_only=True):
                if connection.in_atomic_block and not connection.needs_rollback:
                    # After an error in raw SQL, PostgreSQL refuses to release the savepoint. Django then rolls it back, and raises.
                    scope.enter_context(suppress(DatabaseError))
                    savepoint = transaction.atomic(connection.alias)
                    # It must neither delay `on_commit` nor forbid `durable=True`.
                    savepoint._from_testcase = True  # type: ignore[attr-defined]
                    scope.enter_context(savepoint)
            return scope.pop_all()

    def _before_test_step(self) -> None:
        connection = transaction.get_connection()
        if connection in self._uncommitted and not _is_in_transaction(connection):
            # A rollback has removed its callbacks.
            kept = {id(callback) for _, callback, _ in connection.run_on_commit}
            for send in self._uncommitted.pop(connection):
                if id(send) in kept:
                    send()
