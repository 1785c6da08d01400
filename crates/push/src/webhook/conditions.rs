//! What a record must meet to be sent: a subscription's filter and its event types.

use serde::{Deserialize, Serialize};

use super::settings::compile_filter;
use pilgrimage_api::v1::{DEFAULT_EVENT_TYPE_FROM, SubscriptionFilter, SubscriptionPatch};
use pilgrimage_core::types::Code;
use pilgrimage_messaging::definitions::Refused;
use pilgrimage_render::event_types::TypeCondition;
use pilgrimage_render::filter::Filter;

/// The settings `event_types` and `event_type_from`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventTypes {
    /// Empty for all types.
    pub names: Vec<String>,
    pub from: String,
}

impl Default for EventTypes {
    fn default() -> Self {
        Self {
            names: Vec::new(),
            from: DEFAULT_EVENT_TYPE_FROM.to_owned(),
        }
    }
}

impl EventTypes {
    pub fn is_default(&self) -> bool {
        self.names.is_empty() && self.from == DEFAULT_EVENT_TYPE_FROM
    }
}

/// A filter and event types that apply together. Without event types, it is stored like the filter alone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Conditions {
    #[serde(flatten)]
    pub(crate) filter: SubscriptionFilter,
    #[serde(default, skip_serializing_if = "EventTypes::is_default")]
    pub(crate) event_types: EventTypes,
}

impl Conditions {
    pub(crate) fn are_in(patch: &SubscriptionPatch) -> bool {
        patch.filter.is_some() || patch.event_types.is_some() || patch.event_type_from.is_some()
    }

    /// These conditions with the fields of `patch`.
    pub(crate) fn with(self, patch: &SubscriptionPatch) -> Self {
        let EventTypes { names, from } = self.event_types;
        Self {
            filter: patch.filter.clone().unwrap_or(self.filter),
            event_types: EventTypes {
                names: patch.event_types.clone().unwrap_or(names),
                from: patch.event_type_from.clone().unwrap_or(from),
            },
        }
    }

    pub(crate) fn compile(&self) -> Result<Filter, Refused> {
        let types = TypeCondition::parse(&self.event_types.names, &self.event_types.from);
        let types =
            types.map_err(|(field, why)| Refused::new(field, Code::InvalidSettings, why))?;
        Ok(compile_filter(&self.filter)?.with_types(types))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_without_event_types_are_stored_as_a_filter() {
        for text in [
            "{}",
            r#"{"key":"k","header":["a:b"],"any_json":["/a:1"]}"#,
            r#"{"key":"k","event_types":{"names":["paid"],"from":"/type"}}"#,
        ] {
            let read: Conditions = serde_json::from_str(text).unwrap();
            assert_eq!(serde_json::to_string(&read).unwrap(), text);
        }
    }
}
