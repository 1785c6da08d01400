"""The callers or the worker of benches/python_jobs.py, with either system's own client.

usage: python round_trips.py callers|worker asyncio|threads|sentry|arq|arq-polling PORT CALLERS SECONDS
"""

import asyncio
import itertools
import json
import os
import sys
import threading
import time
from collections.abc import Awaitable, Callable
from typing import Any, NoReturn

import sentry_sdk
from arq import Worker, create_pool, func
from arq.connections import RedisSettings
from pilgrimage import AsyncClient, Client, RunningJob

ROLE, KIND = sys.argv[1:3]
PORT, CALLERS, SECONDS = map(int, sys.argv[3:])

HOST = "127.0.0.1"
URL = f"http://{HOST}:{PORT}"
QUEUE = "jobs"
CONCURRENCY = 32
WARMUP_SECONDS = 2
WAIT = 60
ARQ_OPTIONS: dict[str, Any] = {"poll_delay": 0.001} if KIND == "arq-polling" else {}

latencies: list[float] = []
values = (str(number).ljust(100, "x") for number in itertools.count())
values_mutex = threading.Lock()


def begin() -> tuple[str, float]:
    with values_mutex:
        return next(values), time.perf_counter()


def end(value: str, began: float, result: object) -> None:
    if result != value:
        raise RuntimeError(f"the job {value} has the result {result}")
    latencies.append(1000 * (time.perf_counter() - began))


def report() -> None:
    """Prints an empty line after the warm-up, and then the latency of each later job in milliseconds."""
    time.sleep(WARMUP_SECONDS)
    latencies.clear()
    print(flush=True)
    time.sleep(SECONDS)
    print(json.dumps(latencies.copy()), flush=True)


def fail(failure: threading.ExceptHookArgs) -> NoReturn:
    threading.__excepthook__(failure)
    os._exit(1)


def call_in_threads() -> None:
    jobs = Client(URL).jobs(QUEUE)

    def loop() -> None:
        while True:
            value, began = begin()
            end(value, began, jobs.get(jobs.submit(value), wait=WAIT).result)

    threading.excepthook = fail
    for _ in range(CALLERS):
        threading.Thread(target=loop).start()


async def our_caller() -> Callable[[str], Awaitable[object]]:
    jobs = AsyncClient(URL).jobs(QUEUE)

    async def call(value: str) -> object:
        return (await jobs.get(await jobs.submit(value), wait=WAIT)).result

    return call


async def arq_caller() -> Callable[[str], Awaitable[object]]:
    pool = await create_pool(RedisSettings(HOST, PORT))

    async def call(value: str) -> object:
        job = await pool.enqueue_job("echo", value)
        return job and await job.result(WAIT, **ARQ_OPTIONS)

    return call


async def call_in_tasks() -> None:
    call = await (our_caller() if KIND == "asyncio" else arq_caller())

    async def loop() -> None:
        while True:
            value, began = begin()
            end(value, began, await call(value))

    await asyncio.gather(*(loop() for _ in range(CALLERS)))


async def work_in_tasks() -> None:
    async def ours(job: RunningJob) -> object:
        return job.value

    async def theirs(_: object, value: str) -> str:
        return value

    if KIND == "asyncio":
        await AsyncClient(URL).jobs(QUEUE).work(ours, concurrency=CONCURRENCY)
    else:
        await Worker([func(theirs, name="echo")], redis_settings=RedisSettings(HOST, PORT), max_jobs=CONCURRENCY, **ARQ_OPTIONS).async_run()


class Nowhere(sentry_sdk.Transport):
    def capture_envelope(self, envelope: object) -> None:
        pass


def main() -> None:
    if ROLE == "callers":
        threading.Thread(target=report, daemon=True).start()
    if KIND == "sentry":
        sentry_sdk.init(f"http://key@{HOST}/1", transport=Nowhere)
    if KIND not in ("threads", "sentry"):
        asyncio.run(call_in_tasks() if ROLE == "callers" else work_in_tasks())
    elif ROLE == "callers":
        call_in_threads()
    else:
        Client(URL).jobs(QUEUE).work(lambda job: job.value, concurrency=CONCURRENCY)


if __name__ == "__main__":
    main()
