import asyncio
import os
import smtplib
import threading

from asgiref.sync import sync_to_async
from django.core.cache import caches
from django.db import connection, transaction
from django.tasks import task
from pilgrimage import Spawn
from pilgrimage.django import app

from .hooks import HOOKED
from .models import Note


def query(sql):
    with connection.cursor() as cursor:
        cursor.execute(sql)
        return cursor.fetchone()[0]


def session():
    return query("select pg_backend_pid()") if connection.vendor == "postgresql" else None


# Some apps query the database when they are imported, which is before a worker forks.
FIRST_SESSION = session()


@task
def echo(*args, **kwargs):
    return args, kwargs


@task(queue_name="mail")
def refuse(address):
    raise smtplib.SMTPDataError(550, address)


@task(takes_context=True)
async def introspect(context, number):
    await asyncio.sleep(0)
    result = context.task_result
    return {"id": result.id, "attempt": context.attempt, "status": result.status, "queue": result.task.queue_name, "number": number}


@task
def unstorable():
    return object()


@task(backend="open", queue_name="reports")
def report():
    return "report"


@task(backend="immediate")
def elsewhere():
    pass


@task
def cannot_split():
    return split(1)


@app.task
def split(parts: int) -> Spawn[list[int]]:
    return app.current_job().spawn(map(part.call, range(parts)), then=join.call())


@app.task
def part(number: int) -> int:
    return number


@app.task
async def join() -> list[int]:
    return [child.result async for child in app.current_job().children()]


@app.task
def write(text: str) -> None:
    Note.objects.create(text=text)


@app.task(retries=1, on_dead=lambda job: write.on_commit("dead"))
def duplicate(id: int) -> None:
    Note.objects.create(id=id)


@app.task(retries=0)
def write_and_fail() -> None:
    with transaction.atomic(durable=True):
        write("before")
    raise KeyError


@app.task
async def count() -> int:
    return await Note.objects.acount()


@app.task(retries=0, timeout="200ms")
async def hang() -> None:
    await asyncio.Event().wait()


@app.task(retries=0)
def surroundings() -> dict:
    cache = caches["default"]
    cache.uses = getattr(cache, "uses", 0) + 1
    return {"hooked": HOOKED.get(), "cache_uses": cache.uses, "process": os.getpid(), "thread": threading.get_ident(), "session": session(), "first_session": FIRST_SESSION}


@app.task(retries=0)
async def async_session() -> int:
    return await sync_to_async(session)()
