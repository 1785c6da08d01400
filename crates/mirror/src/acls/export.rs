//! Decides which rules stand for Kafka's ACLs. Where none means the same, a user gets less than at Kafka.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use pilgrimage_core::auth::{AclOperation, AclResource, AclRule, Effect};
use pilgrimage_kafka::acls::operation::{
    ALL, ALTER, ALTER_CONFIGS, CLUSTER_ACTION, CREATE, DELETE, DESCRIBE, DESCRIBE_CONFIGS,
    IDEMPOTENT_WRITE, READ, WRITE,
};
use pilgrimage_kafka::acls::{
    ALLOW, CLUSTER, GROUP, LITERAL, PREFIXED, TOPIC, TRANSACTIONAL_ID, describe, operation_name,
    to_rule,
};
use pilgrimage_kafka_wire::messages::AclBinding;
use serde::Serialize;

const EVERYONE: &str = "User:*";
const ANONYMOUS: &str = "User:ANONYMOUS";
/// The user that every cluster starts with.
const FIRST_USER: &str = "admin";
const NOTES: [&str; 3] = [
    "The users have no credentials yet. Give each an API key, a password or a client certificate.",
    "Kafka's super.users and allow.everyone.if.no.acl.found are not ACLs, so the rights that they give are missing.",
    "Here, describing a topic or the cluster includes its configs, and rights also apply over HTTP, where queues are named like groups.",
];

/// A definitions file. `apply` ignores the keys that start with `x-`.
#[derive(Debug, Serialize)]
pub struct AclExport {
    #[serde(rename = "x-notes")]
    notes: [&'static str; 3],
    #[serde(rename = "x-not-exported")]
    pub(super) omitted: Vec<Omission>,
    pub(super) users: BTreeMap<String, NoSettings>,
    pub(super) acls: Vec<AclRule>,
}

#[derive(Debug, Serialize)]
pub(super) struct NoSettings {}

/// An ACL that is missing from the file, in whole or in part.
#[derive(Debug, Serialize)]
pub(super) struct Omission {
    pub(super) acl: String,
    pub(super) why: BTreeSet<String>,
}

impl AclExport {
    /// How many of Kafka's ACLs are missing, in whole or in part.
    pub fn omitted_count(&self) -> usize {
        self.omitted.len()
    }
}

/// The user here for a principal at Kafka, written `NAME=PRINCIPAL`.
#[derive(Debug, Clone)]
pub struct UserName {
    name: String,
    principal: String,
}

impl FromStr for UserName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.split_once('=').filter(|it| it.1.starts_with("User:"));
        let (name, principal) =
            parts.ok_or("write NAME=PRINCIPAL, as in ada=User:CN=ada,O=shop")?;
        if principal == EVERYONE {
            return Err(format!("{EVERYONE} is not one user"));
        }
        check_name(name)?;
        let (name, principal) = (name.into(), principal.into());
        Ok(Self { name, principal })
    }
}

/// Refuses what is not the name of a new local user. With a colon, it would be a role or an OIDC user.
fn check_name(name: &str) -> Result<(), &'static str> {
    let rule = AclRule::new(
        name,
        Effect::Allow,
        [AclOperation::Describe],
        AclResource::Cluster,
        "*",
    );
    if name.contains(':') || !rule.normalized().is_ok_and(|it| it.principal == name) {
        return Err("a user's name here has only letters, digits and . _ - @ +");
    }
    match name {
        FIRST_USER => Err("the user admin here has all rights"),
        _ => Ok(()),
    }
}

/// The reasons for each ACL that is not exported as it is.
#[derive(Default)]
struct Omissions(BTreeMap<String, BTreeSet<String>>);

impl Omissions {
    fn add(&mut self, acl: &AclBinding, why: impl Into<String>) {
        self.0.entry(describe(acl)).or_default().insert(why.into());
    }
}

