from contextlib import contextmanager
from contextvars import ContextVar

from django.db import connection

HOOKED = ContextVar("hooked", default=None)


@contextmanager
def around(job):
    """Uses the database, as a hook that looks up a tenant does."""
    with connection.cursor() as cursor:
        cursor.execute("select 1")
    HOOKED.set(job.task)
    yield
