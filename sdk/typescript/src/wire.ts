// Generated from the OpenAPI document. In sdk/typescript, run: node scripts/wire.mjs > src/wire.ts

export type AcknowledgeRequest = {
  accept?: Array<string>;
  complete?: Array<JobCompletion>;
  reject?: Array<Reject>;
  release?: Array<Release>;
  renew?: Array<Renew>;
  snooze?: Array<Snooze>;
};

export type Acknowledged = {
  acknowledged: number;
  cancelled?: Array<string>;
  lost: Array<string>;
  refused?: Array<RefusedResult>;
  timed_out?: Array<string>;
};

export type AcquireRequest = {
  acknowledge?: AcknowledgeRequest;
  last_attempts?: boolean;
  lock?: string | null;
  max?: number | null;
  timeout?: string | null;
  topics?: Array<string> | null;
  wait?: string | null;
};

export type Acquired = {
  acknowledged?: number;
  acquire_error?: string;
  alone?: Array<string>;
  cancelled?: Array<string>;
  failures?: { [name: string]: number };
  last_attempts?: Array<string>;
  lost?: Array<string>;
  messages: Array<Message>;
  refused?: Array<RefusedResult>;
  timed_out?: Array<string>;
};

export type CommitRequest = {
  commit?: Array<GroupPosition>;
  generation?: number | null;
  member?: string | null;
};

export type DeadLetters = {
  records: Array<Record>;
  topic?: string | null;
};

export type LeaveRequest = {
  member: string;
};

export type NewRecord = {
  headers?: Headers | null;
  key?: string | null;
  key_base64?: string | null;
  partition?: number | null;
  timestamp?: number | null;
  value?: unknown;
  value_base64?: string | null;
};

export type PollRequest = {
  commit?: Array<GroupPosition>;
  generation?: number | null;
  instance?: string | null;
  limit?: number | null;
  max_bytes?: number | null;
  member?: string | null;
  position?: Array<GroupPosition>;
  session_timeout?: string | null;
  start?: string | null;
  topics?: Array<string>;
  wait?: string | null;
};

export type Polled = Membership & {
  records: Array<GroupRecord>;
};

export type Problem = {
  acknowledged?: number | null;
  code: Code;
  dead_lettered?: number | null;
  detail: string;
  end_offset?: number | null;
  line?: number | null;
  missing?: string | null;
  outcome: Outcome;
  partition?: number | null;
  record?: number | null;
  retryable: boolean;
  start_offset?: number | null;
  status: number;
  stored?: Array<{
  offset: number;
  partition: number;
  record: number;
  timestamp: number;
}>;
  stored_lines?: Array<Array<number>>;
  title: string;
  topic?: string | null;
  type: string;
  unknown_lines?: Array<Array<number>>;
};

export type Produced = {
  durability: Ack;
  records: Array<Position>;
};

export type Queue = QueueSettings & {
  concurrency?: number;
  counts: QueueCounts;
  dead_letter_error?: string | null;
  dying?: number;
  exits?: QueueExits;
  fair?: boolean;
  key_concurrency?: number;
  key_rate?: string;
  latest_per_key?: boolean;
  oldest_lock_ms?: number | null;
  partitions: Array<QueuePartition>;
  paused?: boolean;
  pending_dead_letters?: number | null;
  provisional?: boolean;
  queue: string;
  rate?: string;
  ready_by_priority?: PriorityCounts;
  urgent?: Array<string>;
  warning?: string | null;
};

export type QueuePatch = {
  backoff?: string | null;
  concurrency?: number | null;
  dead_letter?: string | null;
  fair?: boolean | null;
  keep_unfinished?: boolean | null;
  key_concurrency?: number | null;
  key_ordered?: boolean | null;
  key_rate?: string | null;
  latest_per_key?: boolean | null;
  lock?: string | null;
  max_backoff?: string | null;
  max_deliveries?: number | null;
  max_in_flight?: number | null;
  rate?: string | null;
  start?: string | null;
  topics?: Array<string> | null;
  urgent?: Array<string> | null;
};

