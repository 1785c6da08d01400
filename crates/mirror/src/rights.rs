//! Tells from a user's rules which rights a copy would lack here.

use pilgrimage_core::auth::{AclOperation, AclResource, AclRule, Effect};

const NEEDED: [(AclOperation, &str); 4] = [
    (AclOperation::Create, "create"),
    (AclOperation::Alter, "alter"),
    (AclOperation::Write, "write"),
    (AclOperation::Read, "read"),
];

/// Says so if these rules do not let their user copy the topic. An existing mirror needs no `create`.
pub(crate) fn missing_rights(rules: &[AclRule], topic: &str, is_new: bool) -> Option<String> {
    let has_rule = |effect, operation| {
        rules.iter().any(|rule| {
            let prefix = rule.name.strip_suffix('*');
            (rule.effect, rule.resource) == (effect, AclResource::Topic)
                && rule.kafka_operation.is_none()
                && prefix.map_or(rule.name == topic, |it| topic.starts_with(it))
                && (rule.operations.iter()).any(|it| [operation, AclOperation::All].contains(it))
        })
    };
    let missing = NEEDED.into_iter().filter(|(operation, _)| {
        (is_new || *operation != AclOperation::Create)
            && (!has_rule(Effect::Allow, *operation) || has_rule(Effect::Deny, *operation))
    });
    let missing = Vec::from_iter(missing.map(|it| it.1)).join(", ");
    (!missing.is_empty()).then(|| format!("your user here lacks these rights on it: {missing}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use AclOperation::{All, Alter, Read, Write};

    #[test]
    fn a_right_is_missing_unless_a_rule_for_the_topic_allows_it_and_none_denies_it() {
        let rules = [
            AclRule::new("ada", Effect::Allow, [All], AclResource::Topic, "shop.*"),
            AclRule::new("ada", Effect::Deny, [Write], AclResource::Topic, "shop.pay"),
            AclRule::new("ada", Effect::Allow, [All], AclResource::Group, "*"),
            AclRule::new(
                "ada",
                Effect::Allow,
                [Alter, Write, Read],
                AclResource::Topic,
                "logs",
            ),
        ];
        let missing = |topic, is_new| {
            let text = missing_rights(&rules, topic, is_new).unwrap_or_default();
            text.rsplit(": ").next().unwrap().to_owned()
        };
        assert_eq!(missing("shop.payments", true), "");
        assert_eq!(missing("shop.pay", true), "write");
        assert_eq!([true, false].map(|it| missing("logs", it)), ["create", ""]);
        assert_eq!(missing("logs2", true), "create, alter, write, read");
    }
}
