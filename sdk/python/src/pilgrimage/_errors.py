"""Errors, by what the caller can do about them."""

from contextlib import suppress
from typing import Any

from ._wire import Outcome, Problem


class PilgrimageError(Exception):
    """A failed request.

    `code` is the node's problem code, or else `connection_failed`, `timeout`, `tls_failed`, `unexpected_response` or
    `not_sent`. `outcome` says whether any attempt had an effect, and `problem` is the node's whole document.
    """

    def __init__(
        self,
        message: str,
        code: str = "unexpected_response",
        *,
        status: int | None = None,
        outcome: Outcome = "unknown",
        retryable: bool = False,
        problem: Problem | None = None,
    ) -> None:
        super().__init__(message)
        self.code = code
        self.status = status
        self.outcome = outcome
        self.retryable = retryable
        self.problem = problem


class InvalidError(PilgrimageError):
    """The request or one of its records is invalid or too large."""


class AuthError(PilgrimageError):
    """Credentials (401) or a permission (403) are missing."""


class NotFoundError(PilgrimageError):
    """The topic, partition, group or queue does not exist, or the records are gone."""


class ConflictError(PilgrimageError):
    """The request conflicts with the state of the cluster."""


class UnavailableError(PilgrimageError):
    """No node could serve the request in time."""


class SignatureError(ValueError):
    """A push delivery is not authentic, or not recent."""


_BY_STATUS: dict[int, type[PilgrimageError]] = {
    **dict.fromkeys((400, 413, 415, 416, 422, 431), InvalidError),
    **dict.fromkeys((401, 403), AuthError),
    **dict.fromkeys((404, 410), NotFoundError),
    **dict.fromkeys((409, 412), ConflictError),
}


def name_needed_version(error: PilgrimageError, advice: str = "", version: str = "0.8.0") -> None:
    """For a refusal that an older node gives."""
    error.args = (f"{error}; this client needs nodes of version {version} or later{advice}",)


def note_stored(error: BaseException, name: str, stored: list[Any]) -> None:
    """Gives the error that has ended a bulk submission an attribute with the jobs that were stored before it."""
    # The caller's iterable may raise a frozen exception.
    with suppress(AttributeError):
        setattr(error, name, stored)
        error.add_note(f"{len(stored)} jobs were stored before this error, which has them in `{name}`.")


def from_problem(what: str, problem: Problem) -> PilgrimageError:
    kind = UnavailableError if problem["retryable"] else _BY_STATUS.get(problem["status"], PilgrimageError)
    return kind(
        f"{what}: {problem['detail']} ({problem['code']})",
        problem["code"],
        status=problem["status"],
        outcome=problem["outcome"],
        retryable=problem["retryable"],
        problem=problem,
    )


def from_status(what: str, status: int, body: str) -> PilgrimageError:
    """The error for a response that is no problem document, such as that of a proxy."""
    retryable = status in (408, 429) or status >= 500
    kind = UnavailableError if retryable else _BY_STATUS.get(status, PilgrimageError)
    if kind is NotFoundError:
        # Only a node can say that something does not exist.
        kind = PilgrimageError
    outcome: Outcome = "refused" if 400 <= status < 500 else "unknown"
    return kind(f"{what}: unexpected response, status {status}: {body[:200]}", status=status, outcome=outcome, retryable=retryable)