export type RecordPage = {
  gaps?: Array<Gap>;
  high_watermark: number;
  next: string;
  records: Array<Record>;
};

export type RedriveRequest = {
  max?: number | null;
};

export type Redriven = {
  more?: boolean;
  redriven: number;
  until?: string | null;
};

export type ScheduleList = {
  next_page_token?: string | null;
  schedules: Array<Schedule>;
};

export type Topic = {
  auto_replication?: boolean;
  cleanup?: CleanupPolicy;
  compaction?: CompactionStatus;
  compression: Compression;
  created_at: string;
  durability: Durability;
  id: string;
  local_bytes?: number;
  local_retention_bytes?: number | null;
  local_retention_ms?: number | null;
  max_record_bytes: number;
  min_compaction_lag_ms?: number;
  min_insync_replicas: number;
  name: string;
  partitions: number;
  priority_of?: string | null;
  remote_bytes?: number;
  replication_factor: number;
  retention_bytes?: number | null;
  retention_ms?: number | null;
  segment_bytes: number;
  segment_ms: number;
  tiered?: boolean;
  timestamp_type: TimestampType;
  tombstone_retention_ms?: number;
  unclean_election?: UncleanElection;
};

export type TopicList = {
  next_page_token?: string | null;
  topics: Array<TopicSummary>;
};

export type TopicPatch = {
  auto_replication?: boolean | null;
  cleanup?: CleanupPolicy | null;
  compression?: Compression | null;
  durability?: Durability | null;
  local_retention_bytes?: number | null;
  local_retention_ms?: number | null;
  max_record_bytes?: number | null;
  min_compaction_lag_ms?: number | null;
  min_insync_replicas?: number | null;
  partitions?: number | null;
  replication_factor?: number | null;
  retention_bytes?: number | null;
  retention_ms?: number | null;
  segment_bytes?: number | null;
  segment_ms?: number | null;
  tiered?: boolean | null;
  timestamp_type?: TimestampType | null;
  tombstone_retention_ms?: number | null;
  unclean_election?: UncleanElection | null;
};

export type TransactionGroup = {
  commit: Array<GroupPosition>;
  generation?: number | null;
  group: string;
  member?: string | null;
};

export type ChosenLetters = {
  letters: Array<DeadLetterId>;
};

export type DelayedMessages = {
  messages: Array<DelayedMessage>;
  next_page_token?: string | null;
};

export type Discarded = {
  discarded: number;
};

export type Subscription = {
  backlog?: number | null;
  backoff_ms: number;
  batch: number;
  concurrency: number;
  counts?: QueueCounts | null;
  created_at: string;
  dead_letter: string;
  delivered: number;
  event_type_from?: string | null;
  event_types?: Array<string>;
  failed: number;
  fair?: boolean;
  filter: SubscriptionFilter;
  give_up_after_ms?: number | null;
  header_count: number;
  key_concurrency?: number;
  key_ordered: boolean;
  key_rate?: string;
  last_error?: DeliveryAttempt | null;
  latest_per_key?: boolean;
  max_backoff_ms: number;
  max_deliveries: number;
  name: string;
  node?: string | null;
  owner?: string | null;
  pause_after_ms?: number | null;
  paused_reason?: string | null;
  pending_dead_letters?: number | null;
  previous_secret_expires_at?: string | null;
  rate: number;
  rate_limit: number;
  recent_attempts?: Array<DeliveryAttempt>;
  redacted?: boolean;
  secret?: Secret | null;
  stable_ids?: boolean;
  state: SubscriptionState;
  timeout_ms: number;
  topics: Array<string>;
  url: string;
  warning?: string | null;
};

export type SubscriptionPatch = {
  backoff?: string | null;
  batch?: number | null;
  concurrency?: number | null;
  event_type_from?: string | null;
  event_types?: Array<string> | null;
  fair?: boolean | null;
  filter?: SubscriptionFilter | null;
  give_up_after?: string | null;
  headers?: { [name: string]: Secret } | null;
  key_concurrency?: number | null;
  key_ordered?: boolean | null;
  key_rate?: string | null;
  latest_per_key?: boolean | null;
  max_backoff?: string | null;
  max_deliveries?: number | null;
  pause_after?: string | null;
  rate_limit?: number | null;
  secret?: Secret | null;
  stable_ids?: boolean | null;
  start?: string | null;
  timeout?: string | null;
  topics?: Array<string> | null;
  url?: Secret | null;
};

