//! Which changes can lose, reorder or expose data. A node's dry run applies these rules, and `apply` marks its plan
//! with them, because its caller may lack the right to a dry run.

use serde::Deserialize;
use serde_json::{Map, Value};

use super::{Loss, ObjectKind as Kind, SubscriptionFilter, setting_tables};
use pilgrimage_core::types::parse_span;

/// The settings of one object, under the names of [`setting_tables`].
type Settings = Map<String, Value>;

/// What going back to an earlier version of a subject does.
pub const DELETED_VERSIONS: &str = "deletes versions that producers may use";
/// The most replicas that `auto_replication` gives a partition.
const AUTOMATIC_REPLICAS: u64 = 3;
/// The most conditions that a message names, and the most characters of each.
const NAMED: usize = 20;
const NAMED_CHARS: usize = 80;

fn field<'a>(settings: &'a Settings, name: &str) -> &'a Value {
    settings.get(name).unwrap_or(&Value::Null)
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Whether a field loses nothing, whatever its new value is. Every other one needs an arm in [`verdict`].
fn is_harmless(kind: Kind, name: &str) -> bool {
    let without_table = match kind {
        Kind::Schema => "compatibility compatibilityPolicy normalize versions",
        Kind::Topic if name == "schema" => return true,
        Kind::User => "limits password roles",
        Kind::Acl => "effect kafka_operation name operations principal resource",
        _ => {
            let mut table = setting_tables::of(kind).iter();
            return table.any(|it| it.name == name && !it.can_lose_data);
        }
    };
    without_table.split(' ').any(|it| it == name)
}

/// What is lost with such an object.
pub fn of_deletion(kind: Kind) -> Option<&'static str> {
    match kind {
        Kind::Schema => Some("removes its versions"),
        Kind::Topic => Some("removes its records"),
        Kind::Queue | Kind::Subscription => Some("gives up its unfinished messages"),
        Kind::User | Kind::Acl | Kind::Schedule => None,
        Kind::Source => Some("refuses its provider's events"),
    }
}

/// What is lost if the settings in the object `after` replace those in `before`.
pub fn of_changes(kind: Kind, before: &Value, after: &Value) -> Vec<Loss> {
    let (Some(before), Some(after)) = (before.as_object(), after.as_object()) else {
        return Vec::new();
    };
    let changed = after
        .iter()
        .filter(|(name, new)| field(before, name) != *new);
    let losses = changed.filter_map(|(name, new)| {
        let how = of_change(kind, name, before, new)?;
        let detail = match dropped_from(field(before, name), new) {
            Some(conditions) if name == "filter" => format!("{how}: {conditions}"),
            _ => how.to_owned(),
        };
        Some(Loss::new(detail).by_field(name))
    });
    losses.collect()
}

/// How a new value can lose or reorder data. `settings` are those of the existing object.
pub fn of_change(kind: Kind, name: &str, settings: &Settings, new: &Value) -> Option<&'static str> {
    let (applies, how) = verdict(kind, name, settings, new).unwrap_or((true, "may lose data"));
    applies.then_some(how)
}

/// Whether the change loses data, and how. None for a setting that has not been considered.
pub fn verdict(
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
        let span = || u64::try_from(parse_span(value.as_str()?)?.as_millis()).ok();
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
        "keep_unfinished" => (
            *new == false,
            "lets retention delete unfinished messages and pending dead letters",
        ),
        "dead_letter" => (*new == "", "discards failed messages"),
        "latest_per_key" => (true, "skips replaced messages"),
        "give_up_after" | "max_deliveries" => (shrinks, "gives up on records sooner"),
        "missed" => (*old == "all" || *new == "skip", "skips more missed times"),
        "filter" if dropped_from(old, new).is_some() => (
            true,
            "drops conditions, and so sends records that they excluded",
        ),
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

fn dropped_from(old: &Value, new: &Value) -> Option<String> {
    let filter = |value: &Value| SubscriptionFilter::deserialize(value).ok();
    dropped_conditions(&filter(old)?, &filter(new)?)
}

/// Names the conditions of `old` that `new` lacks. To keep only some of a list of alternatives drops no condition.
pub fn dropped_conditions(old: &SubscriptionFilter, new: &SubscriptionFilter) -> Option<String> {
    let mut gone = Vec::new();
    for (name, old, new) in [
        ("key", old.key.as_slice(), new.key.as_slice()),
        ("header", old.header.as_slice(), new.header.as_slice()),
        ("json", old.json.as_slice(), new.json.as_slice()),
        ("text", old.text.as_slice(), new.text.as_slice()),
        (
            "any_header",
            old.any_header.as_slice(),
            new.any_header.as_slice(),
        ),
        ("any_json", old.any_json.as_slice(), new.any_json.as_slice()),
    ] {
        let is_subset = !new.is_empty() && new.iter().all(|it| old.contains(it));
        if !(name.starts_with("any_") && is_subset) {
            let lacking = old.iter().filter(|it| !new.contains(it));
            gone.extend(
                lacking.map(|it| format!("{name} {:.NAMED_CHARS$}", it.escape_debug().to_string())),
            );
        }
    }
    if NAMED < gone.len() {
        let more = gone.split_off(NAMED).len();
        gone.push(format!("and {more} more"));
    }
    (!gone.is_empty()).then(|| gone.join(", "))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_filter_drops_the_conditions_that_it_does_not_repeat() {
        let any = json!({"any_header": ["t:a", "t:b"]});
        for (old, new, dropped) in [
            (
                json!({"key": "ada"}),
                json!({"header": "mode:live"}),
                Some("key ada"),
            ),
            (
                json!({"key": "a\n"}),
                json!({"key": "bob"}),
                Some(r"key a\n"),
            ),
            (
                json!({"key": "ada"}),
                json!({"key": "ada", "text": "x"}),
                None,
            ),
            (
                json!({"json": ["/a:1", "/b:2"]}),
                json!({"json": "/b:2"}),
                Some("json /a:1"),
            ),
            (any.clone(), json!({"any_header": "t:a"}), None),
            (
                any.clone(),
                json!({"any_header": ["t:a", "t:b", "t:c"]}),
                None,
            ),
            (
                any.clone(),
                json!({"any_header": ["t:a", "t:c"]}),
                Some("any_header t:b"),
            ),
            (any, json!({}), Some("any_header t:a, any_header t:b")),
        ] {
            assert_eq!(
                dropped_from(&old, &new).as_deref(),
                dropped,
                "{old} to {new}"
            );
        }
    }

    #[test]
    fn only_changed_settings_are_judged() {
        let before = json!({"partitions": 2, "retention_ms": 60_000, "segment_ms": 9, "durability": "replicated"});
        let after = json!({"partitions": 2, "retention_ms": 5_000, "segment_ms": 1, "durability": "replicated"});
        assert_eq!(
            of_changes(Kind::Topic, &before, &after),
            [Loss::new("removes records sooner").by_field("retention_ms")]
        );
    }
}
