"""Requests with retries and failover."""

import builtins
import logging
import math
import random
import ssl
import time
import uuid
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from typing import Any
from urllib.parse import quote, urlencode

from ._access import base_url, is_local
from ._compression import compressed
from ._errors import (
    NotFoundError,
    PilgrimageError,
    UnavailableError,
    from_problem,
    from_status,
)
from ._forks import halt_if_inherited
from ._http import Http, NoResponse, Request, Response, Stream
from ._lifetime import Lifetime
from ._raw_values import MEDIA_TYPE, is_spoilt, refuses_raw_values, with_base64
from ._records import from_json, from_response, to_json
from ._retries import Attempts, Cluster
from ._time import Duration, seconds

log = logging.getLogger("pilgrimage")

_PARTITION_REFUSES = {"no_leader", "node_unreachable", "not_enough_replicas", "partition_offline"}
_RAW_PAGES = f"{MEDIA_TYPE}, application/json"
_PARTIAL_WAIT = "1s"
STOP_CHECK_INTERVAL = 0.2

Query = Mapping[str, str | bytes | int | None]


def path(collection: str, name: str, rest: str = "") -> str:
    # URL normalisation would turn these into another route.
    if name in ("", ".", ".."):
        raise ValueError(f"{name!r} is not a valid name")
    return f"/v1/{collection}/{quote(name, safe='')}{rest}"


def _target(route: str, query: Query | None) -> str:
    pairs = [(name, "true" if value is True else value) for name, value in (query or {}).items() if value is not None and value is not False]
    return f"{route}?{urlencode(pairs, quote_via=quote)}" if pairs else route


def _from_failure(what: str, failure: NoResponse) -> PilgrimageError:
    cause = failure.__cause__
    while cause is not None:
        if isinstance(cause, ssl.SSLCertVerificationError):
            return PilgrimageError(f"{what}: {cause}", "tls_failed", outcome="refused")
        cause = cause.__cause__
    return UnavailableError(f"{what}: {failure}", "timeout" if failure.timed_out else "connection_failed", outcome="unknown" if failure.was_sent else "refused", retryable=True)


def _from_response(what: str, response: Response) -> PilgrimageError:
    try:
        return from_problem(what, from_json(response.content))
    except (ValueError, KeyError, TypeError, RecursionError):
        return from_status(what, response.status, response.text)


def parse(response: Response) -> Any:
    try:
        return None if response.status == 204 else from_response(response.content)
    except (ValueError, LookupError, AttributeError, RecursionError):
        raise from_status(f"{response.method} {response.url}", response.status, response.text) from None


def cluster_of(urls: str | Sequence[str], timeout: Duration, retry_for: Duration, compress: bool | None, share: bool | None = None) -> Cluster:
    cluster = Cluster([base_url(url.strip()) for url in (urls.split(",") if isinstance(urls, str) else urls)], seconds(timeout), seconds(retry_for))
    if not cluster.urls:
        raise ValueError("a client needs at least one URL")
    if not cluster.timeout:
        raise ValueError("timeout must be greater than 0")
    if not isinstance(compress, bool | None):
        raise TypeError(f"compress must be True, False or None, not {compress!r}")
    if not isinstance(share, bool | None):
        raise TypeError(f"share must be True, False or None, not {share!r}")
    cluster.share = share is not False
    cluster.compress = not all(map(is_local, cluster.urls)) if compress is None else compress
    return cluster


