"""JSON bodies of the API. Generated from the OpenAPI document by `python3 sdk/python/scripts/generate.py`."""

from datetime import timedelta
from typing import Any, Literal, NotRequired, TypedDict

from ._time import Duration, Start

Outcome = Literal["refused", "unknown", "applied"]


class Problem(TypedDict):
    """The body of every error response: a problem document (RFC 9457)."""

    acknowledged: NotRequired[int | None]
    code: str
    dead_lettered: NotRequired[int | None]
    detail: str
    end_offset: NotRequired[int | None]
    line: NotRequired[int | None]
    missing: NotRequired[str | None]
    outcome: Outcome
    partition: NotRequired[int | None]
    record: NotRequired[int | None]
    retryable: bool
    start_offset: NotRequired[int | None]
    status: int
    stored: NotRequired[list[dict[str, Any]]]
    stored_lines: NotRequired[list[list[int]]]
    title: NotRequired[str]
    topic: NotRequired[str | None]
    type: NotRequired[str]
    unknown_lines: NotRequired[list[list[int]]]


class RefusedResult(TypedDict):
    """A result that is not stored. Its job is still locked."""

    problem: Problem
    token: str


class Acknowledged(TypedDict):
    """The result of an acknowledgement."""

    acknowledged: int
    cancelled: NotRequired[list[str]]
    lost: list[str]
    refused: NotRequired[list[RefusedResult]]
    timed_out: NotRequired[list[str]]


class JobCompletion(TypedDict):
    """The result with which an acknowledgement finishes a job."""

    error: NotRequired[str | None]
    has_progress: NotRequired[bool]
    id: str
    token: str
    value: NotRequired[Any]


class Reject(TypedDict):
    """A message to reject: it is not delivered again."""

    reason: NotRequired[str]
    stack: NotRequired[str | None]
    token: str


class Release(TypedDict):
    """A message to release for redelivery."""

    delay: NotRequired[str | None]
    reason: NotRequired[str | None]
    stack: NotRequired[str | None]
    token: str


class Renew(TypedDict):
    """A message whose lock is renewed."""

    lock: str
    timeout: NotRequired[str | None]
    token: str


class Snooze(TypedDict):
    """A message to put off without spending a delivery. Build it from the token."""

    delay: NotRequired[str | None]
    reason: NotRequired[str | None]
    token: str
    whole_key: NotRequired[bool]


class AcknowledgeRequest(TypedDict, total=False):
    """Acknowledgements for acquired messages."""

    accept: list[str]
    complete: list[JobCompletion]
    reject: list[Reject]
    release: list[Release]
    renew: list[Renew]
    snooze: list[Snooze]


class AcquireRequest(TypedDict, total=False):
    """A request to acquire messages. A missing queue is created, consuming the given topics or the topic with its name."""

    acknowledge: AcknowledgeRequest
    last_attempts: bool
    lock: str | None
    max: int | None
    timeout: str | None
    topics: list[str] | None
    wait: str | None


class Record(TypedDict):
    """A record that was read."""

    headers: NotRequired[list[list[str]]]
    key: NotRequired[str | None]
    key_base64: NotRequired[str | None]
    offset: int
    partition: int
    timestamp: int
    value: NotRequired[Any]
    value_base64: NotRequired[str | None]


class Message(Record):
    """A delivered message, locked for one consumer."""

    attempt: int
    lock_ms: int
    token: str
    topic: str


class Acquired(TypedDict):
    """Messages for one consumer."""

    acknowledged: NotRequired[int]
    acquire_error: NotRequired[str]
    alone: NotRequired[list[str]]
    cancelled: NotRequired[list[str]]
    failures: NotRequired[dict[str, int]]
    last_attempts: NotRequired[list[str]]
    lost: NotRequired[list[str]]
    messages: list[Message]
    refused: NotRequired[list[RefusedResult]]
    timed_out: NotRequired[list[str]]


class ApiKey(TypedDict):
    """An API key."""

    access_key: NotRequired[bool]
    created_at: str
    expires_at: NotRequired[str | None]
    id: str
    key: NotRequired[str | None]
    name: str
    previous_key_expires_at: NotRequired[int | None]
    schedules: NotRequired[list[str]]
    sources: NotRequired[list[str]]
    subscriptions: NotRequired[list[str]]
    user: str


