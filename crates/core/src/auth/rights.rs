//! The decision for authenticated callers: roles and ACLs. Deny wins over allow, and the default is deny.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::BTreeSet;

use super::{
    AclOperation, AclResource, AclRule, AuthError, Effect, KafkaOperation, LetterSources,
    Operation, Quota, Resource,
};
use crate::types::{Priority, PriorityTopic, TopicId, TopicName};

/// Every request probes several of these, and only admins choose their keys.
type HashMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::FixedState>;

/// The role that may do everything.
pub const ADMIN: &str = "admin";
/// The topic of the audit log.
pub const AUDIT_TOPIC: &str = "__audit";
/// The topic that keeps the delivery attempts of push subscriptions.
pub const ATTEMPTS_TOPIC: &str = "__pilgrimage_attempts";
/// The topic that keeps the ids of the events that sources have received.
pub const EVENT_IDS_TOPIC: &str = "__pilgrimage_event_ids";

/// The end of the default name of a queue's dead-letter topic.
const LETTERS_SUFFIX: &str = ".dead-letters";

/// An authenticated caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject {
    pub name: String,
    pub roles: Vec<String>,
    pub limits: Quota,
}

impl Subject {
    pub fn is_admin(&self) -> bool {
        self.roles.iter().any(|role| role == ADMIN)
    }
}

/// A set of operations.
type Mask = u8;

const fn bit(operation: Operation) -> Mask {
    1 << operation as u8
}

const DESCRIBE: Mask = bit(Operation::Describe);
const READ: Mask = bit(Operation::Read);
const WRITE: Mask = bit(Operation::Write);
/// Everything that an ACL can name.
const ALL: Mask = bit(Operation::Admin) - 1;

fn mask(operation: AclOperation) -> Mask {
    match operation {
        AclOperation::Describe => DESCRIBE,
        AclOperation::Read => READ,
        AclOperation::Write => WRITE,
        AclOperation::Create => bit(Operation::Create),
        AclOperation::Alter => bit(Operation::Alter),
        AclOperation::Delete => bit(Operation::Delete),
        AclOperation::All => ALL,
    }
}

/// What a built-in role allows on every resource of a kind.
fn built_in(role: &str, kind: AclResource) -> Mask {
    use AclResource::{Cluster, Group, Topic};
    match (role, kind) {
        (ADMIN, _)
        | ("operator", Topic | Group | AclResource::Subject | AclResource::Transaction) => ALL,
        // Serializers register their schemas.
        ("producer", AclResource::Subject) => DESCRIBE | READ | WRITE,
        ("consumer" | "viewer", AclResource::Subject) => DESCRIBE | READ,
        ("producer", Topic) => DESCRIBE | WRITE,
        ("consumer", Topic | Group) => DESCRIBE | READ,
        ("operator", Cluster) | ("viewer", _) => DESCRIBE,
        _ => 0,
    }
}

/// What a built-in role allows, written as ACLs. Empty for any other role.
pub fn role_rules(role: &str) -> Vec<AclRule> {
    use AclOperation::{Alter, Create, Delete, Describe, Read, Write};
    use AclResource::{Cluster, Group, Topic};
    let kinds = [
        Topic,
        Group,
        AclResource::Subject,
        Cluster,
        AclResource::Transaction,
    ]
    .into_iter();
    let rules = kinds.filter(|kind| built_in(role, *kind) != 0).map(|kind| {
        let mut operations = vec![Describe, Read, Write, Create, Alter, Delete];
        operations.retain(|operation| built_in(role, kind) & mask(*operation) != 0);
        AclRule::new(format!("role:{role}"), Effect::Allow, operations, kind, "*")
    });
    rules.collect()
}

#[derive(Debug, Clone, Copy, Default)]
struct Grant {
    allow: Mask,
    deny: Mask,
    /// The bits of the allowed [`KafkaOperation`]s.
    kafka: u8,
}

