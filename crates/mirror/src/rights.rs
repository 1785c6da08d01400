//! Tells from a user's rules which rights a copy would lack here.

use pilgrimage_core::auth::{AclRule, Operation, Quota, Resource, Rights, Subject};

const NEEDED: [(Operation, &str); 4] = [
    (Operation::Create, "create"),
    (Operation::Alter, "alter"),
    (Operation::Write, "write"),
    (Operation::Read, "read"),
];

/// The rights of the user that copies.
pub(crate) struct OwnRights {
    rights: Rights,
    user: Subject,
}

impl OwnRights {
    /// All of these rules apply to the user, also those of its roles.
    pub(crate) fn new(rules: Vec<AclRule>) -> Self {
        let user = Subject {
            name: "user".into(),
            roles: Vec::new(),
            limits: Quota::default(),
        };
        let mut rights = Rights::default();
        for mut rule in rules {
            rule.principal.clone_from(&user.name);
            rights.add(&rule);
        }
        Self { rights, user }
    }

    /// Says so if the user may not copy the topic. An existing mirror needs no `create`.
    pub(crate) fn missing(&self, topic: &str, is_new: bool) -> Option<String> {
        let topic = Resource::Topic(topic.parse().ok()?);
        let missing = NEEDED.into_iter().filter(|(operation, _)| {
            (is_new || *operation != Operation::Create)
                && !self.rights.allows(&self.user, *operation, &topic)
        });
        let missing = Vec::from_iter(missing.map(|it| it.1)).join(", ");
        (!missing.is_empty()).then(|| format!("your user here lacks these rights on it: {missing}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::auth::AclOperation::{All, Alter, Read, Write};
    use pilgrimage_core::auth::{AclResource, Effect};

    #[test]
    fn a_right_is_missing_unless_a_rule_for_the_topic_allows_it_and_none_denies_it() {
        let rules = [
            AclRule::new("ada", Effect::Allow, [All], AclResource::Topic, "shop.*"),
            AclRule::new(
                "role:shop",
                Effect::Deny,
                [Write],
                AclResource::Topic,
                "shop.pay",
            ),
            AclRule::new("ada", Effect::Allow, [All], AclResource::Group, "*"),
            AclRule::new(
                "ada",
                Effect::Allow,
                [Alter, Write, Read],
                AclResource::Topic,
                "logs",
            ),
        ];
        let rights = OwnRights::new(rules.into());
        let missing = |topic, is_new| {
            let text = rights.missing(topic, is_new).unwrap_or_default();
            text.rsplit(": ").next().unwrap().to_owned()
        };
        assert_eq!(missing("shop.payments", true), "");
        assert_eq!(missing("shop.pay", true), "write");
        assert_eq!([true, false].map(|it| missing("logs", it)), ["create", ""]);
        assert_eq!(missing("logs2", true), "create, alter, write, read");
    }
}
