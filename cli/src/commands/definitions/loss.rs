//! Which changes can lose or reorder data, and so need `--allow-loss`.

use serde_json::Value;

use super::model::{Kind, Settings, field, items};
use crate::input;

/// The most replicas that `auto_replication` gives a partition.
const AUTOMATIC_REPLICAS: u64 = 3;

/// Whether a field loses nothing, whatever its new value is. Every other one needs an arm in [`verdict`].
fn is_harmless(kind: Kind, name: &str) -> bool {
    let without_table = match kind {
        Kind::Schema => "compatibility compatibilityPolicy normalize versions",
        Kind::Topic if name == "schema" => return true,
        Kind::User => "limits password roles",
        Kind::Acl => "effect kafka_operation name operations principal resource",
        _ => return kind.setting(name).is_some_and(|it| !it.can_lose_data),
    };
    without_table.split(' ').any(|it| it == name)
}

/// What is lost with such an object.
pub(super) fn of_deletion(kind: Kind) -> Option<&'static str> {
    match kind {
        Kind::Schema => Some("removes its versions"),
        Kind::Topic => Some("removes its records"),
        Kind::Queue | Kind::Subscription => Some("gives up its unfinished messages"),
        Kind::User | Kind::Acl | Kind::Schedule => None,
        Kind::Source => Some("refuses its provider's events"),
    }
}

/// How a new value can lose or reorder data. `settings` are those of the existing object.
pub(super) fn of_change(
    kind: Kind,
    name: &str,
    settings: &Settings,
    new: &Value,
) -> Option<&'static str> {
    let (applies, how) = verdict(kind, name, settings, new).unwrap_or((true, "may lose data"));
    applies.then_some(how)
}

/// Whether the change loses data, and how. None for a setting that has not been considered.
pub(super) fn verdict(
    kind: Kind,
    name: &str,
    settings: &Settings,
    new: &Value,
) -> Option<(bool, &'static str)> {
    if is_harmless(kind, name) {
        return Some((false, ""));
    }
    let old = field(settings, name);
    // `null` and `never` are no limit.
    let size = |value: &Value| {
        let span = || input::span_ms(value.as_str()?).ok();
        value.as_u64().or_else(span).unwrap_or(u64::MAX)
    };
    let shrinks = size(new) < size(old);
    let gains = |word: &str| new.to_string().contains(word) && !old.to_string().contains(word);
    Some(match name {
        "retention_ms" | "retention_bytes" | "tombstone_retention_ms" | "min_compaction_lag_ms" => {
            (shrinks, "removes records sooner")
        }
        "cleanup" => (gains("compact") || gains("delete"), "removes more records"),
        "partitions" => (!shrinks, "moves keys to other partitions"),
        "key_from" => (!old.is_null(), "moves events to other partitions"),
        "id_from" => (
            *new != "",
            "stores only the first of the events that share this value",
        ),
        "autoscaling" => (
            old["max_partitions"].as_u64() < new["max_partitions"].as_u64(),
            "lets keys move to other partitions",
        ),
        "replication_factor" | "min_insync_replicas" => (shrinks, "keeps fewer copies"),
        "auto_replication" => (
            *new == true
                && Some(AUTOMATIC_REPLICAS) < field(settings, "replication_factor").as_u64(),
            "keeps fewer copies",
        ),
        "tiered" => (*old == true, "keeps no copy in the object store"),
        "durability" => (
            *new != "fsync",
            "acknowledges records before they are flushed",
        ),
        "unclean_election" => (
            *old == "manual" || *new == "aggressive",
            "elects leaders that may lack records",
        ),
        "topics" => (
            items(old).iter().any(|it| !items(new).contains(it)),
            "gives up a topic's unfinished messages",
        ),
        "keep_unfinished" => (*new == false, "lets retention delete unfinished messages"),
        "dead_letter" => (*new == "", "discards failed messages"),
        "latest_per_key" => (true, "skips replaced messages"),
        "give_up_after" | "max_deliveries" => (shrinks, "gives up on records sooner"),
        // Retention waits for an outage of any length, but for a pause only for a week.
        "pause_after" => (shrinks, "lets retention delete records after a long pause"),
        "missed" => (*old == "all" || *new == "skip", "skips more missed times"),
        "filter" => (
            new.as_object().is_some_and(|it| !it.is_empty()),
            "may skip records that were delivered until now",
        ),
        "event_types" => {
            let (old, new) = (items(old), items(new));
            let drops_one = old.is_empty() || old.iter().any(|it| !new.contains(it));
            (
                drops_one && !new.is_empty(),
                "skips event types that were delivered until now",
            )
        }
        "event_type_from" => (
            !items(field(settings, "event_types")).is_empty(),
            "may skip records that were delivered until now",
        ),
        _ => return None,
    })
}