class ApiKeyList(TypedDict):
    """All API keys, by id."""

    api_keys: list[ApiKey]


GroupPosition = TypedDict("GroupPosition", {"from": NotRequired[int | None], "offset": int, "partition": int, "topic": str})


class CommitRequest(TypedDict, total=False):
    """A request to commit offsets without a poll."""

    commit: list[GroupPosition]
    generation: int | None
    member: str | None


class DeadLetters(TypedDict):
    """Dead letters of a queue."""

    records: list[Record]
    topic: NotRequired[str | None]


class DeliveryAttempt(TypedDict):
    """One request to an endpoint."""

    attempt: int
    duration_ms: int
    error: NotRequired[str | None]
    id: str
    key: NotRequired[str | None]
    key_base64: NotRequired[str | None]
    offset: NotRequired[int | None]
    partition: NotRequired[int | None]
    records: int
    status: NotRequired[int | None]
    timestamp: int
    topic: NotRequired[str | None]


class DelayedMessage(TypedDict):
    """A message that is due later."""

    attempts: int
    due: int
    last_error: NotRequired[DeliveryAttempt | None]
    record: Record
    topic: str


class DelayedMessages(TypedDict):
    """A page of delayed messages, by topic, partition and offset."""

    messages: list[DelayedMessage]
    next_page_token: NotRequired[str | None]


class DeliveryAttempts(TypedDict):
    """A page of a subscription's kept attempts."""

    attempts: list[DeliveryAttempt]
    kept_from: NotRequired[int | None]
    next_page_token: NotRequired[str | None]


class IssuedToken(TypedDict):
    """A token with which a web page reads records."""

    expires_at: str
    token: str


class JobChildren(TypedDict):
    """How far the children of a job are."""

    ended: int
    total: int


class DeadLetterId(TypedDict):
    """Where a dead letter is in the dead-letter topic."""

    offset: int
    partition: int


Priority = Literal["critical", "high", "normal", "low"]


MessageState = Literal["not_reached", "excluded", "delayed", "in_flight", "retrying", "done", "replaced", "cancelled", "dead", "expired", "skipped", "unknown"]


class Job(TypedDict):
    """A job. The fields that do not apply are absent."""

    attempt: NotRequired[int | None]
    children: NotRequired[JobChildren]
    due: NotRequired[int | None]
    ended_at: NotRequired[int | None]
    expires_at: NotRequired[int | None]
    id: str
    input: NotRequired[Any]
    input_base64: NotRequired[str | None]
    key: NotRequired[str | None]
    key_base64: NotRequired[str | None]
    last_error: NotRequired[str | None]
    letter: NotRequired[DeadLetterId]
    parent: NotRequired[str | None]
    priority: NotRequired[Priority]
    progress: NotRequired[Any]
    result: NotRequired[Any]
    result_error: NotRequired[str | None]
    result_expired: NotRequired[bool]
    retried_as: NotRequired[str | None]
    stack: NotRequired[str | None]
    started_at: NotRequired[int | None]
    state: MessageState
    submitted_at: NotRequired[int | None]
    successor: NotRequired[str | None]
    task: NotRequired[str | None]
    unique: NotRequired[str | None]


class JobList(TypedDict):
    """Jobs of a queue. A page may be short or empty although there are more."""

    jobs: list[Job]
    next_page_token: NotRequired[str | None]


class KeyBacklog(TypedDict):
    """The unfinished messages of one key, or those without a known key. Delayed messages are not counted."""

    in_flight: int
    key: NotRequired[str | None]
    key_base64: NotRequired[str | None]
    limit: NotRequired[str | None]
    waiting: int


class KeyBacklogs(TypedDict):
    """The keys with the most waiting messages."""

    keys: list[KeyBacklog]
    warnings: NotRequired[list[str]]


class PollRequest(TypedDict, total=False):
    """A poll by a group member. The first poll names `topics`. Each later one gives the `member` and `generation` of the last response, and its `next` as `commit`. Durations are strings such as `500ms` or `10s`."""

    commit: list[GroupPosition]
    generation: int | None
    instance: str | None
    limit: int | None
    max_bytes: int | None
    member: str | None
    position: list[GroupPosition]
    session_timeout: str | None
    start: str | None
    topics: list[str]
    wait: str | None