/// The file for these ACLs. Fails if `names` would merge principals, or names one without ACLs.
pub(super) fn export(acls: &[AclBinding], names: &[UserName]) -> Result<AclExport, String> {
    let mut omissions = Omissions::default();
    let mut by_principal = BTreeMap::<&str, Vec<&AclBinding>>::new();
    // Those that may apply to any user.
    let mut shared = Vec::new();
    for acl in acls {
        if acl.principal == EVERYONE {
            omissions.add(
                acl,
                "no rule here applies to everyone, so at most the users in this file get it",
            );
            shared.push(acl);
        } else if acl.principal.starts_with("User:") {
            by_principal.entry(&acl.principal).or_default().push(acl);
        } else {
            omissions.add(
                acl,
                "its principal is not a user, and Kafka does not say who belongs to it",
            );
            shared.extend((acl.permission_type != ALLOW).then_some(acl));
        }
    }
    let mut renamed = BTreeMap::new();
    for UserName { name, principal } in names {
        if !by_principal.contains_key(principal.as_str()) {
            return Err(format!("no ACL at Kafka has the principal {principal}"));
        }
        if renamed.insert(principal.as_str(), name.as_str()).is_some() {
            return Err(format!("--user names {principal} twice"));
        }
    }
    let (mut users, mut rules) = (BTreeMap::new(), Vec::new());
    for (principal, mut own) in by_principal {
        let name = match renamed
            .get(principal)
            .map_or_else(|| own_name(principal), |it| Ok(*it))
        {
            Ok(name) => name,
            Err(why) => {
                let why = format!("{why}; choose a name with --user 'NAME={principal}'");
                own.iter().for_each(|acl| omissions.add(acl, &why));
                continue;
            }
        };
        if let Some(other) = users.insert(name, principal) {
            return Err(format!(
                "{other} and {principal} would both become the user {name}, with the rights of both; choose another name"
            ));
        }
        own.extend(&shared);
        rules.extend(merged(rules_of(name, &own, &mut omissions)));
    }
    let omitted = omissions.0.into_iter();
    Ok(AclExport {
        notes: NOTES,
        omitted: omitted.map(|(acl, why)| Omission { acl, why }).collect(),
        users: users
            .into_keys()
            .map(|it| (it.into(), NoSettings {}))
            .collect(),
        acls: rules,
    })
}

fn own_name(principal: &str) -> Result<&str, &'static str> {
    let name = principal.strip_prefix("User:").unwrap_or(principal);
    match principal {
        ANONYMOUS => Err("every client here has to log in"),
        _ => check_name(name).map(|()| name),
    }
}

/// The rules for one user, from all ACLs that may apply to it.
fn rules_of(user: &str, acls: &[&AclBinding], omissions: &mut Omissions) -> Vec<AclRule> {
    let translate = |acl: &AclBinding, operation| {
        to_rule(&AclBinding {
            principal: format!("User:{user}"),
            operation,
            ..acl.clone()
        })
    };
    let (allows, denies): (Vec<&AclBinding>, Vec<_>) = acls
        .iter()
        .copied()
        .partition(|it| it.permission_type == ALLOW);
    let (mut rules, mut lost) = (Vec::new(), Vec::new());
    for deny in denies {
        match deny
            .principal
            .starts_with("User:")
            .then(|| translate(deny, deny.operation))
        {
            Some(Ok(rule)) => {
                rules.push(rule);
                if deny.operation == DESCRIBE && matches!(deny.resource_type, TOPIC | GROUP) {
                    rules.extend([READ, WRITE].into_iter().flat_map(|it| translate(deny, it)));
                    let why = "it also denies reading and writing here, because Kafka's clients can do neither without DESCRIBE";
                    omissions.add(deny, why);
                }
            }
            Some(Err(why)) => {
                omissions.add(deny, why);
                lost.push(deny);
            }
            None => lost.push(deny),
        }
    }
    let (mut described, mut creations) = (Vec::new(), Vec::new());
    for allow in allows {
        for operation in parts(allow) {
            let limit = lost.iter().find(|deny| limits(deny, allow, operation));
            match (translate(allow, operation), limit) {
                (Err(why), _) => omissions.add(allow, why),
                (Ok(_), Some(deny)) => {
                    let (name, deny) = (operation_name(operation), describe(deny));
                    omissions.add(allow, format!("{name} is withheld from {user}, because this limits it and is not exported: {deny}"));
                }
                (Ok(rule), None) if operation == CREATE => creations.push((allow, rule)),
                (Ok(rule), None) => {
                    described.extend(rule.kafka_operation.is_none().then_some(allow));
                    rules.push(rule);
                }
            }
        }
    }
    for (allow, rule) in creations {
        match described.iter().any(|it| covers(it, allow)) {
            true => rules.push(rule),
            false => omissions.add(
                allow,
                format!(
                    "CREATE is withheld from {user}, who could then also describe these topics"
                ),
            ),
        }
    }
    rules
}