impl Grant {
    fn and(self, other: Self) -> Self {
        Self {
            allow: self.allow | other.allow,
            deny: self.deny | other.deny,
            kafka: self.kafka | other.kafka,
        }
    }
}

/// One principal's rules for one kind of resource. A lookup costs one probe per distinct prefix length.
#[derive(Debug, Default)]
struct Rules {
    literals: HashMap<String, Grant>,
    prefixes: HashMap<String, Grant>,
    prefix_lengths: BTreeSet<usize>,
    /// Whether one of them denies `read` on a topic.
    denies_reads: bool,
}

impl Rules {
    fn matching(&self, kind: AclResource, name: &str) -> impl Iterator<Item = Grant> {
        let lengths = self.prefix_lengths.range(..=name.len());
        let prefixes = lengths.filter_map(move |length| {
            let grant = *self.prefixes.get(name.get(..*length)?)?;
            // `team_*` does not allow `team:x`, although that group's name is `team_x3A_x`.
            let is_accident = kind == AclResource::Group && splits_escape(name, *length);
            Some(Grant {
                allow: if is_accident { 0 } else { grant.allow },
                ..grant
            })
        });
        prefixes.chain(self.literals.get(name).copied())
    }
}

/// Whether `at` is inside the `_x3A_` that stands for one byte of a Kafka group id.
fn splits_escape(name: &str, at: usize) -> bool {
    let digit = |it: u8| {
        char::from(it)
            .to_digit(16)
            .filter(|_| !it.is_ascii_lowercase())
    };
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (at.saturating_sub(4)..at).any(|start| match name.as_bytes()[start..] {
        [b'_', b'x', high, low, b'_', ..] => digit(high)
            .zip(digit(low))
            .is_some_and(|(high, low)| !is_plain((high * 16 + low) as u8)),
        _ => false,
    })
}

/// All ACLs, indexed by principal and kind of resource.
#[derive(Debug, Default)]
pub struct Rights {
    users: HashMap<String, [Rules; 5]>,
    roles: HashMap<String, [Rules; 5]>,
    /// Whether any rule denies `read` on a topic.
    denies_reads: bool,
    /// By the name of the dead-letter topic.
    letters: HashMap<String, LetterSources>,
    /// The topics of priorities, by name.
    priorities: HashMap<String, TopicId>,
}

impl Rights {
    pub fn add(&mut self, rule: &AclRule) {
        let of_principal = match rule.principal.strip_prefix("role:") {
            Some(role) => self.roles.entry(role.to_owned()),
            None => self.users.entry(rule.principal.clone()),
        };
        let rules = &mut of_principal.or_default()[rule.resource as usize];
        let grant = match rule.name.strip_suffix('*') {
            Some(prefix) => {
                rules.prefix_lengths.insert(prefix.len());
                rules.prefixes.entry(prefix.to_owned()).or_default()
            }
            None => rules.literals.entry(rule.name.clone()).or_default(),
        };
        let operations = rule.operations.iter().fold(0, |all, one| all | mask(*one));
        match rule.effect {
            Effect::Allow if rule.kafka_operation.is_some() => {
                grant.kafka |= KafkaOperation::of(rule).map_or(0, KafkaOperation::grants);
            }
            Effect::Allow => grant.allow |= operations | DESCRIBE,
            Effect::Deny => {
                grant.deny |= operations;
                rules.denies_reads |= rule.resource == AclResource::Topic && operations & READ != 0;
                self.denies_reads |= rules.denies_reads;
            }
        }
    }

    /// Whether any rule denies `read` on a topic. Only then do the sources of dead letters matter.
    pub fn denies_reads(&self) -> bool {
        self.denies_reads
    }

    pub fn add_letter_sources(&mut self, sources: LetterSources) {
        self.letters.insert(sources.topic.to_string(), sources);
    }

    /// The topics whose sources were added.
    pub fn letter_topics(&self) -> impl Iterator<Item = TopicId> {
        self.letters.values().map(|it| it.id)
    }

