"""JSON bodies of the API. Each has the name of its schema in the OpenAPI document, and a test compares them."""

from datetime import timedelta
from typing import Any, Literal, NotRequired, TypedDict

from ._time import Duration, Start

Outcome = Literal["refused", "unknown", "applied"]


class Problem(TypedDict):
    code: str
    status: int
    detail: str
    outcome: Outcome
    retryable: bool
    record: NotRequired[int | None]
    partition: NotRequired[int | None]
    start_offset: NotRequired[int | None]


class NewRecord(TypedDict, total=False):
    key: str
    key_base64: str
    value: Any
    value_base64: str
    headers: list[list[str]]
    partition: int
    timestamp: int


class Position(TypedDict):
    partition: int
    offset: int
    timestamp: int


class Produced(TypedDict):
    records: list[Position]


class Record(Position):
    key: NotRequired[str | None]
    key_base64: NotRequired[str | None]
    value: NotRequired[Any]
    value_base64: NotRequired[str | None]
    headers: NotRequired[list[list[str]]]


class RecordPage(TypedDict):
    records: list[Record]
    next: str


class GroupRecord(Record):
    topic: str


class GroupPosition(TypedDict):
    topic: str
    partition: int
    offset: int


class CommitRequest(TypedDict):
    member: str
    generation: int
    commit: list[GroupPosition]


class PollRequest(CommitRequest):
    topics: list[str]
    start: str
    limit: int
    wait: str
    session_timeout: str
    instance: str | None


class Polled(TypedDict):
    member: str
    generation: int
    next: list[GroupPosition]
    records: list[GroupRecord]
    skipped: NotRequired[list[Any]]


class TransactionGroup(CommitRequest):
    group: str


class Message(GroupRecord):
    token: str
    attempt: int
    lock_ms: int


class Release(TypedDict):
    token: str
    delay: str | None
    reason: NotRequired[str]


class Reject(TypedDict):
    token: str
    reason: str


class Renew(TypedDict):
    token: str
    lock: str


class AcknowledgeRequest(TypedDict):
    accept: list[str]
    release: list[Release]
    reject: list[Reject]
    renew: list[Renew]


class AcquireRequest(TypedDict):
    max: int
    wait: str
    lock: NotRequired[str]
    acknowledge: NotRequired[AcknowledgeRequest]


class Acquired(TypedDict):
    messages: list[Message]
    lost: NotRequired[list[str]]


class Acknowledged(TypedDict):
    lost: list[str]


class DeadLetters(TypedDict):
    topic: NotRequired[str | None]
    records: list[Record]


class DelayedMessage(TypedDict):
    topic: str
    due: int
    attempts: int
    record: Record


class DelayedMessages(TypedDict):
    messages: list[DelayedMessage]
    next_page_token: NotRequired[str | None]


class Redriven(TypedDict):
    redriven: int
    more: NotRequired[bool]


class QueuePatch(TypedDict, total=False):
    """Settings of a queue to change."""

    topics: list[str]
    start: Start
    lock: Duration
    max_deliveries: int
    backoff: Duration
    max_backoff: Duration
    dead_letter: str
    key_ordered: bool
    max_in_flight: int
    keep_unfinished: bool
    latest_per_key: bool
    fair: bool
    key_concurrency: int
    key_rate: str


class QueueSettings(TypedDict):
    """The settings of a queue."""

    topics: list[str]
    lock_ms: int
    max_deliveries: int
    backoff_ms: int
    max_backoff_ms: int
    dead_letter: NotRequired[str | None]
    key_ordered: bool
    max_in_flight: int
    keep_unfinished: NotRequired[bool]


class QueueCounts(TypedDict):
    """Messages by state."""

    ready: int
    in_flight: int
    delayed: int
    dead: int
    expired: int


class QueuePartition(QueueCounts):
    topic: str
    partition: int
    done: int


class QueueExits(TypedDict):
    """Messages that left a queue without being accepted."""

    dead_lettered: int
    dropped: int
    cancelled: int
    replaced: int
    skipped: int
    expired: int
    purged: int
    detached: int


class Queue(QueueSettings):
    """The settings of a queue, and its message counts in total and by partition."""

    queue: str
    counts: QueueCounts
    partitions: list[QueuePartition]
    latest_per_key: NotRequired[bool]
    fair: NotRequired[bool]
    key_concurrency: NotRequired[int]
    key_rate: NotRequired[str]
    warning: NotRequired[str | None]
    paused: NotRequired[bool]
    dying: NotRequired[int]
    dead_letter_error: NotRequired[str | None]
    exits: NotRequired[QueueExits]
    oldest_lock_ms: NotRequired[int | None]