class AssignedTopic(TypedDict):
    """Partitions of one topic."""

    partitions: list[int]
    topic: str


SkippedRecords = TypedDict("SkippedRecords", {"from": int, "partition": int, "to": int, "topic": str})


class Membership(TypedDict):
    """A member's assignment, and its positions after this response."""

    assignment: list[AssignedTopic]
    generation: int
    member: str
    missing: NotRequired[list[str]]
    next: list[GroupPosition]
    skipped: NotRequired[list[SkippedRecords]]


class GroupRecord(Record):
    """A record with its topic."""

    topic: str


class Polled(Membership):
    """Records for one member of a group."""

    records: list[GroupRecord]


Ack = Literal["fsync", "replicated", "leader", "none"]


class Position(TypedDict):
    """The position of one record."""

    offset: int
    partition: int
    timestamp: int


class Produced(TypedDict):
    """The positions of the records of a produce request."""

    durability: Ack
    records: list[Position]


class QueueSettings(TypedDict):
    """The settings of a queue. Durations are in milliseconds."""

    backoff_ms: int
    dead_letter: NotRequired[str | None]
    keep_unfinished: NotRequired[bool]
    key_ordered: bool
    lock_ms: int
    max_backoff_ms: int
    max_deliveries: int
    max_in_flight: int
    topics: list[str]


class QueueCounts(TypedDict):
    """Message counts by state."""

    dead: int
    delayed: int
    expired: int
    in_flight: int
    ready: int


class QueueExits(TypedDict):
    """The messages that left a queue without being accepted, including those of its former topics."""

    cancelled: int
    dead_lettered: int
    detached: int
    dropped: int
    expired: int
    purged: int
    replaced: int
    skipped: int


class QueuePartition(QueueCounts):
    """A queue's state in one partition."""

    done: int
    partition: int
    topic: str


class PriorityCounts(TypedDict):
    """A number of jobs for each priority."""

    critical: int
    high: int
    low: int
    normal: int


class Queue(QueueSettings):
    """A queue."""

    concurrency: NotRequired[int]
    counts: QueueCounts
    dead_letter_error: NotRequired[str | None]
    dying: NotRequired[int]
    exits: NotRequired[QueueExits]
    fair: NotRequired[bool]
    key_concurrency: NotRequired[int]
    key_rate: NotRequired[str]
    latest_per_key: NotRequired[bool]
    oldest_lock_ms: NotRequired[int | None]
    partitions: list[QueuePartition]
    paused: NotRequired[bool]
    pending_dead_letters: NotRequired[int | None]
    provisional: NotRequired[bool]
    queue: str
    rate: NotRequired[str]
    ready_by_priority: NotRequired[PriorityCounts]
    urgent: NotRequired[list[str]]
    warning: NotRequired[str | None]


Gap = TypedDict("Gap", {"from": int, "partition": int, "to": int})


class RecordPage(TypedDict):
    """A page of records."""

    gaps: NotRequired[list[Gap]]
    high_watermark: int
    next: str
    records: list[Record]


class Redriven(TypedDict):
    """The result of a redrive."""

    more: NotRequired[bool]
    redriven: int
    until: NotRequired[str | None]


class ScheduleProblem(TypedDict):
    """Why a schedule cannot write."""

    code: str
    detail: str


MissedTimes = Literal["latest", "all", "skip"]


class NewRecord(TypedDict, total=False):
    """One record to produce."""

    headers: list[list[str]]
    key: str | None
    key_base64: str | None
    partition: int | None
    timestamp: int | None
    value: Any
    value_base64: str | None


ScheduleState = Literal["active", "failing", "paused", "unknown"]


class Schedule(TypedDict):
    """A schedule. Times are in RFC 3339 and UTC."""

    created_at: str
    cron: NotRequired[str | None]
    encode: bool
    error: NotRequired[ScheduleProblem | None]
    every_ms: NotRequired[int | None]
    last_time: NotRequired[str | None]
    may_change: bool
    may_delete: bool
    may_run: bool
    missed: MissedTimes
    name: str
    next_time: NotRequired[str | None]
    next_times: NotRequired[list[str]]
    node: NotRequired[str | None]
    owner: NotRequired[str | None]
    record: NotRequired[NewRecord | None]
    skipped: NotRequired[int | None]
    state: ScheduleState
    timezone: NotRequired[str | None]
    topic: str
    written: NotRequired[int | None]