    pub fn add_priority_topic(&mut self, mark: &PriorityTopic) {
        self.priorities.insert(mark.topic.to_string(), mark.id);
    }

    /// The topics that were added so.
    pub fn priority_topics(&self) -> impl Iterator<Item = TopicId> {
        self.priorities.values().copied()
    }

    /// What the rules grant on a topic. That of a priority has the rights of its base, and its own rules can only deny.
    fn named_grant(&self, subject: &Subject, name: &str) -> Grant {
        let own = self.grant(subject, AclResource::Topic, name);
        let Some((base, _)) = self
            .priorities
            .get(name)
            .and_then(|_| Priority::split(name))
        else {
            return own;
        };
        let mut grant = self.named_grant(subject, base);
        grant.deny |= own.deny;
        grant
    }

    /// The grant on a topic, with what is denied because of the dead letters in it.
    fn topic_grant(&self, subject: &Subject, name: &str) -> Grant {
        let mut grant = self.named_grant(subject, name);
        grant.deny |= self.denied_for_letters(subject, name);
        grant
    }

    /// `read` if it is denied on a source of this topic's dead letters. If that source is hidden, so is this topic, or a
    /// Kafka consumer's pattern would match it and fail.
    fn denied_for_letters(&self, subject: &Subject, name: &str) -> Mask {
        if !self.denies_reads {
            return 0;
        }
        let stored = self.letters.get(name).map(|it| it.names.as_ref());
        let mut rules = self.rules(subject, AclResource::Topic);
        if matches!(stored, Some(None)) && rules.any(|it| it.denies_reads) {
            return READ;
        }
        let stored = stored.flatten().into_iter().flatten();
        // A default name tells its source even before that is stored.
        let named = std::iter::successors(Some(name), |it| it.strip_suffix(LETTERS_SUFFIX));
        let sources = named.skip(1).chain(stored.map(TopicName::as_str));
        let denied = sources.map(|it| self.named_grant(subject, it).deny);
        let denied = denied.filter(|it| it & READ != 0);
        denied.fold(0, |all, one| all | one) & (READ | DESCRIBE)
    }

    fn rules(&self, subject: &Subject, kind: AclResource) -> impl Iterator<Item = &Rules> {
        let of_roles = subject.roles.iter().filter_map(|role| self.roles.get(role));
        let all = of_roles.chain(self.users.get(&subject.name));
        all.map(move |rules| &rules[kind as usize])
    }

    fn grant(&self, subject: &Subject, kind: AclResource, name: &str) -> Grant {
        let roles = subject.roles.iter();
        let allow = roles.fold(0, |all, role| all | built_in(role, kind));
        self.rules(subject, kind)
            .flat_map(|rules| rules.matching(kind, name))
            .fold(
                Grant {
                    allow,
                    ..Grant::default()
                },
                Grant::and,
            )
    }

    /// Whether `subject` may do `operation` on `resource`.
    pub fn allows(&self, subject: &Subject, operation: Operation, resource: &Resource) -> bool {
        // No ACL reaches this, so that no ACL can lock the admins out.
        if operation == Operation::Admin {
            return subject.is_admin();
        }
        let grant = match resource {
            Resource::Public => return operation.only_looks(),
            Resource::Topic(topic) => {
                let sets_retention = operation == Operation::Alter
                    && [AUDIT_TOPIC, ATTEMPTS_TOPIC, EVENT_IDS_TOPIC].contains(&topic.as_str());
                let is_open = subject.is_admin() && (operation.only_looks() || sets_retention);
                if topic.is_internal() && !is_open {
                    return false;
                }
                self.topic_grant(subject, topic.as_str())
            }
            Resource::Group(group) if group.is_reserved() => return false,
            Resource::Group(group) => self.grant(subject, AclResource::Group, group.as_str()),
            Resource::Cluster | Resource::Broker(_) => {
                self.grant(subject, AclResource::Cluster, "")
            }
        };
        grant.allow & !grant.deny & bit(operation) != 0
    }

