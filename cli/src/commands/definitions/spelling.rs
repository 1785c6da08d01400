//! Spells a file's values as a node stores them, so that equal values compare as equal.

use pilgrimage::api::v1::ScheduleSettings;
use pilgrimage::api::v1::setting_tables::Type;
use pilgrimage::broker::{FairnessPatch, QueueControls};
use serde_json::Value;

use super::format::sort_sets;
use super::model::{Kind, Settings, typed};

/// A subject's stored name, which does not name the default context.
pub(super) fn subject(name: &str) -> &str {
    name.strip_prefix(":.:").unwrap_or(name)
}

pub(super) fn normalize(kind: Kind, settings: &mut Settings) {
    if let Some(Value::Array(roles)) = settings.get_mut("roles") {
        for role in roles {
            *role = role
                .as_str()
                .unwrap_or_default()
                .trim()
                .to_ascii_lowercase()
                .into();
        }
    }
    if let Some(Value::Object(filter)) = settings.get_mut("filter") {
        filter.retain(|_, it| it.as_array().is_none_or(|all| !all.is_empty()));
    }
    if let Some(Value::Object(bindings)) = settings.get_mut("schema") {
        for binding in bindings.values_mut() {
            let stored = Value::from(binding["subject"].as_str().map(subject));
            binding["subject"] = stored;
        }
    }
    for name in kind.names_of(Type::Rate) {
        let Some(Value::String(rate)) = settings.get_mut(name) else {
            continue;
        };
        let patch = FairnessPatch::new(None, None, Some(rate.clone()));
        // The dry run names an invalid rate.
        if let Ok(fairness) = patch.apply(Default::default(), false) {
            *rate = QueueControls::new(fairness, false).key_rate;
        }
    }
    if kind == Kind::Schedule {
        normalize_timing(settings);
    }
    sort_sets(kind, settings);
}

fn normalize_timing(settings: &mut Settings) {
    let Ok(mut schedule) = typed::<ScheduleSettings>(&settings.clone().into()) else {
        return;
    };
    schedule.normalize_timing();
    for (name, value) in [("cron", schedule.cron), ("timezone", schedule.timezone)] {
        if let Some(value) = value {
            settings.insert(name.into(), value.into());
        }
    }
}