export type DeliveryAttempts = {
  attempts: Array<DeliveryAttempt>;
  kept_from?: number | null;
  next_page_token?: string | null;
};

export type IssuedToken = {
  expires_at: string;
  token: Secret;
};

export type NewToken = {
  allow?: Array<string> | null;
  expires_in?: string | null;
  key?: string;
  key_base64?: string;
  topic: string;
};

export type Trace = {
  records: Array<TracedRecord>;
  search: TraceSearch;
  warnings: Array<string>;
};

export type KeyBacklogs = {
  keys: Array<KeyBacklog>;
  warnings: Array<string>;
};

export type SubscriptionList = {
  next_page_token?: string | null;
  subscriptions: Array<Subscription>;
};

export type RotateSecretRequest = {
  overlap?: string | null;
  secret?: Secret | null;
};

export type SourceList = {
  next_page_token?: string | null;
  sources: Array<Source>;
};

export type SourceSettings = {
  encoding?: SignatureEncoding | null;
  event_type_from?: string | null;
  header?: string | null;
  id_from?: string | null;
  key_from?: string | null;
  prefix?: string | null;
  secrets?: Array<Secret> | null;
  topic?: string | null;
  verify?: SourceScheme | null;
};

export type ApiKeyList = {
  api_keys: Array<ApiKey>;
};

export type NewApiKey = {
  access_key?: boolean;
  expires_in?: string | null;
  name: string;
  user: string;
};

export type ApiKeyRotation = {
  expires_in?: string | null;
  overlap?: string | null;
};

export type Job = {
  attempt?: number | null;
  children?: JobChildren;
  due?: number | null;
  ended_at?: number | null;
  expires_at?: number | null;
  id: string;
  input?: unknown;
  input_base64?: string | null;
  key?: string | null;
  key_base64?: string | null;
  last_error?: string | null;
  letter?: DeadLetterId;
  parent?: string | null;
  priority?: Priority;
  progress?: unknown;
  result?: unknown;
  result_error?: string | null;
  result_expired?: boolean;
  retried_as?: string | null;
  stack?: string | null;
  started_at?: number | null;
  state: MessageState;
  submitted_at?: number | null;
  successor?: string | null;
  task?: string | null;
  unique?: string | null;
};

export type JobList = {
  jobs: Array<Job>;
  next_page_token?: string | null;
};

export type JobCompletion = {
  error?: string | null;
  has_progress?: boolean;
  id: string;
  token: string;
  value?: unknown;
};

export type Reject = {
  reason?: string;
  stack?: string | null;
  token: string;
};

export type Release = {
  delay?: string | null;
  reason?: string | null;
  stack?: string | null;
  token: string;
};

export type Renew = {
  lock: string;
  timeout?: string | null;
  token: string;
};

export type Snooze = {
  delay?: string | null;
  reason?: string | null;
  token: string;
  whole_key?: boolean;
};

export type RefusedResult = {
  problem: Problem;
  token: string;
};

export type Message = Record & {
  attempt: number;
  lock_ms: number;
  token: string;
  topic: string;
};

export type GroupPosition = {
  from?: number | null;
  offset: number;
  partition: number;
  topic: string;
};

export type Record = {
  headers?: Array<HeaderPair>;
  key?: string | null;
  key_base64?: string | null;
  offset: number;
  partition: number;
  timestamp: number;
  value?: unknown;
  value_base64?: string | null;
};

export type Headers = { [name: string]: HeaderValues } | Array<HeaderPair>;

export type Membership = {
  assignment: Array<AssignedTopic>;
  generation: number;
  member: string;
  missing?: Array<string>;
  next: Array<GroupPosition>;
  skipped?: Array<SkippedRecords>;
};

export type GroupRecord = Record & {
  topic: string;
};

