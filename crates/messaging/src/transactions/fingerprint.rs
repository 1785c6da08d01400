//! The text that stands for a transaction's offsets and acknowledgements in its stored fingerprint.
//!
//! A retry is recognised by that fingerprint, also after an upgrade, so this text must never change. Its form is
//! that of the `Debug` output which the versions up to 0.4.0 hashed.

use super::escapes::is_escaped;
use pilgrimage_core::types::GroupName;
use pilgrimage_engine::group::Offsets;
use pilgrimage_engine::queue::{Action, Token};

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

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::record::Fingerprint;
    use pilgrimage_core::types::{Offset, Partition, TopicId};
    use uuid::Uuid;

    fn fingerprint(text: &str) -> u128 {
        let mut sum = Fingerprint::default();
        sum.add_bytes(text.as_bytes());
        u128::from_le_bytes(sum.finish())
    }

    #[test]
    fn offsets_have_their_released_fingerprint() {
        let topic = |id| TopicId(Uuid::from_u128(id));
        let offsets = Offsets::from([
            (
                topic(0xab),
                [(Partition(0), Offset(7)), (Partition(2), Offset(0))].into(),
            ),
            (topic(u128::MAX), [(Partition(1), Offset(u64::MAX))].into()),
        ]);
        let text = of_offsets(&"g".parse().unwrap(), &offsets);
        assert_eq!(
            text,
            "g/{TopicId(00000000-0000-0000-0000-0000000000ab): {Partition(0): Offset(7), Partition(2): Offset(0)}, TopicId(ffffffff-ffff-ffff-ffff-ffffffffffff): {Partition(1): Offset(18446744073709551615)}}"
        );
        assert_eq!(fingerprint(&text), 0x52b87ceb4debca9df4fda98276278a3e);
        assert_eq!(of_offsets(&"g".parse().unwrap(), &Offsets::new()), "g/{}");
    }

    #[test]
    fn acknowledgements_have_their_released_fingerprint() {
        let token: Token = "a18bcfe56800010211e04".parse().unwrap();
        let reason = "\0\t\r\n'\"\\\u{1}\u{7f} é\u{301}\u{a0}日本❤\u{fe0f}\u{10ffff}".to_owned();
        let actions = [
            Action::Accept,
            Action::Release { delay_ms: None },
            Action::Release { delay_ms: Some(5) },
            Action::Renew { lock_ms: 9 },
            Action::Reject { reason },
        ];
        let actions = actions.map(|action| (token, action));
        let text = of_actions(&"q".parse().unwrap(), &actions);
        assert_eq!(
            fingerprint(&text),
            0xc0e3e41eb3a4f0f2c16f473bf1fadcb3,
            "{text}"
        );
    }

    #[test]
    fn every_character_of_a_reason_is_escaped_as_released() {
        let all = String::from_iter('\0'..=char::MAX);
        assert_eq!(
            fingerprint(&escaped(&all)),
            0x6b48d7aacd0e66d9f61af955a19a15aa
        );
    }
}
