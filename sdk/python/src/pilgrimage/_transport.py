"""Requests with retries and failover."""

import asyncio
import logging
import random
import ssl
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any
from urllib.parse import quote, urlencode

import httpx

from ._errors import PilgrimageError, UnavailableError, from_problem, from_status
from ._records import from_json, to_json
from ._time import Duration, seconds

log = logging.getLogger("pilgrimage")

_CONNECT_TIMEOUT = 5
_FIRST_BACKOFF = 0.05
_MAX_BACKOFF = 2.0
_STOP_CHECK_INTERVAL = 0.2


def path(collection: str, name: str, rest: str = "") -> str:
    # URL normalisation would turn these into another route.
    if name in ("", ".", ".."):
        raise ValueError(f"{name!r} is not a valid name")
    return f"/v1/{collection}/{quote(name, safe='')}{rest}"


def _base_url(text: str) -> str:
    try:
        url = httpx.URL(text)
    except httpx.InvalidURL as error:
        raise ValueError(f"invalid URL of a node: {error}") from None
    if url.userinfo:
        raise ValueError("pass credentials as user= and password=, not in the URL")
    if url.scheme not in ("http", "https") or not url.host or url.query or url.fragment:
        raise ValueError(f"{text!r} is not the URL of a node, such as 'http://localhost:8080'")
    return str(url).rstrip("/")


def _from_exception(what: str, error: Exception) -> PilgrimageError:
    cause: BaseException | None = error
    while cause is not None:
        if isinstance(cause, ssl.SSLCertVerificationError):
            return PilgrimageError(f"{what}: {cause}", "tls_failed", outcome="refused")
        cause = cause.__cause__ or cause.__context__
    unsent = isinstance(error, httpx.ConnectError | httpx.ConnectTimeout | httpx.PoolTimeout)
    timed_out = isinstance(error, httpx.TimeoutException)
    return UnavailableError(
        f"{what}: {'no response in time' if timed_out else str(error) or 'the connection broke'}",
        "timeout" if timed_out else "connection_failed",
        outcome="refused" if unsent else "unknown",
        retryable=True,
    )


def _from_response(what: str, response: httpx.Response) -> PilgrimageError:
    try:
        return from_problem(what, response.json())
    except (ValueError, KeyError, TypeError):
        return from_status(what, response.status_code, response.text)


def parse(response: httpx.Response) -> Any:
    try:
        return None if response.status_code == 204 else from_json(response.content)
    except ValueError:
        raise from_status(f"{response.request.method} {response.url}", response.status_code, response.text) from None


class Transport:
    def __init__(
        self,
        urls: str | Sequence[str],
        token: str | None,
        user: str | None,
        password: str | None,
        timeout: Duration,
        retry_for: Duration,
        tls: ssl.SSLContext | None,
    ) -> None:
        self._urls = [_base_url(url.strip()) for url in (urls.split(",") if isinstance(urls, str) else urls)]
        self._current = 0
        self.timeout, self.retry_for = seconds(timeout), seconds(retry_for)
        if not self._urls:
            raise ValueError("a client needs at least one URL")
        if not self.timeout:
            raise ValueError("timeout must be greater than 0")
        if (user is None) != (password is None) or (user is not None and token is not None):
            raise ValueError("pass either token, or both user and password")
        headers = {"pilgrimage-values": "exact"}
        if token is not None:
            # The HTTP library's own error would quote the token.
            if not (token and token.isascii() and token.isprintable() and token == token.strip()):
                raise ValueError("the token is empty, or has white space around it or invalid characters")
            headers["authorization"] = f"Bearer {token}"
        self._http = httpx.AsyncClient(
            headers=headers,
            auth=None if user is None else (user, password or ""),
            verify=tls or True,
            # A proxy from the environment cannot reach a local node.
            mounts={"all://localhost": None, "all://127.0.0.1": None, "all://[::1]": None},
        )

    async def close(self) -> None:
        await self._http.aclose()

    async def json(self, method: str, route: str, body: object = None, **options: Any) -> Any:
        return parse(await self.request(method, route, body, **options))

    async def request(
        self,
        method: str,
        route: str,
        body: object = None,
        *,
        query: Mapping[str, str | bytes | int | None] | None = None,
        idempotency_key: str | None = None,
        trace: Mapping[str, str] | None = None,
        idempotent: bool = True,
        timeout: float | None = None,
        retry_for: float | None = None,
        until: Callable[[], bool] | None = None,
    ) -> httpx.Response:
        """Sends a request until it succeeds. With `until`, retries end when that is true instead of after `retry_for`."""
        content = body if body is None or isinstance(body, bytes) else to_json(body)
        headers = {} if content is None else {"content-type": "application/json"}
        headers.update(trace or {})
        if idempotency_key is not None:
            headers["idempotency-key"] = idempotency_key
        pairs = [(name, "true" if value is True else value) for name, value in (query or {}).items() if value is not None and value is not False]
        target = f"{route}?{urlencode(pairs, quote_via=quote)}" if pairs else route
        timeout = timeout or self.timeout
        deadline = time.monotonic() + (self.retry_for if retry_for is None else retry_for)
        backoff, attempts, uncertain = _FIRST_BACKOFF, 0, False
        while True:
            node, retry_after = self._current, ""
            what = f"{method} {self._urls[node]}{route}"
            limits = httpx.Timeout(timeout, connect=min(timeout, _CONNECT_TIMEOUT))
            try:
                response = await self._http.request(method, self._urls[node] + target, content=content, headers=headers, timeout=limits)
            except (httpx.RequestError, ssl.SSLError) as cause:
                error = _from_exception(what, cause)
            else:
                if response.is_success:
                    return response
                error, retry_after = _from_response(what, response), response.headers.get("retry-after", "")
            attempts += 1
            # A refusal says nothing about earlier attempts.
            uncertain = uncertain or (error.outcome == "unknown" and method != "GET")
            if uncertain and error.outcome == "refused":
                error.outcome = "unknown"
            # Another node's certificate may be valid.
            if not error.retryable and not (error.code == "tls_failed" and attempts < len(self._urls)):
                raise error
            # Concurrent requests that fail on one node move on by one node together.
            if self._current == node:
                self._current = (node + 1) % len(self._urls)
            pause = max(backoff * random.uniform(0.5, 1), float(retry_after) if retry_after.isdecimal() else 0)
            resume = time.monotonic() + pause
            # A node that used up the time by hanging must not keep the others from being tried.
            untried = error.code == "timeout" and attempts < len(self._urls) and self.retry_for > 0 and retry_for is None
            if (uncertain and not idempotent) or (until is None and resume > deadline and not untried):
                raise error
            log.log(logging.WARNING if until else logging.INFO, "%s; retrying in %.2f s", error, pause)
            while (left := resume - time.monotonic()) > 0:
                if until is not None and until():
                    raise error
                await asyncio.sleep(min(left, _STOP_CHECK_INTERVAL))
            backoff = min(2 * backoff, _MAX_BACKOFF)
            # The short timeouts of consumers must not fail for ever on a cluster that is only slow.
            if error.code == "timeout" and timeout < self.timeout:
                timeout = min(2 * timeout, self.timeout)