    /// Whether `subject` could read a topic if no deny on one of its sources covered it.
    pub fn reads_but_for_sources(&self, subject: &Subject, topic: &TopicName) -> bool {
        let grant = self.named_grant(subject, topic.as_str());
        !topic.is_internal() && grant.allow & !grant.deny & READ != 0
    }

    /// Whether a rule allows `subject` this part of `operation`, and none denies the whole.
    pub fn allows_part(
        &self,
        subject: &Subject,
        (operation, part): (Operation, KafkaOperation),
        resource: &Resource,
    ) -> bool {
        let grant = match resource {
            Resource::Topic(topic) if !topic.is_internal() => {
                self.topic_grant(subject, topic.as_str())
            }
            Resource::Cluster => self.grant(subject, AclResource::Cluster, ""),
            _ => Grant::default(),
        };
        grant.kafka & part.bit() != 0 && grant.deny & bit(operation) == 0
    }

    /// As [`allows`](Self::allows), with an error that names the operation and the resource.
    pub fn check(
        &self,
        subject: &Subject,
        operation: Operation,
        resource: &Resource,
    ) -> Result<(), AuthError> {
        if self.allows(subject, operation, resource) {
            return Ok(());
        }
        let why = match resource {
            _ if operation == Operation::Admin => ": that needs the admin role",
            Resource::Topic(topic) if topic.is_internal() => ": it is internal",
            Resource::Topic(topic)
                if self.denied_for_letters(subject, topic.as_str()) & bit(operation) != 0 =>
            {
                ": it takes results of jobs or dead letters from a topic that an ACL denies"
            }
            _ => "",
        };
        let verb = match operation {
            Operation::Admin => "administer".to_owned(),
            operation => format!("{operation:?}").to_ascii_lowercase(),
        };
        let name = &subject.name;
        Err(AuthError::Forbidden(format!(
            "user {name} may not {verb} {resource}{why}"
        )))
    }

    /// Checks that `caller` may do `operation` on a subject of the schema registry.
    pub fn check_schema_subject(
        &self,
        caller: &Subject,
        operation: Operation,
        name: &str,
    ) -> Result<(), AuthError> {
        self.check_named(caller, operation, (AclResource::Subject, "subject"), name)
    }

    /// The same for a transactional id.
    pub fn check_transactional_id(
        &self,
        caller: &Subject,
        operation: Operation,
        name: &str,
    ) -> Result<(), AuthError> {
        self.check_named(
            caller,
            operation,
            (AclResource::Transaction, "transactional id"),
            name,
        )
    }

    fn check_named(
        &self,
        caller: &Subject,
        operation: Operation,
        (kind, noun): (AclResource, &str),
        name: &str,
    ) -> Result<(), AuthError> {
        let grant = self.grant(caller, kind, name);
        if grant.allow & !grant.deny & bit(operation) != 0 {
            return Ok(());
        }
        let verb = format!("{operation:?}").to_ascii_lowercase();
        Err(AuthError::Forbidden(format!(
            "user {} may not {verb} {noun} {name}",
            caller.name
        )))
    }

    /// Whether an ACL denies `subject` this operation on a topic or group.
    pub fn denies(&self, subject: &Subject, operation: Operation, resource: &Resource) -> bool {
        let grant = match resource {
            Resource::Topic(name) => self.topic_grant(subject, name.as_str()),
            Resource::Group(name) => self.grant(subject, AclResource::Group, name.as_str()),
            _ => Grant::default(),
        };
        grant.deny & bit(operation) != 0
    }

    /// Whether an ACL denies `subject` to create or to write a topic.
    pub fn denies_new_topic(&self, subject: &Subject, topic: &str) -> bool {
        self.grant(subject, AclResource::Topic, topic).deny & (WRITE | bit(Operation::Create)) != 0
    }

