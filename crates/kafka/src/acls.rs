//! Translates between Kafka's ACLs, which have one operation each, and our rules.

use pilgrimage_core::auth::{AclOperation, AclResource, AclRule, Effect, KafkaOperation};
use pilgrimage_core::types::{kafka_group_id, kafka_group_name};
use pilgrimage_kafka_wire::messages::{AclBinding, AclFilter};

/// In a filter, any resource type, pattern type, operation or permission.
const ANY: i8 = 1;

/// The resource type of a topic.
pub const TOPIC: i8 = 2;
/// The resource type of a group.
pub const GROUP: i8 = 3;
/// The resource type of the cluster.
pub const CLUSTER: i8 = 4;
/// The resource type of a transactional id.
pub const TRANSACTIONAL_ID: i8 = 5;
const CLUSTER_NAME: &str = "kafka-cluster";
const RESOURCE_TYPES: &str =
    "UNKNOWN ANY TOPIC GROUP CLUSTER TRANSACTIONAL_ID DELEGATION_TOKEN USER";

/// In a filter, all patterns that apply to a name.
const MATCH: i8 = 2;
/// The pattern type of one name, or of `*` for all.
pub const LITERAL: i8 = 3;
/// The pattern type of a prefix.
pub const PREFIXED: i8 = 4;

/// The permission type that denies.
pub const DENY: i8 = 2;
/// The permission type that allows.
pub const ALLOW: i8 = 3;

/// The codes of Kafka's operations.
#[allow(missing_docs, reason = "these are Kafka's names")]
pub mod operation {
    pub const ALL: i8 = 2;
    pub const READ: i8 = 3;
    pub const WRITE: i8 = 4;
    pub const CREATE: i8 = 5;
    pub const DELETE: i8 = 6;
    pub const ALTER: i8 = 7;
    pub const DESCRIBE: i8 = 8;
    pub const CLUSTER_ACTION: i8 = 9;
    pub const DESCRIBE_CONFIGS: i8 = 10;
    pub const ALTER_CONFIGS: i8 = 11;
    pub const IDEMPOTENT_WRITE: i8 = 12;
}

const OPERATIONS: [(i8, AclOperation); 7] = [
    (operation::ALL, AclOperation::All),
    (operation::READ, AclOperation::Read),
    (operation::WRITE, AclOperation::Write),
    (operation::CREATE, AclOperation::Create),
    (operation::DELETE, AclOperation::Delete),
    (operation::ALTER, AclOperation::Alter),
    (operation::DESCRIBE, AclOperation::Describe),
];
/// Those that allow less than any of ours.
const PARTS: [(i8, KafkaOperation); 4] = [
    (operation::ALTER, KafkaOperation::Alter),
    (operation::DESCRIBE_CONFIGS, KafkaOperation::DescribeConfigs),
    (operation::ALTER_CONFIGS, KafkaOperation::AlterConfigs),
    (operation::IDEMPOTENT_WRITE, KafkaOperation::IdempotentWrite),
];
const OPERATION_NAMES: &str = "UNKNOWN ANY ALL READ WRITE CREATE DELETE ALTER DESCRIBE CLUSTER_ACTION DESCRIBE_CONFIGS \
                               ALTER_CONFIGS IDEMPOTENT_WRITE CREATE_TOKENS DESCRIBE_TOKENS TWO_PHASE_COMMIT";

fn name_of(names: &'static str, code: i8) -> &'static str {
    names
        .split(' ')
        .nth(code.cast_unsigned().into())
        .unwrap_or("UNKNOWN")
}

/// Kafka's name of an operation.
pub fn operation_name(code: i8) -> &'static str {
    name_of(OPERATION_NAMES, code)
}

/// An ACL in Kafka's words, such as `ALLOW User:ada READ on TOPIC orders`.
pub fn describe(acl: &AclBinding) -> String {
    let permission = name_of("UNKNOWN ANY DENY ALLOW", acl.permission_type);
    let (principal, operation) = (&acl.principal, operation_name(acl.operation));
    let (resource, name) = (
        name_of(RESOURCE_TYPES, acl.resource_type),
        &acl.resource_name,
    );
    let prefix = match acl.resource_pattern_type {
        PREFIXED => "prefix ",
        _ => "",
    };
    let host = match acl.host.as_str() {
        "*" => String::new(),
        host => format!(" from {host}"),
    };
    format!("{permission} {principal} {operation} on {resource} {prefix}{name}{host}")
}

/// The rule that means the same as this ACL.
///
/// # Errors
/// Why there is none.
pub fn to_rule(acl: &AclBinding) -> Result<AclRule, String> {
    let principal = match acl.principal.split_once(':') {
        Some(("User", name)) if name != "*" => name.to_owned(),
        Some(("Role", name)) => format!("role:{name}"),
        _ => {
            return Err(format!(
                "principal {} is not supported: give User:NAME, User:oidc:NAME or Role:NAME",
                acl.principal
            ));
        }
    };
    if acl.host != "*" {
        return Err(format!(
            "host {} is not supported: ACLs apply to all hosts",
            acl.host
        ));
    }
    let effect = match acl.permission_type {
        ALLOW => Effect::Allow,
        DENY => Effect::Deny,
        _ => return Err("the permission must be ALLOW or DENY".into()),
    };
    let (resource, name) = resource_of(acl)?;
    let part = PARTS
        .iter()
        .find(|it| it.0 == acl.operation && effect == Effect::Allow);
    let (operation, part) = match part.and_then(|(_, it)| Some((it.part_of(resource)?, it))) {
        Some((whole, part)) => (whole, Some(part.name().to_owned())),
        None => (operation_of(acl, resource)?, None),
    };
    let mut rule = AclRule::new(principal, effect, [operation], resource, name);
    rule.kafka_operation = part;
    let rule = rule.normalized().map_err(|cause| cause.to_string())?;
    // For example, the literal name `a*` would become a prefix.
    match to_kafka(&rule, operation).as_ref() == Some(acl) {
        true => Ok(rule),
        false => Err(format!("the ACL would change into another one: {rule}")),
    }
}