SignatureEncoding = Literal["hex", "base64"]


class SourceRefusal(TypedDict):
    """A request that a source has refused."""

    code: str
    detail: str
    event_id: NotRequired[str | None]
    timestamp: int


SourceScheme = Literal["standard", "stripe", "github", "shopify", "slack", "hmac", "token"]


class Source(TypedDict):
    """A source. Its counts are summed over the nodes, each of which counts since it started."""

    accepted: int
    created_at: int
    duplicates: int
    encoding: NotRequired[SignatureEncoding | None]
    event_type_from: NotRequired[str | None]
    header: NotRequired[str | None]
    id_from: NotRequired[str | None]
    key_from: NotRequired[str | None]
    last_accepted_at: NotRequired[int | None]
    may_change: bool
    may_delete: bool
    missing: NotRequired[list[str]]
    name: str
    notice: NotRequired[str | None]
    owner: NotRequired[str | None]
    path: str
    prefix: NotRequired[str | None]
    recent_refusals: list[SourceRefusal]
    refused: int
    refused_events: NotRequired[list[SourceRefusal]]
    secret_count: int
    topic: str
    verify: SourceScheme
    warning: NotRequired[str | None]


class SubscriptionFilter(TypedDict, total=False):
    """The conditions that a record must all meet to be delivered."""

    any_header: list[str]
    any_json: list[str]
    header: list[str]
    json: list[str]
    key: str
    text: str


SubscriptionState = Literal["active", "probing", "paused"]


class Subscription(TypedDict):
    """A push subscription. Durations are in milliseconds."""

    backlog: NotRequired[int | None]
    backoff_ms: int
    batch: int
    concurrency: int
    counts: NotRequired[QueueCounts | None]
    created_at: NotRequired[str]
    dead_letter: str
    delivered: int
    event_type_from: NotRequired[str | None]
    event_types: NotRequired[list[str]]
    failed: int
    fair: NotRequired[bool]
    filter: SubscriptionFilter
    give_up_after_ms: NotRequired[int | None]
    header_count: NotRequired[int]
    key_concurrency: NotRequired[int]
    key_ordered: bool
    key_rate: NotRequired[str]
    last_error: NotRequired[DeliveryAttempt | None]
    latest_per_key: NotRequired[bool]
    max_backoff_ms: int
    max_deliveries: int
    name: str
    node: NotRequired[str | None]
    owner: NotRequired[str | None]
    pause_after_ms: NotRequired[int | None]
    paused_reason: NotRequired[str | None]
    pending_dead_letters: NotRequired[int | None]
    previous_secret_expires_at: NotRequired[str | None]
    rate: NotRequired[float]
    rate_limit: int
    recent_attempts: NotRequired[list[DeliveryAttempt]]
    redacted: NotRequired[bool]
    secret: NotRequired[str | None]
    stable_ids: NotRequired[bool]
    state: SubscriptionState
    timeout_ms: int
    topics: list[str]
    url: str
    warning: NotRequired[str | None]


CleanupPolicy = Literal["delete", "compact", "compact,delete"]


Compression = Literal["producer", "zstd"]


Durability = Literal["fsync", "replicated"]


TimestampType = Literal["create", "append"]


UncleanElection = Literal["manual", "balanced", "aggressive"]


class Topic(TypedDict):
    """A topic and its effective settings."""

    auto_replication: NotRequired[bool]
    cleanup: NotRequired[CleanupPolicy]
    compaction: NotRequired[dict[str, Any]]
    compression: Compression
    created_at: str
    durability: Durability
    id: str
    local_bytes: NotRequired[int]
    local_retention_bytes: NotRequired[int | None]
    local_retention_ms: NotRequired[int | None]
    max_record_bytes: int
    min_compaction_lag_ms: NotRequired[int]
    min_insync_replicas: int
    name: str
    partitions: int
    priority_of: NotRequired[str | None]
    remote_bytes: NotRequired[int]
    replication_factor: int
    retention_bytes: NotRequired[int | None]
    retention_ms: NotRequired[int | None]
    segment_bytes: int
    segment_ms: int
    tiered: NotRequired[bool]
    timestamp_type: TimestampType
    tombstone_retention_ms: NotRequired[int]
    unclean_election: NotRequired[UncleanElection]


