//! The text that stands for a transaction's offsets and acknowledgements in its stored fingerprint.
//!
//! A retry is recognised by that fingerprint, also after an upgrade, so this text must never change. Its form is
//! that of the `Debug` output which the versions up to 0.4.0 hashed.

use super::escapes::is_escaped;
use pilgrimage_core::group::Offsets;
use pilgrimage_core::queue::{Action, Token};
use pilgrimage_core::types::GroupName;

fn list(items: impl Iterator<Item = String>) -> String {
    Vec::from_iter(items).join(", ")
}

pub(super) fn of_offsets(group: &GroupName, offsets: &Offsets) -> String {
    let topics = offsets.iter().map(|(topic, partitions)| {
        let partitions = partitions
            .iter()
            .map(|(partition, offset)| format!("Partition({}): Offset({})", partition.0, offset.0));
        format!(
            "TopicId({}): {{{}}}",
            topic.0.hyphenated(),
            list(partitions)
        )
    });
    format!("{group}/{{{}}}", list(topics))
}

pub(super) fn of_actions(queue: &GroupName, actions: &[(Token, Action)]) -> String {
    let actions = actions.iter().map(|(token, action)| {
        let [generation, topic, partition, offset, attempt] = token.numbers();
        format!(
            "(Token {{ generation: {generation}, slot: Slot({topic}, {partition}), offset: {offset}, \
             attempt: {attempt} }}, {})",
            of_action(action)
        )
    });
    format!("{queue}/[{}]", list(actions))
}

fn of_action(action: &Action) -> String {
    match action {
        Action::Accept => "Accept".to_owned(),
        Action::Release { delay_ms: None } => "Release { delay_ms: None }".to_owned(),
        Action::Release { delay_ms: Some(ms) } => format!("Release {{ delay_ms: Some({ms}) }}"),
        Action::Reject { reason } => format!("Reject {{ reason: \"{}\" }}", escaped(reason)),
        Action::Renew { lock_ms } => format!("Renew {{ lock_ms: {lock_ms} }}"),
    }
}

fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\0' => out.push_str("\\0"),
            '\t' => out.push_str("\\t"),
            '\r' => out.push_str("\\r"),
            '\n' => out.push_str("\\n"),
            '"' | '\\' => out.extend(['\\', character]),
            _ if is_escaped(character) => {
                out.push_str(&format!("\\u{{{:x}}}", u32::from(character)))
            }
            _ => out.push(character),
        }
    }
    out
}