fn resource_of(acl: &AclBinding) -> Result<(AclResource, String), String> {
    let suffix = match acl.resource_pattern_type {
        LITERAL => "",
        PREFIXED => "*",
        _ => return Err("the pattern type must be LITERAL or PREFIXED".into()),
    };
    let (resource, name) = match (acl.resource_type, acl.resource_name.as_str()) {
        (TOPIC, name) => (AclResource::Topic, name.into()),
        (GROUP, "*") => (AclResource::Group, "*".into()),
        (GROUP, id) => (
            AclResource::Group,
            kafka_group_name(id)
                .map_err(|cause| cause.to_string())?
                .to_string(),
        ),
        (TRANSACTIONAL_ID, id) => (AclResource::Transaction, id.into()),
        (CLUSTER, _) => (AclResource::Cluster, "*".into()),
        (other, _) => {
            return Err(format!(
                "resource type {} is not supported",
                name_of(RESOURCE_TYPES, other)
            ));
        }
    };
    Ok((resource, name + suffix))
}

fn operation_of(acl: &AclBinding, resource: AclResource) -> Result<AclOperation, String> {
    use AclOperation::{All, Create, Delete, Describe, Read, Write};
    let operation = OPERATIONS.iter().find(|it| it.0 == acl.operation);
    let name = operation_name(acl.operation);
    let advice = match (resource, operation.map(|it| it.1), name) {
        (AclResource::Topic, Some(same @ (All | Read | Write | Create | Delete)), _)
        | (AclResource::Group, Some(same @ (All | Read | Delete)), _)
        | (AclResource::Transaction, Some(same @ (All | Write)), _)
        | (_, Some(same @ Describe), _) => return Ok(same),
        (AclResource::Topic, _, "ALTER" | "ALTER_CONFIGS" | "DESCRIBE_CONFIGS") => {
            "it can only be allowed; deny `alter` or `describe` with `pilgrimage acl`"
        }
        _ => "no right means the same here",
    };
    let resource = name_of(RESOURCE_TYPES, acl.resource_type);
    Err(format!(
        "operation {name} on a {resource} is not supported: {advice}"
    ))
}

/// One operation of a rule as an ACL; none if Kafka has no such resource.
pub(crate) fn to_kafka(rule: &AclRule, operation: AclOperation) -> Option<AclBinding> {
    let (resource_pattern_type, name) = match rule.name.strip_suffix('*') {
        Some("") | None => (LITERAL, rule.name.as_str()),
        Some(prefix) => (PREFIXED, prefix),
    };
    let (resource_type, resource_name) = match rule.resource {
        AclResource::Topic => (TOPIC, name.into()),
        AclResource::Group => (
            GROUP,
            name.parse()
                .map_or_else(|_| name.into(), |it| kafka_group_id(&it)),
        ),
        AclResource::Transaction => (TRANSACTIONAL_ID, name.into()),
        AclResource::Cluster => (CLUSTER, CLUSTER_NAME.into()),
        _ => return None,
    };
    Some(AclBinding {
        resource_type,
        resource_name,
        resource_pattern_type,
        principal: match rule.principal.strip_prefix("role:") {
            Some(role) => format!("Role:{role}"),
            None => format!("User:{}", rule.principal),
        },
        host: "*".into(),
        operation: match KafkaOperation::of(rule) {
            Some(part) => PARTS.iter().find(|it| it.1 == part)?.0,
            None => OPERATIONS.iter().find(|it| it.1 == operation)?.0,
        },
        permission_type: if rule.effect == Effect::Allow {
            ALLOW
        } else {
            DENY
        },
    })
}

pub(crate) fn matches(filter: &AclFilter, acl: &AclBinding) -> bool {
    let code = |wanted, actual| wanted == ANY || wanted == actual;
    let text =
        |wanted: &Option<String>, actual: &str| wanted.as_ref().is_none_or(|it| it == actual);
    let (pattern, name) = (acl.resource_pattern_type, acl.resource_name.as_str());
    let is_named = match (filter.pattern_type_filter, &filter.resource_name_filter) {
        (MATCH, Some(wanted)) if pattern == PREFIXED => wanted.starts_with(name),
        (MATCH, wanted) => name == "*" || text(wanted, name),
        (kind, wanted) => code(kind, pattern) && text(wanted, name),
    };
    is_named
        && code(filter.resource_type_filter, acl.resource_type)
        && text(&filter.principal_filter, &acl.principal)
        && text(&filter.host_filter, &acl.host)
        && code(filter.operation, acl.operation)
        && code(filter.permission_type, acl.permission_type)
}