class ConsumerTrace(TypedDict):
    """The state of one record in one group, queue or subscription."""

    attempts: NotRequired[list[DeliveryAttempt]]
    deliveries: NotRequired[int | None]
    detail: NotRequired[str | None]
    due: NotRequired[int | None]
    kind: str
    letter: NotRequired[DeadLetterId | None]
    limit: NotRequired[str | None]
    name: str
    state: MessageState


class TracedRecord(TypedDict):
    """A record, and its state in each consumer of its topic that the caller may describe."""

    consumers: list[ConsumerTrace]
    excluded: NotRequired[int | None]
    record: Record


class UnsearchedRecords(TypedDict):
    """The part of a partition that a trace leaves out. Send both fields as parameters to continue there."""

    before: NotRequired[int | None]
    partition: int


class TraceSearch(TypedDict):
    """How far back a trace has searched."""

    attempts_since: NotRequired[int | None]
    since: NotRequired[int | None]
    unsearched: list[UnsearchedRecords]


class Trace(TypedDict):
    """The records of a key or the record at a position, and what has happened to them."""

    records: list[TracedRecord]
    search: TraceSearch
    warnings: list[str]


class TransactionGroup(TypedDict):
    """Offsets of a consumer group that are committed with a transaction."""

    commit: list[GroupPosition]
    generation: NotRequired[int | None]
    group: str
    member: NotRequired[str | None]


class QueuePatch(TypedDict, total=False):
    """Queue settings. An absent field keeps its current or default value. Durations are strings such as `500ms` or `10s`."""

    backoff: Duration
    concurrency: int
    dead_letter: str
    fair: bool
    keep_unfinished: bool
    key_concurrency: int
    key_ordered: bool
    key_rate: str
    latest_per_key: bool
    lock: Duration
    max_backoff: Duration
    max_deliveries: int
    max_in_flight: int
    rate: str
    start: Start
    topics: list[str]
    urgent: list[str]


class SourceSettings(TypedDict, total=False):
    """The settings of a source. A new one needs `topic`, `verify` and `secrets`. An omitted field keeps its value."""

    encoding: SignatureEncoding
    event_type_from: str
    header: str
    id_from: str
    key_from: str
    prefix: str
    secrets: list[str]
    topic: str
    verify: SourceScheme


class SubscriptionPatch(TypedDict, total=False):
    """The settings of a subscription. An absent field keeps its current or default value. Durations are strings such as `500ms` or `10s`."""

    backoff: Duration
    batch: int
    concurrency: int
    event_type_from: str
    event_types: list[str]
    fair: bool
    filter: SubscriptionFilter
    give_up_after: Duration
    headers: dict[str, str]
    key_concurrency: int
    key_ordered: bool
    key_rate: str
    latest_per_key: bool
    max_backoff: Duration
    max_deliveries: int
    pause_after: Duration
    rate_limit: int
    secret: str
    stable_ids: bool
    start: Start
    timeout: Duration
    topics: list[str]
    url: str


class TopicPatch(TypedDict, total=False):
    """Changes to a topic's settings. An absent field keeps its value; `retention_* = null` removes the limit."""

    auto_replication: bool
    cleanup: CleanupPolicy
    compression: Compression
    durability: Durability
    local_retention_bytes: int | str | None
    local_retention_ms: int | timedelta | str | None
    max_record_bytes: int | str
    min_compaction_lag_ms: int | timedelta | str
    min_insync_replicas: int
    partitions: int
    replication_factor: int
    retention_bytes: int | str | None
    retention_ms: int | timedelta | str | None
    segment_bytes: int | str
    segment_ms: int | timedelta | str
    tiered: bool
    timestamp_type: TimestampType
    tombstone_retention_ms: int | timedelta | str
    unclean_election: UncleanElection