/// The operations that an ALLOW stands for. Our `all` is wider than Kafka's: with it, a user could trim a topic over
/// HTTP in spite of a denied DELETE, or create a webhook under the name of a group.
fn parts(allow: &AclBinding) -> Vec<i8> {
    match (allow.operation, allow.resource_type) {
        (ALL, TOPIC) => vec![READ, WRITE, CREATE, DELETE, DESCRIBE, ALTER, ALTER_CONFIGS],
        (ALL, GROUP) => vec![READ, DELETE, DESCRIBE],
        (ALL, TRANSACTIONAL_ID) => vec![WRITE, DESCRIBE],
        (ALL, CLUSTER) => vec![
            DESCRIBE,
            IDEMPOTENT_WRITE,
            CREATE,
            ALTER,
            ALTER_CONFIGS,
            CLUSTER_ACTION,
        ],
        // At Kafka it includes DESCRIBE, and its rule here does not.
        (ALTER, TOPIC | CLUSTER) => vec![ALTER, DESCRIBE],
        (other, _) => vec![other],
    }
}

/// Whether `deny` forbids something that the rule for this operation of `allow` would permit here.
fn limits(deny: &AclBinding, allow: &AclBinding, operation: i8) -> bool {
    let is_implied = match operation {
        ALTER | IDEMPOTENT_WRITE => false,
        ALTER_CONFIGS | DESCRIBE_CONFIGS => deny.operation == DESCRIBE_CONFIGS,
        _ if matches!(deny.resource_type, TOPIC | CLUSTER) => {
            matches!(deny.operation, DESCRIBE | DESCRIBE_CONFIGS)
        }
        _ => deny.operation == DESCRIBE,
    };
    let is_denied = is_implied || [ALL, operation].contains(&deny.operation);
    // A pattern of an unknown type may match anything.
    let is_unknown = !matches!(deny.resource_pattern_type, LITERAL | PREFIXED);
    is_denied
        && deny.resource_type == allow.resource_type
        && (is_unknown || (!matches_no_topic(deny) && (covers(deny, allow) || covers(allow, deny))))
}

/// Whether the pattern has a character that no topic has, as the literal name `shop.*` does.
fn matches_no_topic(acl: &AclBinding) -> bool {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    acl.resource_type == TOPIC && !pattern(acl).0.chars().all(is_legal)
}

/// The name, and whether it is a prefix.
fn pattern(acl: &AclBinding) -> (&str, bool) {
    match (acl.resource_pattern_type, acl.resource_name.as_str()) {
        (LITERAL, "*") => ("", true),
        (kind, name) => (name, kind == PREFIXED),
    }
}

/// Whether `wide` applies to every resource that `narrow` does.
fn covers(wide: &AclBinding, narrow: &AclBinding) -> bool {
    wide.resource_type == narrow.resource_type
        && match pattern(wide) {
            (prefix, true) => pattern(narrow).0.starts_with(prefix),
            literal => literal == pattern(narrow),
        }
}

/// Joins one user's rules that differ only in their operations.
fn merged(rules: Vec<AclRule>) -> impl Iterator<Item = AclRule> {
    let mut merged = BTreeMap::new();
    for rule in rules {
        let (resource, effect) = (rule.resource as u8, rule.effect as u8);
        let key = (
            resource,
            rule.name.clone(),
            effect,
            rule.kafka_operation.clone(),
        );
        let joined = merged.entry(key).or_insert_with(|| rule.clone());
        joined.operations.extend(rule.operations);
        joined.operations.sort_unstable();
        joined.operations.dedup();
    }
    merged.into_values()
}
