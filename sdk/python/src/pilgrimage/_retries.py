"""The rules of retries and failover. No I/O: times and random numbers come in as values."""

from dataclasses import dataclass, field

from ._errors import PilgrimageError

_FIRST_BACKOFF = 0.05
_MAX_BACKOFF = 2.0
# A proxy's rate limit may ask for hours, which a consumer would sleep through.
_MAX_ENDLESS_PAUSE = 10.0
_FREEZE_MARGIN = 1.0
_MAX_FREEZES = 3
# A socket with a timeout of 0 does not wait at all.
_MIN_TIMEOUT = 0.01


@dataclass
class Findings:
    """What responses have shown about the nodes and the proxies before them."""

    has_submitted: bool = False
    # Whether lines were seen to arrive at once. A proxy may hold back each response until it is complete.
    streams: bool = False
    refuses_raw_values: bool = False


@dataclass
class Cluster:
    """The nodes of a client, its limits, and the node at which requests begin."""

    urls: list[str]
    timeout: float
    retry_for: float
    current: int = 0
    compress: bool = False
    share: bool = True
    findings: Findings = field(default_factory=Findings)


class Attempts:
    """The attempts of one request. `node` and `timeout` are those of the next one."""

    def __init__(self, cluster: Cluster, *, writes: bool, idempotent: bool, timeout: float | None, retry_for: float | None, endless: bool) -> None:
        self._cluster, self._writes, self._idempotent, self._endless = cluster, writes, idempotent, endless
        self._tries_all = retry_for is None and cluster.retry_for > 0
        self._left = cluster.retry_for if retry_for is None else retry_for
        self._backoff, self._failures, self._freezes = _FIRST_BACKOFF, 0, 0
        self.node, self.timeout = cluster.current, timeout or cluster.timeout
        self.uncertain = False

    def begin(self) -> str:
        """The URL for the next attempt. While the first waited for its turn, other requests may have left a node that hangs."""
        if not self._failures:
            self.node = self._cluster.current
        return self._cluster.urls[self.node]

    def limit(self, deadline: float | None, now: float) -> float:
        """The timeout of the next attempt. A node that hangs leaves half of the time to those that were not tried."""
        if deadline is None:
            return self.timeout
        share = 0.5 if self._failures + 1 < len(self._cluster.urls) else 1
        return max(min(self.timeout, (deadline - now) * share), _MIN_TIMEOUT)

    def succeeded(self) -> None:
        if self._failures:
            self._cluster.current = self.node

    def failed(self, error: PilgrimageError, elapsed: float, retry_after: float, jitter: float) -> float | None:
        """Returns the pause before the next attempt, or `None` to give up. `jitter` is between 0 and 1."""
        cluster = self._cluster
        self._failures += 1
        # A refusal says nothing about earlier attempts.
        self.uncertain = self.uncertain or (error.outcome == "unknown" and self._writes)
        if self.uncertain and error.outcome == "refused":
            error.outcome = "unknown"
        untried = self._failures < len(cluster.urls)
        # Another node's certificate may be valid.
        if not error.retryable and not (error.code == "tls_failed" and untried):
            return None
        failed, self.node = self.node, (self.node + 1) % len(cluster.urls)
        # A node that reports the problem of one partition still serves the requests for the others.
        if cluster.current == failed and (error.problem is None or error.code == "not_ready"):
            cluster.current = self.node
        if self.uncertain and not self._idempotent:
            return None
        if self._freezes < _MAX_FREEZES and self._may_have_frozen(error, elapsed):
            self._freezes += 1
        else:
            self._left -= elapsed
        if error.problem is None and (error.status or 0) >= 500:
            # A proxy's error page has a fixed Retry-After, which may outlast `retry_for`, a lock or a session.
            retry_after = min(retry_after, _MAX_BACKOFF)
        pause = max(self._backoff * (1 + jitter) / 2, retry_after)
        self._left -= pause
        self._backoff = min(2 * self._backoff, _MAX_BACKOFF)
        # The short timeouts of consumers must not fail for ever on a cluster that is only slow.
        if error.code == "timeout" and self.timeout < cluster.timeout:
            self.timeout = min(2 * self.timeout, cluster.timeout)
        if self._endless:
            return min(pause, _MAX_ENDLESS_PAUSE)
        # A node that used up the time by hanging must not keep the others from being tried.
        return pause if self._left >= 0 or (error.code == "timeout" and untried and self._tries_all) else None

    def _may_have_frozen(self, error: PilgrimageError, elapsed: float) -> bool:
        """The time in which the process was frozen is not the cluster's, and must not use up the retries."""
        return elapsed > _FREEZE_MARGIN + (0 if error.code == "connection_failed" else self.timeout)