class Transport:
    """Sends requests over blocking or asyncio connections. All code above it is shared by both clients."""

    def __init__(self, cluster: Cluster, http: Http, lifetime: Lifetime | None = None) -> None:
        self._cluster, self._http, self.findings = cluster, http, cluster.findings
        self.sleep, self.enter, self.access, self.may_share = http.sleep, http.enter, http.access, cluster.share
        self.urls, self.timeout, self.retry_for = cluster.urls, cluster.timeout, cluster.retry_for
        self.lifetime = lifetime or Lifetime()

    @property
    def page_headers(self) -> dict[str, str]:
        """For a read, a poll or an acquire. A client that shares nothing may talk to a mock, which knows only JSON."""
        return {"accept": _RAW_PAGES} if self.may_share and not self.findings.refuses_raw_values else {}

    @property
    def closed(self) -> bool:
        return self.lifetime.is_over()

    @property
    def current_url(self) -> str:
        """The node at which requests begin."""
        return self.urls[self._cluster.current]

    def check_open(self) -> None:
        if self.closed:
            raise RuntimeError("the client is closed")

    @contextmanager
    def writing(self) -> Iterator[None]:
        """Admits a write, for which `close` then waits."""
        with self.lifetime.writing(self._http.caller()):
            self.check_open()
            yield

    def lasting(self) -> Transport:
        """A transport that stays open when the client closes, so that work in progress can be finished."""
        self.check_open()
        return Transport(self._cluster, self._http)

    def blocking(self) -> Transport:
        """The same transport for the package's own threads, which use no event loop."""
        return Transport(self._cluster, self._http.blocking(), self.lifetime)

    async def open(self, request: Request) -> Stream:
        """One attempt whose response is read while it arrives. Compression would hold back its parts."""
        return await self._http.open(request._replace(headers=request.headers | {"accept-encoding": "identity"}))

    async def json(self, method: str, route: str, body: object = None, **options: Any) -> Any:
        return parse(await self.request(method, route, body, **options))

    async def delete(self, route: str) -> None:
        try:
            await self.json("DELETE", route)
        except NotFoundError as error:
            # With an unknown outcome, an earlier attempt has deleted it.
            if error.outcome == "refused":
                raise

    async def list(self, collection: str, **query: str | None) -> builtins.list[Any]:
        """The items of all pages. A page can be empty although more follow."""
        items, token = [], None
        while True:
            page = await self.json("GET", f"/v1/{collection}", query={**query, "page_token": token})
            items += page[collection]
            if not (token := page.get("next_page_token")):
                return items

    def _encoded(self, records: bytes, *, plain: bool = False) -> tuple[bytes, dict[str, str]]:
        """A body with records as it is sent, and the headers that describe it."""
        if plain or not self.may_share or self.findings.refuses_raw_values:
            records = with_base64(records)
        headers = {"content-type": MEDIA_TYPE if 0 in records else "application/json"}
        if self._cluster.compress and (smaller := compressed(records)):
            return smaller, headers | {"content-encoding": "gzip"}
        return records, headers

    async def request(
        self,
        method: str,
        route: str,
        body: object = None,
        *,
        query: Query | Callable[[], Query] | None = None,
        idempotency_key: str | None = None,
        movable: bool = False,
        has_records: bool = False,
        trace: Mapping[str, str] | None = None,
        extra_headers: Mapping[str, str] | None = None,
        idempotent: bool = True,
        timeout: float | None = None,
        retry_for: float | None = None,
        deadline: float | None = None,
        until: Callable[[], bool] | None = None,
        gives_up: Callable[[PilgrimageError], object] | None = None,
        admitted: bool = False,
        uncertain: bool = False,
        shared: bool = False,
        send: Callable[[Request], Awaitable[Response]] | None = None,
        observe: Callable[[Response], None] | None = None,
    ) -> Response:
        """Sends a request until it succeeds. With `until`, retries end when that is true instead of after `retry_for`.

        A `deadline`, by the monotonic clock, replaces `retry_for`, and also ends an attempt that is under way.
        A `movable` write that a node has refused gets a new idempotency key, and with it another partition.
        A body that `has_records` may have raw values, and may be compressed. A `query` that is a function is called for each attempt.
        `gives_up` sees each failure, and can end the retries. An `admitted` call is inside `writing`. It gets one attempt in any case, and more while `close` waits.
        An `uncertain` request may have had its effect already. `send` makes an attempt in another way. `observe` sees each response.
        The first attempt of a `shared` write ends soon after one partition has stored its records.
        """
        content = body if body is None or isinstance(body, bytes) else to_json(body)
        records, content_headers = content, {} if content is None else {"content-type": "application/json"}
        if has_records and records:
            content, content_headers = self._encoded(records)
        headers = {"accept-encoding": "gzip" if self._cluster.compress else "identity", **(trace or {}), **(extra_headers or {})}
        if idempotency_key is not None:
            headers["idempotency-key"] = idempotency_key
        if shared and not uncertain:
            headers["pilgrimage-partial-wait"] = _PARTIAL_WAIT
        retry_for = retry_for if deadline is None else math.inf
        attempts = Attempts(self._cluster, writes=method != "GET", idempotent=idempotent, timeout=timeout, retry_for=retry_for, endless=until is not None)
        attempts.uncertain = uncertain
        silences = 0

        def give_up_raw_values() -> None:
            nonlocal content, content_headers
            if has_records and records:
                content, content_headers = self._encoded(records, plain=True)
            if headers.get("accept") == _RAW_PAGES:
                del headers["accept"]

        is_ended = self.lifetime.ends_writes if admitted else self.lifetime.is_over
        while True:
            halt_if_inherited()
            if not admitted and is_ended():
                raise RuntimeError("the client is closed")
            admitted = False
            url, began, retry_after = self._cluster.urls[attempts.node], time.monotonic(), ""
            is_raw = content_headers.get("content-type") == MEDIA_TYPE or headers.get("accept") == _RAW_PAGES
            try:
                # Long polls, heartbeats and acknowledgements have timeouts of their own, and wait for no turn.
                async with self._http.turn(attempts.limit(deadline, began)) if timeout is None else nullcontext():
                    url, target = attempts.begin(), _target(route, query() if callable(query) else query)
                    response = await (send or self._http.send)(Request(method, url, target, content, content_headers | headers, attempts.limit(deadline, time.monotonic()), shared))
                if is_raw and response.is_success and is_spoilt(response.content):
                    self.findings.refuses_raw_values = True
                    raise NoResponse(ValueError("a gateway has replaced or changed the response"), was_sent=True)
            except NoResponse as failure:
                error = _from_failure(f"{method} {url}{route}", failure)
            else:
                if observe is not None:
                    observe(response)
                if response.is_success:
                    attempts.succeeded()
                    # Reads are polled, and would repeat their warning.
                    if method != "GET" and (warning := response.headers.get("pilgrimage-warning")):
                        log.warning("%s %s: %s", method, route, warning)
                    return response
                error, retry_after = _from_response(f"{method} {url}{route}", response), response.headers.get("retry-after", "")
                if is_raw and refuses_raw_values(error, in_body=content_headers.get("content-type") == MEDIA_TYPE):
                    self.findings.refuses_raw_values = admitted = True
                    give_up_raw_values()
                    continue
            # Some firewalls only close the connection.
            silences += error.problem is None
            if is_raw and (self.findings.refuses_raw_values or silences > 1):
                give_up_raw_values()
            pause = attempts.failed(error, time.monotonic() - began, float(retry_after) if retry_after.isdecimal() else 0, random.random())
            if (gives_up is not None and gives_up(error)) or pause is None or (deadline is not None and deadline <= time.monotonic() + pause):
                raise error
            headers.pop("pilgrimage-partial-wait", None)
            if movable and error.code in _PARTITION_REFUSES and not attempts.uncertain:
                headers["idempotency-key"] = uuid.uuid4().hex
            log.log(logging.WARNING if until else logging.INFO, "%s; retrying in %.2f s", error, pause)
            resume = time.monotonic() + pause
            while (left := resume - time.monotonic()) > 0 and not is_ended():
                if until is not None and until():
                    raise error
                await self._http.sleep(min(left, STOP_CHECK_INTERVAL))