    /// The topics that `subject` may read, as patterns: those that are allowed, and the exceptions.
    pub fn readable(&self, subject: &Subject) -> (BTreeSet<String>, BTreeSet<String>) {
        let (mut allow, mut deny) = (BTreeSet::new(), BTreeSet::new());
        for rules in self.rules(subject, AclResource::Topic) {
            let literals = rules.literals.iter().map(|(name, grant)| (name, "", grant));
            let prefixes = rules
                .prefixes
                .iter()
                .map(|(name, grant)| (name, "*", grant));
            for (name, star, grant) in literals.chain(prefixes) {
                if grant.deny & READ != 0 {
                    deny.insert(format!("{name}{star}"));
                } else if grant.allow & READ != 0 {
                    allow.insert(format!("{name}{star}"));
                }
            }
        }
        if !deny.is_empty() {
            let literals = deny.iter().filter(|it| !it.ends_with('*'));
            let named = literals.map(|it| format!("{it}{LETTERS_SUFFIX}"));
            let stored = self.letters.keys();
            let stored = stored.filter(|it| self.denied_for_letters(subject, it) != 0);
            let letters = Vec::from_iter(named.chain(stored.cloned()));
            deny.extend(letters);
        }
        let reads = |grant: Grant| grant.allow & !grant.deny & READ != 0;
        let is_hidden = |name: &&String| {
            reads(self.grant(subject, AclResource::Topic, name))
                && !reads(self.named_grant(subject, name))
        };
        deny.extend(self.priorities.keys().filter(is_hidden).cloned());
        let reads_all = |role: &String| built_in(role, AclResource::Topic) & READ != 0;
        if subject.roles.iter().any(reads_all) {
            allow = BTreeSet::from(["*".to_owned()]);
        }
        (allow, deny)
    }
}

#[cfg(test)]
mod tests {
    use AclOperation as Op;

    use super::*;

    fn subject(roles: &[&str]) -> Subject {
        Subject {
            name: "ada".into(),
            roles: roles.iter().map(|role| (*role).to_owned()).collect(),
            limits: Quota::default(),
        }
    }

    fn topic(name: &str) -> Resource {
        Resource::Topic(name.parse().unwrap())
    }

    fn rights(rules: &[(&str, Effect, Op, &str)]) -> Rights {
        let mut rights = Rights::default();
        for (principal, effect, operation, name) in rules {
            let rule = AclRule::new(*principal, *effect, [*operation], AclResource::Topic, *name);
            rights.add(&rule.normalized().unwrap());
        }
        rights
    }

    /// The first letters of the allowed operations; `x` for delete and `!` for admin.
    fn allowed(rights: &Rights, subject: &Subject, resource: &Resource) -> String {
        let letters = Operation::ALL.into_iter().zip("drwcax!".chars());
        let letters = letters.filter(|(operation, _)| rights.allows(subject, *operation, resource));
        letters.map(|(_, letter)| letter).collect()
    }

    #[test]
    fn built_in_roles_allow_what_the_manual_says() {
        let group = Resource::Group("g".parse().unwrap());
        let resources = [
            topic("t"),
            group,
            Resource::Cluster,
            topic("__groups"),
            topic("__audit"),
        ];
        for (role, expected) in [
            ("admin", ["drwcax!", "drwcax!", "drwcax!", "dr!", "dra!"]),
            ("operator", ["drwcax", "drwcax", "d", "", ""]),
            ("producer", ["dw", "", "", "", ""]),
            ("consumer", ["dr", "dr", "", "", ""]),
            ("viewer", ["d", "d", "d", "", ""]),
            ("other", [""; 5]),
        ] {
            let of = |resource| allowed(&Rights::default(), &subject(&[role]), resource);
            assert_eq!(resources.each_ref().map(of), expected, "{role}");
        }
    }