export type Code = "invalid_request"
  | "invalid_body"
  | "invalid_name"
  | "invalid_record"
  | "invalid_settings"
  | "forbidden"
  | "host_not_allowed"
  | "origin_not_allowed"
  | "route_not_found"
  | "topic_not_found"
  | "partition_not_found"
  | "record_not_found"
  | "broker_not_found"
  | "group_not_found"
  | "node_not_found"
  | "method_not_allowed"
  | "not_acceptable"
  | "request_timeout"
  | "topic_exists"
  | "conflict"
  | "producer_fenced"
  | "out_of_order"
  | "unknown_producer"
  | "unknown_member"
  | "member_fenced"
  | "stale_member"
  | "not_owner"
  | "lock_lost"
  | "group_not_empty"
  | "log_truncated"
  | "duplicate_unknown_offset"
  | "offset_trimmed"
  | "record_corrupt"
  | "offset_mismatch"
  | "too_large"
  | "unsupported_media_type"
  | "offset_out_of_range"
  | "limit_reached"
  | "sequence_reuse"
  | "idempotency_key_reuse"
  | "overloaded"
  | "headers_too_large"
  | "internal"
  | "no_leader"
  | "data_lost"
  | "leadership_lost"
  | "node_unreachable"
  | "connection_lost"
  | "ack_timeout"
  | "not_enough_replicas"
  | "not_ready"
  | "storage_failed"
  | "write_failed"
  | "partition_offline"
  | "corrupt"
  | "insufficient_storage";

export type Outcome = "refused" | "unknown" | "applied";

export type Ack = "fsync" | "replicated" | "leader" | "none";

export type Position = {
  offset: number;
  partition: number;
  timestamp: number;
};

export type QueueSettings = {
  backoff_ms: number;
  dead_letter?: string | null;
  keep_unfinished?: boolean;
  key_ordered: boolean;
  lock_ms: number;
  max_backoff_ms: number;
  max_deliveries: number;
  max_in_flight: number;
  topics: Array<string>;
};

export type QueueCounts = {
  dead: number;
  delayed: number;
  expired: number;
  in_flight: number;
  ready: number;
};

export type QueueExits = {
  cancelled: number;
  dead_lettered: number;
  detached: number;
  dropped: number;
  expired: number;
  purged: number;
  replaced: number;
  skipped: number;
};

export type QueuePartition = QueueCounts & {
  done: number;
  partition: number;
  topic: string;
};

export type PriorityCounts = {
  critical: number;
  high: number;
  low: number;
  normal: number;
};

export type Gap = {
  from: number;
  partition: number;
  to: number;
};

export type Schedule = {
  created_at: string;
  cron?: string | null;
  encode: boolean;
  error?: ScheduleProblem | null;
  every_ms?: number | null;
  last_time?: string | null;
  may_change: boolean;
  may_delete: boolean;
  may_run: boolean;
  missed: MissedTimes;
  name: string;
  next_time?: string | null;
  next_times?: Array<string>;
  node?: string | null;
  owner?: string | null;
  record?: NewRecord | null;
  skipped?: number | null;
  state: ScheduleState;
  timezone?: string | null;
  topic: string;
  written?: number | null;
};

export type CleanupPolicy = "delete" | "compact" | "compact,delete";

export type CompactionStatus = {
  last_run?: string | null;
  last_run_ms: number;
  removed_records: number;
  saved_bytes: number;
  unknown_partitions: number;
};

export type Compression = "producer" | "zstd";

export type Durability = "fsync" | "replicated";

export type TimestampType = "create" | "append";

export type UncleanElection = "manual" | "balanced" | "aggressive";

export type TopicSummary = Topic & {
  bytes: number;
  details?: TopicDetails | null;
  records: number;
  unknown_partitions?: number;
};

export type DeadLetterId = {
  offset: number;
  partition: number;
};

export type DelayedMessage = {
  attempts: number;
  due: number;
  last_error?: DeliveryAttempt | null;
  record: Record;
  topic: string;
};

