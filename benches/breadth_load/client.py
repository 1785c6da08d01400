"""A load of benches/breadth.py with the Python client. It prints its CPU seconds.

usage: python client.py blocking|asyncio FEATURE URL COUNT FILE
"""

import asyncio
import itertools
import json
import sys
import threading
import time
from pathlib import Path
from typing import Any

from pilgrimage import AsyncClient, AsyncTasks, Client, Tasks

KIND, FEATURE, URL, COUNT, FILE = sys.argv[1], sys.argv[2], sys.argv[3], int(sys.argv[4]), Path(sys.argv[5])
VALUE = json.loads(FILE.read_bytes()) if FILE.suffix == ".json" else FILE.read_bytes()
TOPIC, HANDLERS, WAIT = "records", 8, 120
stop, handled = threading.Event(), itertools.count(1)


def check(holds: bool) -> None:
    if not holds:
        raise SystemExit(f"{FEATURE} has a wrong result")


def handle(_: object) -> None:
    if next(handled) == COUNT:
        stop.set()


async def handle_async(record: object) -> None:
    handle(record)


def length(value: Any) -> int:
    return len(value)


async def length_async(value: Any) -> int:
    return len(value)


def blocking(client: Client) -> None:
    match FEATURE:
        case "write":
            with client.producer(TOPIC) as producer:
                for _ in range(COUNT):
                    producer.send(VALUE, key="k")
        case "publish":
            for _ in range(COUNT):
                client.publish(TOPIC, VALUE, key="k")
        case "read":
            check(sum(1 for _ in client.read(TOPIC)) == COUNT)
        case "group":
            client.group("readers", TOPIC).consume(handle, stop=stop)
        case "queue":
            client.queue(TOPIC).work(handle, concurrency=HANDLERS, stop=stop)
        case "job":
            jobs = client.jobs(TOPIC)
            threading.Thread(target=lambda: jobs.work(lambda job: len(job.value), stop=stop)).start()
            check(all(jobs.get(jobs.submit(VALUE), wait=WAIT).result == len(VALUE) for _ in range(COUNT)))
        case "tasks":
            app = Tasks(client, queue=TOPIC)
            task = app.task(length)
            threading.Thread(target=lambda: app.work(concurrency=HANDLERS, stop=stop)).start()
            check(task.results(task.submit_many([(VALUE,)] * COUNT), wait=WAIT) == [len(VALUE)] * COUNT)


async def concurrent(client: AsyncClient) -> list[asyncio.Task[None]]:
    """Returns the workers that still run."""
    match FEATURE:
        case "write":
            async with client.producer(TOPIC) as producer:
                for _ in range(COUNT):
                    await producer.send(VALUE, key="k")
        case "publish":
            for _ in range(COUNT):
                await client.publish(TOPIC, VALUE, key="k")
        case "read":
            check(sum([1 async for _ in client.read(TOPIC)]) == COUNT)
        case "group":
            await client.group("readers", TOPIC).consume(handle_async, stop=stop)
        case "queue":
            await client.queue(TOPIC).work(handle_async, concurrency=HANDLERS, stop=stop)
        case "job":
            jobs = client.jobs(TOPIC)
            worker = asyncio.create_task(jobs.work(lambda job: length_async(job.value), stop=stop))
            for _ in range(COUNT):
                check((await jobs.get(await jobs.submit(VALUE), wait=WAIT)).result == len(VALUE))
            return [worker]
        case "tasks":
            app = AsyncTasks(client, queue=TOPIC)
            task = app.task(length_async)
            worker = asyncio.create_task(app.work(concurrency=HANDLERS, stop=stop))
            check(await task.results(await task.submit_many([(VALUE,)] * COUNT), wait=WAIT) == [len(VALUE)] * COUNT)
            return [worker]
    return []


async def main() -> None:
    client = Client(URL) if KIND == "blocking" else AsyncClient(URL)
    began, workers = time.process_time(), []
    try:
        if isinstance(client, Client):
            blocking(client)
        else:
            workers = await concurrent(client)
        print(time.process_time() - began)
    finally:
        stop.set()
    await asyncio.gather(*workers)


asyncio.run(main())
