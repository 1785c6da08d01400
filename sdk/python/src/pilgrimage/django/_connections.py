"""A worker's connections to databases and caches."""

import threading
from contextlib import ExitStack

from django.core.cache import BaseCache, caches
from django.db import close_old_connections, connections, reset_queries

from .._job_handler import Around
from .._running_job import RunningJob


class _Kept(threading.local):
    """Django keeps its caches in context variables, so each job's new context would connect again."""

    def __init__(self) -> None:
        self.caches: dict[str, BaseCache] = {}


_KEPT = _Kept()


def enable_health_checks() -> None:
    """Otherwise, after a restart of the database, each persistent or pooled connection would fail one job."""
    for database in connections.settings.values():
        database["CONN_HEALTH_CHECKS"] = True


def around_job(hook: Around | None, job: RunningJob) -> ExitStack:
    """Does for a job what Django does for a request. The project's `hook` runs inside, so it may use the database."""
    reset_queries()
    close_old_connections()
    for alias in caches:
        if alias not in _KEPT.caches:
            _KEPT.caches[alias] = caches.create_connection(alias)
        caches[alias] = _KEPT.caches[alias]
    with ExitStack() as scope:
        scope.callback(close_old_connections)
        if hook is not None:
            scope.enter_context(hook(job))
        return scope.pop_all()