export type SubscriptionFilter = {
  any_header?: Array<string>;
  any_json?: Array<string>;
  header?: Array<string>;
  json?: Array<string>;
  key?: string;
  text?: string;
};

export type DeliveryAttempt = {
  attempt: number;
  duration_ms: number;
  error?: string | null;
  id: string;
  key?: string | null;
  key_base64?: string | null;
  offset?: number | null;
  partition?: number | null;
  records: number;
  status?: number | null;
  timestamp: number;
  topic?: string | null;
};

export type Secret = string;

export type SubscriptionState = "active" | "probing" | "paused";

export type TracedRecord = {
  consumers: Array<ConsumerTrace>;
  excluded?: number | null;
  record: Record;
};

export type TraceSearch = {
  attempts_since?: number | null;
  since?: number | null;
  unsearched: Array<UnsearchedRecords>;
};

export type KeyBacklog = {
  in_flight: number;
  key?: string | null;
  key_base64?: string | null;
  limit?: KeyLimit | null;
  waiting: number;
};

export type Source = {
  accepted: number;
  created_at: number;
  duplicates: number;
  encoding?: SignatureEncoding | null;
  event_type_from?: string | null;
  header?: string | null;
  id_from?: string | null;
  key_from?: string | null;
  last_accepted_at?: number | null;
  may_change: boolean;
  may_delete: boolean;
  missing?: Array<string>;
  name: string;
  notice?: string | null;
  owner?: string | null;
  path: string;
  prefix?: string | null;
  recent_refusals: Array<SourceRefusal>;
  refused: number;
  refused_events?: Array<SourceRefusal>;
  secret_count: number;
  topic: string;
  verify: SourceScheme;
  warning?: string | null;
};

export type SignatureEncoding = "hex" | "base64";

export type SourceScheme = "standard"
  | "stripe"
  | "github"
  | "shopify"
  | "slack"
  | "hmac"
  | "token";

export type ApiKey = {
  access_key?: boolean;
  created_at: string;
  expires_at?: string | null;
  id: string;
  key?: Secret | null;
  name: string;
  previous_key_expires_at?: number | null;
  schedules?: Array<string>;
  sources?: Array<string>;
  subscriptions?: Array<string>;
  user: string;
};

export type JobChildren = {
  ended: number;
  total: number;
};

export type Priority = "critical" | "high" | "normal" | "low";

export type MessageState = "not_reached"
  | "excluded"
  | "delayed"
  | "in_flight"
  | "retrying"
  | "done"
  | "replaced"
  | "cancelled"
  | "dead"
  | "expired"
  | "skipped"
  | "unknown";

export type HeaderPair = [string, string];

export type HeaderValues = string | Array<string>;

export type AssignedTopic = {
  partitions: Array<number>;
  topic: string;
};

export type SkippedRecords = {
  from: number;
  partition: number;
  to: number;
  topic: string;
};

export type ScheduleProblem = {
  code: Code;
  detail: string;
};

export type MissedTimes = "latest" | "all" | "skip";

export type ScheduleState = "active" | "failing" | "paused" | "unknown";

export type TopicDetails = {
  autoscaling: TopicAutoscaling;
  schema: TopicSchema;
};

export type ConsumerTrace = {
  attempts?: Array<DeliveryAttempt>;
  deliveries?: number | null;
  detail?: string | null;
  due?: number | null;
  kind: ConsumerKind;
  letter?: DeadLetterId | null;
  limit?: KeyLimit | null;
  name: string;
  state: MessageState;
};

export type UnsearchedRecords = {
  before?: number | null;
  partition: number;
};

export type KeyLimit = "key_concurrency" | "key_rate" | "snooze" | "concurrency" | "rate";

export type SourceRefusal = {
  code: Code;
  detail: string;
  event_id?: string | null;
  timestamp: number;
};

export type TopicAutoscaling = {
  max_partitions?: number | null;
};

export type TopicSchema = {
  key?: SubjectBinding | null;
  value?: SubjectBinding | null;
};

export type ConsumerKind = "group" | "queue" | "subscription" | "schedule" | "source";

export type SubjectBinding = {
  subject: string;
};