class KeyBacklog(TypedDict):
    key: NotRequired[str | None]
    key_base64: NotRequired[str | None]
    waiting: int
    in_flight: int
    limit: NotRequired[str | None]


class KeyBacklogs(TypedDict):
    keys: list[KeyBacklog]
    warnings: NotRequired[list[str]]


class SubscriptionFilter(TypedDict, total=False):
    key: str | None
    header: list[str]
    json: list[str]
    text: str | None
    any_header: list[str]
    any_json: list[str]


class SubscriptionPatch(TypedDict, total=False):
    """Settings of a push subscription to change. `give_up_after` and `pause_after` may be `never`."""

    topics: list[str]
    url: str
    start: Start
    filter: SubscriptionFilter
    event_types: list[str]
    event_type_from: str
    secret: str
    headers: dict[str, str]
    concurrency: int
    rate_limit: int
    batch: int
    key_ordered: bool
    latest_per_key: bool
    fair: bool
    key_concurrency: int
    key_rate: str
    timeout: Duration
    max_deliveries: int
    backoff: Duration
    max_backoff: Duration
    give_up_after: Duration
    pause_after: Duration
    stable_ids: bool


SubscriptionState = Literal["active", "probing", "paused"]


class Subscription(TypedDict):
    """The settings and the state of a push subscription."""

    name: str
    secret: NotRequired[str | None]
    state: SubscriptionState
    paused_reason: NotRequired[str | None]
    warning: NotRequired[str | None]
    topics: list[str]
    url: str
    filter: SubscriptionFilter
    event_types: NotRequired[list[str]]
    event_type_from: NotRequired[str | None]
    concurrency: int
    rate_limit: int
    batch: int
    key_ordered: bool
    latest_per_key: NotRequired[bool]
    fair: NotRequired[bool]
    key_concurrency: NotRequired[int]
    key_rate: NotRequired[str]
    timeout_ms: int
    max_deliveries: int
    backoff_ms: int
    max_backoff_ms: int
    give_up_after_ms: NotRequired[int | None]
    pause_after_ms: NotRequired[int | None]
    stable_ids: NotRequired[bool]
    dead_letter: str
    backlog: NotRequired[int | None]
    counts: NotRequired[QueueCounts | None]
    delivered: int
    failed: int


class DeliveryAttempt(TypedDict):
    """One request to an endpoint. It has an `error` unless the endpoint accepted it."""

    timestamp: int
    id: str
    topic: NotRequired[str | None]
    partition: NotRequired[int | None]
    offset: NotRequired[int | None]
    key: NotRequired[str | None]
    key_base64: NotRequired[str | None]
    records: int
    attempt: int
    status: NotRequired[int | None]
    error: NotRequired[str | None]
    duration_ms: int


class DeliveryAttempts(TypedDict):
    attempts: list[DeliveryAttempt]
    next_page_token: NotRequired[str | None]


class TopicPatch(TypedDict, total=False):
    """Settings of a topic to change. A duration is milliseconds, a `timedelta` or text with a unit, and a size is bytes or such text.

    `None` lifts a retention limit.
    """

    partitions: int
    replication_factor: int
    auto_replication: bool
    min_insync_replicas: int
    durability: Literal["fsync", "replicated"]
    cleanup: Literal["delete", "compact", "compact,delete"]
    compression: Literal["producer", "zstd"]
    timestamp_type: Literal["create", "append"]
    unclean_election: Literal["manual", "balanced", "aggressive"]
    retention_ms: int | timedelta | str | None
    retention_bytes: int | str | None
    tiered: bool
    local_retention_ms: int | timedelta | str | None
    local_retention_bytes: int | str | None
    segment_ms: int | timedelta | str
    segment_bytes: int | str
    max_record_bytes: int | str
    min_compaction_lag_ms: int | timedelta | str
    tombstone_retention_ms: int | timedelta | str


