"""Jobs as callers see them, and their ids."""

import re
from base64 import b64decode
from dataclasses import dataclass, fields
from typing import Any, Literal, NamedTuple

from . import _wire
from ._errors import InvalidError
from ._job_options import Priority

_ID = re.compile(r"[\w.-]+:\d+:\d+:-?\d+", re.ASCII)
_UNFINISHED = {"not_reached", "delayed", "in_flight", "retrying"}

JobFilter = Literal["all", "waiting", "delayed", "running", "retrying", "done", "dead", "cancelled", "expired", "not_reached", "in_flight"]
JobStatus = Literal["waiting", "delayed", "running", "retrying", "done", "dead", "cancelled", "expired", "replaced", "excluded", "skipped", "unknown"]


def status_of(state: _wire.MessageState) -> JobStatus:
    """The word that the command, the console and the manual have for a state of the HTTP API."""
    match state:
        case "not_reached":
            return "waiting"
        case "in_flight":
            return "running"
        case _:
            return state


class _Details(NamedTuple):
    stack: str | None = None
    input: Any = None
    submitted_at: int | None = None
    started_at: int | None = None
    ended_at: int | None = None
    result_expired: bool = False
    retried_as: str | None = None
    result_error: str | None = None
    task: str | None = None
    unique: str | None = None
    priority: Priority = "normal"
    expires_at: int | None = None
    successor: str | None = None
    parent: str | None = None
    children: _wire.JobChildren | None = None


class _WithDetails:
    """These are no fields, because programs compare whole jobs, or send them to browsers, which must not get a stack trace."""

    __slots__ = ("_stored",)

    @property
    def _details(self) -> _Details:
        return _Details(*getattr(self, "_stored", ()))

    @property
    def task(self) -> str | None:
        """The name of its task, from the header `task`."""
        return self._details.task

    @property
    def stack(self) -> str | None:
        """The stack trace of `last_error`. Lists leave it out."""
        return self._details.stack

    @property
    def input(self) -> Any:
        """The submitted value, in a filtered list and after `get(id, input=True)`."""
        return self._details.input

    @property
    def submitted_at(self) -> int | None:
        """In milliseconds since the epoch, as all times are."""
        return self._details.submitted_at

    @property
    def started_at(self) -> int | None:
        """When its latest attempt began."""
        return self._details.started_at

    @property
    def ended_at(self) -> int | None:
        """When it ended."""
        return self._details.ended_at

    @property
    def result_expired(self) -> bool:
        """Whether it had a result, which retention has deleted."""
        return self._details.result_expired

    @property
    def result_error(self) -> str | None:
        """Why it is done without a result: its task has raised an error that it `throws`, or what it returned could not be stored."""
        return self._details.result_error

    @property
    def retried_as(self) -> str | None:
        """The id of the job that retries it."""
        return self._details.retried_as

    @property
    def unique(self) -> str | None:
        """Its unique name."""
        return self._details.unique

    @property
    def priority(self) -> Priority:
        """The priority of its topic."""
        return self._details.priority

    @property
    def expires_at(self) -> int | None:
        """When it expires unless its first attempt has begun."""
        return self._details.expires_at

    @property
    def successor(self) -> str | None:
        """The id of the job that has replaced it, or of a parent's `then`. `get` returns the state and the result of that job."""
        return self._details.successor

    @property
    def parent(self) -> str | None:
        """The id of the job that has spawned it."""
        return self._details.parent

    @property
    def children(self) -> _wire.JobChildren | None:
        """For a parent and its `then`, the `total` of the children, and how many have `ended`."""
        return self._details.children


@dataclass(frozen=True, slots=True)
class Job(_WithDetails):
    """A job at one moment. What does not apply is `None`."""

    id: str
    state: _wire.MessageState
    """Its `status` as the HTTP API spells it."""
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

    @property
    def status(self) -> JobStatus:
        """Its state, such as `waiting`, `running`, `done` or `dead`."""
        return status_of(self.state)

    @property
    def ended(self) -> bool:
        """Whether its state is final."""
        return self.state not in _UNFINISHED

    def __getstate__(self) -> list[Any]:
        return [*(getattr(self, field.name) for field in fields(self)), tuple(self._details)]

    def __setstate__(self, state: list[Any]) -> None:
        # A job that version 0.7.0 has pickled has no details.
        for name, value in zip([*(field.name for field in fields(self)), "_stored"], state, strict=False):
            object.__setattr__(self, name, value)


class JobPage(list[Job]):
    """A list of jobs. Unless `next_page_token` is `None`, more may follow."""

    next_page_token: str | None = None

    @property
    def jobs(self) -> list[Job]:
        """The same jobs as a plain list."""
        return list(self)


def decode_job(job: _wire.Job) -> Job:
    key = job.get("key") if (binary := job.get("key_base64")) is None else b64decode(binary)
    decoded = Job(job["id"], job["state"], key, job.get("attempt"), job.get("due"), job.get("progress"), job.get("result"), "result" in job, job.get("last_error"))
    details = _Details(
        stack=job.get("stack"),
        input=job.get("input") if (binary := job.get("input_base64")) is None else b64decode(binary),
        submitted_at=job.get("submitted_at"),
        started_at=job.get("started_at"),
        ended_at=job.get("ended_at"),
        result_expired=bool(job.get("result_expired")),
        retried_as=job.get("retried_as"),
        result_error=job.get("result_error"),
        task=job.get("task"),
        unique=job.get("unique"),
        priority=job.get("priority") or "normal",
        expires_at=job.get("expires_at"),
        successor=job.get("successor"),
        parent=job.get("parent"),
        children=job.get("children"),
    )
    object.__setattr__(decoded, "_stored", tuple(details))
    return decoded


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
