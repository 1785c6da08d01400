//! Access control lists: `acl add|list|delete`.

use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use pilgrimage::api::v1::{Acl, AclOperation, AclResource, AclRule, Effect};
use serde_json::json;

use crate::connection::target::Target;
use crate::failure::Failure;
use crate::output::{self, Output};

/// Allow or deny operations on topics, groups, subjects, transactional ids and the cluster.
#[derive(Debug, Args)]
pub(crate) struct AclArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Add a rule. A deny wins over every allow, and over roles.
    Add(Rule),
    /// List the rules.
    List {
        /// Only the rules that name this principal.
        #[arg(long, short)]
        principal: Option<String>,
    },
    /// Delete a rule.
    Delete {
        /// The rule's id, as `acl list` shows it.
        id: String,
    },
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("effect").required(true)), group(ArgGroup::new("resource").required(true)))]
struct Rule {
    /// A user's name, role:NAME or oidc:NAME.
    principal: String,
    /// The operations to allow, with commas.
    #[arg(
        long,
        group = "effect",
        value_name = "OPERATION",
        value_enum,
        ignore_case = true,
        value_delimiter = ','
    )]
    allow: Vec<Operation>,
    /// The operations to deny, with commas.
    #[arg(
        long,
        group = "effect",
        value_name = "OPERATION",
        value_enum,
        ignore_case = true,
        value_delimiter = ','
    )]
    deny: Vec<Operation>,
    /// On this topic, or on a prefix such as 'orders*'.
    #[arg(long, short, group = "resource", value_name = "NAME")]
    topic: Option<String>,
    /// On this consumer group or queue, or on a prefix.
    #[arg(
        long,
        short,
        visible_alias = "queue",
        group = "resource",
        value_name = "NAME"
    )]
    group: Option<String>,
    /// On this subject of the schema registry, or on a prefix.
    #[arg(long, group = "resource", value_name = "NAME")]
    subject: Option<String>,
    /// On this transactional id of a Kafka producer, or on a prefix.
    #[arg(
        long,
        visible_alias = "transactional-id",
        group = "resource",
        value_name = "ID"
    )]
    transaction: Option<String>,
    /// On the cluster.
    #[arg(long, group = "resource")]
    cluster: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Operation {
    Describe,
    Read,
    Write,
    Create,
    Alter,
    Delete,
    All,
}

impl From<Operation> for AclOperation {
    fn from(operation: Operation) -> Self {
        match operation {
            Operation::Describe => Self::Describe,
            Operation::Read => Self::Read,
            Operation::Write => Self::Write,
            Operation::Create => Self::Create,
            Operation::Alter => Self::Alter,
            Operation::Delete => Self::Delete,
            Operation::All => Self::All,
        }
    }
}

impl From<Rule> for AclRule {
    fn from(rule: Rule) -> Self {
        let (effect, operations) = match rule.deny.is_empty() {
            true => (Effect::Allow, rule.allow),
            false => (Effect::Deny, rule.deny),
        };
        let (resource, name) = match (rule.topic, rule.group, rule.subject, rule.transaction) {
            (Some(topic), ..) => (AclResource::Topic, topic),
            (_, Some(group), ..) => (AclResource::Group, group),
            (.., Some(subject), _) => (AclResource::Subject, subject),
            (.., Some(id)) => (AclResource::Transaction, id),
            (None, None, None, None) => (AclResource::Cluster, "*".into()),
        };
        let operations: Vec<AclOperation> = operations.into_iter().map(Into::into).collect();
        Self::new(rule.principal, effect, operations, resource, name)
    }
}

/// Runs `acl`.
pub(crate) async fn run(args: AclArgs, target: &Target, output: Output) -> Result<(), Failure> {
    let client = target.client()?;
    match args.action {
        Action::Add(rule) => {
            let acl = client.add_acl(&rule.into()).await?;
            if let Some(warning) = &acl.warning {
                output::warn(warning);
            }
            output.one(&acl, || list(std::slice::from_ref(&acl)))
        }
        Action::List { principal } => {
            let all = client.acls().await?;
            let mut acls = [all.acls, all.transaction_acls].concat();
            // Roles are stored in lower case, whereas a provider's groups often have capitals.
            let principal = principal.map(|name| match name.starts_with("role:") {
                true => name.to_ascii_lowercase(),
                false => name,
            });
            acls.retain(|acl| {
                principal
                    .as_ref()
                    .is_none_or(|name| *name == acl.rule.principal)
            });
            output.many(&acls, || list(&acls))
        }
        Action::Delete { id } => {
            let deleted = client.delete_acl(&id).await;
            deleted.map_err(|error| Failure::listed_by(error, "acl"))?;
            output.one(&json!({"deleted": id}), || format!("ACL {id} deleted"))
        }
    }
}

fn list(acls: &[Acl]) -> String {
    let rows = acls.iter().map(|Acl { id, rule, .. }| {
        let operations: Vec<_> = match &rule.kafka_operation {
            Some(operation) => vec![format!("kafka:{operation}")],
            None => rule.operations.iter().map(output::word).collect(),
        };
        vec![
            id.clone(),
            rule.principal.clone(),
            output::word(&rule.effect),
            output::list(&operations),
            output::word(&rule.resource),
            rule.name.clone(),
        ]
    });
    output::table(
        &[
            "ID",
            "PRINCIPAL",
            "EFFECT",
            "OPERATIONS",
            "RESOURCE",
            "NAME",
        ],
        rows.collect(),
    )
}
