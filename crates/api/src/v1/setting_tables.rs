//! The settings of each kind of object. `tests/smoke/settings.rs` compares these tables with the OpenAPI document, a node
//! and the manual.

use serde_json::Value;

use super::ObjectKind;

/// A row of a table.
#[derive(Debug)]
#[non_exhaustive]
pub struct Setting {
    pub name: &'static str,
    pub value_type: Type,
    /// As a user writes it. It is empty if there is none, or if it depends on the object or the cluster.
    pub default: &'static str,
    /// Whether some change of it can lose or reorder data.
    pub can_lose_data: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Type {
    Flag,
    Number,
    /// A number, which may also be written as `7d`.
    Millis,
    /// A number, which may also be written as `4MiB`.
    Bytes,
    Text,
    /// A text such as `30s`. A description has it as the number `NAME_ms`.
    Duration,
    /// A text such as `100/1m`.
    Rate,
    /// A list whose order means nothing.
    Set,
    Object,
    /// A value that no description has in full.
    Secret,
}

impl Setting {
    /// The default as a request would state it.
    pub fn default_value(&self) -> Option<Value> {
        let value = serde_json::from_str(self.default).unwrap_or_else(|_| self.default.into());
        (!self.default.is_empty()).then_some(value)
    }
}

/// The table of a kind. Subjects, users and ACLs have an empty one.
pub fn of(kind: ObjectKind) -> &'static [Setting] {
    match kind {
        ObjectKind::Topic => TOPIC,
        ObjectKind::Queue => QUEUE,
        ObjectKind::Subscription => SUBSCRIPTION,
        ObjectKind::Schedule => SCHEDULE,
        ObjectKind::Source => SOURCE,
        ObjectKind::Schema | ObjectKind::User | ObjectKind::Acl => &[],
    }
}

/// Refuses a name that `table` lacks, and lists those that it has.
pub fn check_name<E: serde::de::Error>(table: &[Setting], name: &str) -> Result<(), E> {
    if table.iter().any(|it| it.name == name) {
        return Ok(());
    }
    let known = Vec::from_iter(table.iter().map(|it| it.name)).join("`, `");
    Err(E::custom(format!(
        "unknown field `{name:.64}`, expected one of `{known}`"
    )))
}

const SAFE: bool = false;
const LOSSY: bool = true;

/// The columns are the fields of [`Setting`].
macro_rules! table {
    ($($name:literal $type:ident $default:literal $loss:ident)*) => {
        &[$(Setting {
            name: $name,
            value_type: Type::$type,
            default: $default,
            can_lose_data: $loss,
        }),*]
    };
}

pub const TOPIC: &[Setting] = table! {
    "partitions"             Number ""         LOSSY
    "replication_factor"     Number ""         LOSSY
    "min_insync_replicas"    Number ""         LOSSY
    "retention_ms"           Millis "7d"       LOSSY
    "retention_bytes"        Bytes  "null"     LOSSY
    "segment_bytes"          Bytes  "256MiB"   SAFE
    "segment_ms"             Millis "1d"       SAFE
    "compression"            Text   "producer" SAFE
    "timestamp_type"         Text   "create"   SAFE
    "max_record_bytes"       Bytes  "4MiB"     SAFE
    "durability"             Text   "fsync"    LOSSY
    "unclean_election"       Text   "manual"   LOSSY
    "auto_replication"       Flag   "true"     LOSSY
    "cleanup"                Text   "delete"   LOSSY
    "tombstone_retention_ms" Millis "1d"       LOSSY
    "min_compaction_lag_ms"  Millis "0"        LOSSY
    "tiered"                 Flag   ""         LOSSY
    "local_retention_ms"     Millis "null"     SAFE
    "local_retention_bytes"  Bytes  "null"     SAFE
};

pub const QUEUE: &[Setting] = table! {
    "topics"          Set      ""         LOSSY
    "start"           Text     "earliest" SAFE
    "lock"            Duration "30s"      SAFE
    "max_deliveries"  Number   "5"        LOSSY
    "backoff"         Duration "1s"       SAFE
    "max_backoff"     Duration "60s"      SAFE
    "key_ordered"     Flag     "false"    SAFE
    "dead_letter"     Text     ""         LOSSY
    "max_in_flight"   Number   "10000"    SAFE
    "keep_unfinished" Flag     "true"     LOSSY
    "latest_per_key"  Flag     "false"    LOSSY
    "fair"            Flag     "false"    SAFE
    "key_concurrency" Number   "0"        SAFE
    "key_rate"        Rate     "none"     SAFE
    "concurrency"     Number   "0"        SAFE
    "rate"            Rate     "none"     SAFE
    "urgent"          Set      "[]"       SAFE
};

pub const SUBSCRIPTION: &[Setting] = table! {
    "topics"          Set      ""                  LOSSY
    "url"             Secret   ""                  SAFE
    "start"           Text     ""                  SAFE
    "filter"          Object   "{}"                LOSSY
    "event_types"     Set      "[]"                LOSSY
    "event_type_from" Text     "header:event-type" LOSSY
    "secret"          Secret   ""                  SAFE
    "concurrency"     Number   "16"                SAFE
    "rate_limit"      Number   "0"                 SAFE
    "key_ordered"     Flag     "false"             SAFE
    "latest_per_key"  Flag     "false"             LOSSY
    "fair"            Flag     "false"             SAFE
    "key_concurrency" Number   "0"                 SAFE
    "key_rate"        Rate     "none"              SAFE
    "give_up_after"   Duration "never"             LOSSY
    "pause_after"     Duration "never"             SAFE
    "stable_ids"      Flag     "true"              SAFE
    "timeout"         Duration "30s"               SAFE
    "max_deliveries"  Number   "10"                LOSSY
    "backoff"         Duration "1s"                SAFE
    "max_backoff"     Duration "10m"               SAFE
    "headers"         Secret   ""                  SAFE
    "batch"           Number   "1"                 SAFE
};

pub const SCHEDULE: &[Setting] = table! {
    "topic"    Text     ""       SAFE
    "record"   Object   ""       SAFE
    "cron"     Text     ""       SAFE
    "timezone" Text     "UTC"    SAFE
    "every"    Duration ""       SAFE
    "missed"   Text     "latest" LOSSY
    "encode"   Flag     "false"  SAFE
};

pub const SOURCE: &[Setting] = table! {
    "topic"           Text   ""    SAFE
    "verify"          Text   ""    SAFE
    "secrets"         Secret ""    SAFE
    "key_from"        Text   ""    LOSSY
    "id_from"         Text   ""    LOSSY
    "event_type_from" Text   ""    SAFE
    "header"          Text   ""    SAFE
    "prefix"          Text   ""    SAFE
    "encoding"        Text   "hex" SAFE
};