    #[test]
    fn a_deny_wins_whichever_rule_is_more_specific() {
        let rights = rights(&[
            ("ada", Effect::Allow, Op::Write, "orders*"),
            ("ada", Effect::Allow, Op::All, "orders.secret.eu"),
            ("role:Team", Effect::Deny, Op::All, "orders.secret*"),
            ("role:team", Effect::Allow, Op::Read, "*"),
            ("bob", Effect::Allow, Op::All, "*"),
        ]);
        for (roles, name, expected) in [
            (&[][..], "orders", "dw"),
            (&[], "order", ""),
            (&[], "orders.secret.eu", "drwcax"),
            (&["team"], "orders.secret.eu", ""),
            (&["team"], "orders.eu", "drw"),
            (&["team"], "__audit", ""),
            (&["team", "admin"], "orders.secret", "!"),
        ] {
            let found = allowed(&rights, &subject(roles), &topic(name));
            assert_eq!(found, expected, "{roles:?} {name}");
        }
        let (allow, deny) = rights.readable(&subject(&["team"]));
        assert_eq!(Vec::from_iter(allow), ["*", "orders.secret.eu"]);
        assert_eq!(Vec::from_iter(deny), ["orders.secret*"]);
    }

    #[test]
    fn a_deny_of_reads_covers_the_topics_with_its_dead_letters() {
        let mut rights = rights(&[
            ("ada", Effect::Deny, Op::All, "payroll"),
            ("ada", Effect::Deny, Op::Read, "health*"),
            ("ada", Effect::Deny, Op::Write, "orders"),
        ]);
        for (name, source) in [
            ("of-payroll", Some("payroll")),
            ("of-health", Some("health.eu")),
            ("of-orders", Some("orders")),
            ("of-too-many", None),
        ] {
            let mut sources = LetterSources::new(TopicId(uuid::Uuid::nil()), name.parse().unwrap());
            sources.names = source.map(|it| [it.parse().unwrap()].into());
            rights.add_letter_sources(sources);
        }
        let ada = subject(&["operator"]);
        let bob = Subject {
            name: "bob".into(),
            ..ada.clone()
        };
        for (name, expected) in [
            ("payroll.dead-letters", "wcax"),
            ("payroll.dead-letters.dead-letters", "wcax"),
            ("of-payroll", "wcax"),
            ("of-health", "dwcax"),
            ("of-too-many", "dwcax"),
            ("of-orders", "drwcax"),
            ("orders.dead-letters", "drwcax"),
        ] {
            assert_eq!(allowed(&rights, &ada, &topic(name)), expected, "{name}");
            assert_eq!(allowed(&rights, &bob, &topic(name)), "drwcax", "{name}");
        }
        let denied = Vec::from_iter(rights.readable(&ada).1).join(" ");
        let expected = "health* of-health of-payroll of-too-many payroll payroll.dead-letters";
        assert_eq!(denied, expected);
    }

    #[test]
    fn a_rule_names_a_providers_group() {
        let group = "/eng/data team:eu";
        let rights = rights(&[("role:/Eng/Data Team:EU", Effect::Allow, Op::Read, "t")]);
        assert_eq!(allowed(&rights, &subject(&[group]), &topic("t")), "dr");
    }

    #[test]
    fn a_rule_that_could_never_match_is_refused() {
        for (principal, operations, resource, name) in [
            ("group:x", &[Op::Read][..], AclResource::Topic, "t"),
            ("role:", &[Op::Read], AclResource::Topic, "t"),
            ("ada", &[], AclResource::Topic, "t"),
            ("ada", &[Op::Read], AclResource::Topic, "*.eu"),
            ("ada", &[Op::Read], AclResource::Topic, ""),
            ("ada", &[Op::Read], AclResource::Topic, "__audit"),
            ("ada", &[Op::Describe], AclResource::Cluster, "main"),
        ] {
            let rule = AclRule::new(principal, Effect::Allow, operations, resource, name);
            assert!(rule.clone().normalized().is_err(), "{rule}");
        }
    }
}