class Topic(TypedDict):
    """A topic and its settings."""

    name: str
    id: str
    created_at: str
    partitions: int
    replication_factor: int
    auto_replication: NotRequired[bool]
    min_insync_replicas: int
    durability: Literal["fsync", "replicated"]
    cleanup: NotRequired[Literal["delete", "compact", "compact,delete"]]
    compaction: NotRequired[dict[str, Any]]
    compression: Literal["producer", "zstd"]
    timestamp_type: Literal["create", "append"]
    unclean_election: NotRequired[Literal["manual", "balanced", "aggressive"]]
    retention_ms: NotRequired[int | None]
    retention_bytes: NotRequired[int | None]
    tiered: NotRequired[bool]
    local_retention_ms: NotRequired[int | None]
    local_retention_bytes: NotRequired[int | None]
    local_bytes: NotRequired[int]
    remote_bytes: NotRequired[int]
    segment_ms: int
    segment_bytes: int
    max_record_bytes: int
    min_compaction_lag_ms: NotRequired[int]
    tombstone_retention_ms: NotRequired[int]


MissedTimes = Literal["latest", "all", "skip"]


class ScheduleProblem(TypedDict):
    code: str
    detail: str


class Schedule(TypedDict):
    name: str
    state: Literal["active", "failing", "paused", "unknown"]
    error: NotRequired[ScheduleProblem | None]
    topic: str
    record: NotRequired[NewRecord | None]
    cron: NotRequired[str | None]
    timezone: NotRequired[str | None]
    every_ms: NotRequired[int | None]
    missed: MissedTimes
    encode: bool
    owner: NotRequired[str | None]
    created_at: str
    next_time: NotRequired[str | None]
    last_time: NotRequired[str | None]
    written: NotRequired[int | None]
    skipped: NotRequired[int | None]
    node: NotRequired[str | None]
    may_change: bool
    may_run: bool
    may_delete: bool


class IssuedToken(TypedDict):
    token: str
    expires_at: str


class DeadLetterId(TypedDict):
    partition: int
    offset: int


class ConsumerTrace(TypedDict):
    kind: str
    name: str
    state: Literal["not_reached", "excluded", "delayed", "in_flight", "retrying", "done", "replaced", "cancelled", "dead", "expired", "skipped", "unknown"]
    due: NotRequired[int | None]
    deliveries: NotRequired[int | None]
    detail: NotRequired[str | None]
    limit: NotRequired[str | None]
    letter: NotRequired[DeadLetterId | None]
    attempts: NotRequired[list[DeliveryAttempt]]


class TracedRecord(TypedDict):
    record: Record
    consumers: list[ConsumerTrace]
    excluded: NotRequired[int | None]


class UnsearchedRecords(TypedDict):
    partition: int
    before: NotRequired[int | None]


class TraceSearch(TypedDict):
    since: NotRequired[int | None]
    unsearched: list[UnsearchedRecords]
    attempts_since: NotRequired[int | None]


class Trace(TypedDict):
    records: list[TracedRecord]
    search: TraceSearch
    warnings: list[str]


SourceScheme = Literal["standard", "stripe", "github", "shopify", "slack", "hmac", "token"]
SignatureEncoding = Literal["hex", "base64"]


class SourceSettings(TypedDict, total=False):
    """Settings of a source to change. A new one needs `topic`, `verify` and `secrets`. An empty `key_from` removes that setting."""

    topic: str
    verify: SourceScheme
    secrets: list[str]
    key_from: str
    header: str
    prefix: str
    encoding: SignatureEncoding


class SourceRefusal(TypedDict):
    timestamp: int
    code: str
    detail: str


class Source(TypedDict):
    """The settings of a source, and its requests since each node started. In a list, `recent_refusals` is empty."""

    name: str
    topic: str
    verify: SourceScheme
    key_from: NotRequired[str | None]
    header: NotRequired[str | None]
    prefix: NotRequired[str | None]
    encoding: NotRequired[SignatureEncoding | None]
    path: str
    secret_count: int
    owner: NotRequired[str | None]
    created_at: int
    may_change: bool
    may_delete: bool
    accepted: int
    duplicates: int
    refused: int
    last_accepted_at: NotRequired[int | None]
    warning: NotRequired[str | None]
    recent_refusals: list[SourceRefusal]
    missing: NotRequired[list[str]]


class ApiKey(TypedDict):
    """An API key. Only the response that creates or rotates it has the secret `key`."""

    id: str
    name: str
    user: str
    key: NotRequired[str | None]
    access_key: NotRequired[bool]
    created_at: str
    expires_at: NotRequired[str | None]
    previous_key_expires_at: NotRequired[int | None]
    subscriptions: NotRequired[list[str]]
    schedules: NotRequired[list[str]]
    sources: NotRequired[list[str]]


class ApiKeyList(TypedDict):
    api_keys: list[ApiKey]
