"""The back end of src/docs/jobs.md: it submits, lists, cancels and retries jobs, and lets their owners follow them."""

import os
import secrets
from pathlib import Path
from typing import Annotated

from fastapi import Body, Cookie, Depends, FastAPI, HTTPException, Response
from fastapi.responses import FileResponse
from pilgrimage import AsyncClient, ConflictError, InvalidError, Job, NotFoundError

client = AsyncClient(os.environ["PILGRIMAGE_URL"], token=os.environ.get("PILGRIMAGE_TOKEN"))
jobs = client.jobs("ai")
app = FastAPI()


async def visitor(response: Response, user: Annotated[str, Cookie()] = "") -> str:
    """Stands in for your login."""
    user = user or secrets.token_hex(16)
    response.set_cookie("user", user, httponly=True)
    return user


async def own_job(id: str, user: Annotated[str, Depends(visitor)]) -> str:
    """Ids can be guessed, so the job's key says whose it is."""
    try:
        if (await jobs.get(id)).key == user:
            return id
    except (InvalidError, NotFoundError):
        pass
    raise HTTPException(404, "There is no such answer.")


def shown(job: Job) -> dict[str, object]:
    """Errors and stack traces are not for visitors."""
    return {
        "id": job.id,
        "state": job.state,
        "ended": job.ended,
        "due": job.due,
        "question": job.input["question"],
        "text": "This answer has expired." if job.result_expired else job.result and job.result["text"],
        "can_retry": job.state in ("dead", "cancelled") and not job.retried_as,
    }


@app.get("/")
async def page() -> FileResponse:
    return FileResponse(Path(__file__).with_name("index.html"))


@app.post("/answers")
async def ask(question: Annotated[str, Body(embed=True, max_length=1000)], user: Annotated[str, Depends(visitor)]) -> str:
    return await jobs.submit({"question": question}, key=user)


@app.get("/answers")
async def answers(user: Annotated[str, Depends(visitor)], page: str = "") -> dict[str, object]:
    try:
        found = await jobs.list(key=user, limit=10, page_token=page)
    except InvalidError:
        raise HTTPException(404, "There is no such page.") from None
    return {"answers": [shown(job) for job in found], "older": found.next_page_token}


@app.get("/answers/{id}/events-url")
async def events_url(id: Annotated[str, Depends(own_job)]) -> str:
    return await jobs.events_url(id)


@app.post("/answers/{id}/cancel")
async def cancel(id: Annotated[str, Depends(own_job)]) -> str:
    return (await jobs.cancel(id)).state


@app.post("/answers/{id}/retry")
async def retry(id: Annotated[str, Depends(own_job)]) -> str:
    try:
        return (await jobs.retry(id)).id
    except ConflictError:
        raise HTTPException(409, "Only a failed or cancelled answer can be retried.") from None
