"""Jobs as callers see them, and their ids."""

import re
from base64 import b64decode
from dataclasses import KW_ONLY, dataclass, field
from typing import Any, Literal

from . import _wire
from ._errors import InvalidError

_ID = re.compile(r"[\w.-]+:\d+:\d+:-?\d+", re.ASCII)
_UNFINISHED = {"not_reached", "delayed", "in_flight", "retrying"}

JobFilter = Literal["all", "waiting", "delayed", "running", "retrying", "done", "dead", "cancelled", "not_reached", "in_flight"]


@dataclass(frozen=True, slots=True)
class Job:
    """A job at one moment. What does not apply is `None`. Equality ignores the fields after `last_error`, which not every response has."""

    id: str
    state: _wire.MessageState
    key: str | bytes | None
    attempt: int | None
    """The number of its latest delivery, snoozed ones included."""
    due: int | None
    """When a delayed or retrying job is due, in milliseconds since the epoch."""
    progress: Any
    """The last value that its latest attempt has reported."""
    result: Any
    has_result: bool
    """Tells a `result` of `None` from none at all."""
    last_error: str | None
    _: KW_ONLY
    stack: str | None = field(default=None, compare=False, repr=False)
    """The stack trace of `last_error`. Lists leave it out."""
    input: Any = field(default=None, compare=False)
    """The submitted value, in a filtered list and after `get(id, input=True)`."""
    submitted_at: int | None = field(default=None, compare=False)
    started_at: int | None = field(default=None, compare=False)
    """When its latest attempt began. All times are in milliseconds since the epoch."""
    ended_at: int | None = field(default=None, compare=False)
    result_expired: bool = field(default=False, compare=False)
    """Whether it had a result, which retention has deleted."""
    retried_as: str | None = field(default=None, compare=False)
    """The id of the job that retries it."""

    @property
    def ended(self) -> bool:
        """Whether its state is final."""
        return self.state not in _UNFINISHED


class JobPage(list[Job]):
    """A list of jobs. Unless `next_page_token` is `None`, more may follow."""

    next_page_token: str | None = None

    @property
    def jobs(self) -> list[Job]:
        """The same jobs as a plain list."""
        return list(self)


def decode_job(job: _wire.Job) -> Job:
    key = job.get("key") if (binary := job.get("key_base64")) is None else b64decode(binary)
    return Job(
        job["id"],
        job["state"],
        key,
        job.get("attempt"),
        job.get("due"),
        job.get("progress"),
        job.get("result"),
        "result" in job,
        job.get("last_error"),
        stack=job.get("stack"),
        input=job.get("input") if (binary := job.get("input_base64")) is None else b64decode(binary),
        submitted_at=job.get("submitted_at"),
        started_at=job.get("started_at"),
        ended_at=job.get("ended_at"),
        result_expired=bool(job.get("result_expired")),
        retried_as=job.get("retried_as"),
    )


def job_id(topic: str, partition: int, offset: int, timestamp: int) -> str:
    return f"{topic}:{partition}:{offset}:{timestamp}"


def checked_id(id: str) -> str:
    """Ids come from an application's users, so a malformed one gets the error that a node would return."""
    if not isinstance(id, str):
        raise TypeError(f"a job's id is a str, not {type(id).__name__}")
    if not _ID.fullmatch(id := id.strip()):
        detail = f"a job's id is TOPIC:PARTITION:OFFSET:TIMESTAMP, as in mails:0:17:1795382203298, not {id[:300]!r}"
        raise InvalidError(detail, "invalid_request", status=400, outcome="refused")
    return id


def job_route(queue_route: str, id: str) -> str:
    return f"{queue_route}/jobs/{checked_id(id)}"
