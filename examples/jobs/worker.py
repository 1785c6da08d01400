"""The worker of src/docs/jobs.md: it answers a question word by word."""

import asyncio
import logging
import os
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager

import sentry_sdk
from pilgrimage import AsyncClient, RunningJob
from sentry_sdk.integrations.logging import LoggingIntegration


async def model(question: str) -> AsyncIterator[str]:
    """Stands in for a language model."""
    if "fail" in question:
        raise ConnectionError("the model is overloaded")
    for word in f"You asked: {question} That is a good question, and it deserves a slow answer, one word at a time.".split():
        await asyncio.sleep(0.2)
        yield word + " "


async def answer(job: RunningJob) -> dict[str, str]:
    text = ""
    async for word in model(job.value["question"]):
        await job.progress(word)
        text += word
    return {"text": text}


@contextmanager
def in_sentry(job: RunningJob) -> Iterator[None]:
    with sentry_sdk.isolation_scope() as scope:
        scope.set_user({"id": job.key})
        scope.set_tag("job", job.id)
        yield


# Logged errors go to SENTRY_DSN, if that is set.
sentry_sdk.init(integrations=[LoggingIntegration(event_level=logging.ERROR)])
client = AsyncClient(os.environ["PILGRIMAGE_URL"], token=os.environ.get("PILGRIMAGE_TOKEN"))
asyncio.run(client.jobs("ai").work(answer, around=in_sentry, concurrency=8, timeout="10m", grace=os.environ.get("GRACE", "20s")))
