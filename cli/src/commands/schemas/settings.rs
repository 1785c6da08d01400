//! `schema config|mode|bind|unbind|binding`: what the registry and a topic accept.

use clap::{ArgGroup, Args};
use pilgrimage::api::v1::{
    CompatibilityLevel, CompatibilityPolicy, DryRunAction, RegistryConfig, RegistryMode,
    SubjectBinding, TopicSchema,
};
use pilgrimage::client::Client;
use pilgrimage::types::TopicName;
use serde_json::json;

use crate::commands::previews::Change;
use crate::failure::Failure;
use crate::output::{self, Output};

#[derive(Debug, Args)]
pub(super) struct ConfigArgs {
    /// Without it, the whole registry.
    subject: Option<String>,
    /// backward, forward, full, each also with -transitive, or none.
    #[arg(long, value_name = "LEVEL")]
    compatibility: Option<CompatibilityLevel>,
    /// For JSON Schema: strict, or lenient, which lets optional properties be added and removed.
    #[arg(long)]
    policy: Option<CompatibilityPolicy>,
    /// Whether schemas that differ only in the order of attributes are the same.
    #[arg(long, value_name = "BOOL", ignore_case = true, num_args = 0..=1, default_missing_value = "true")]
    normalize: Option<bool>,
    /// Remove the subject's own settings, or reset the registry's.
    #[arg(long, conflicts_with_all = ["compatibility", "policy", "normalize"])]
    reset: bool,
}

#[derive(Debug, Args)]
pub(super) struct ModeArgs {
    /// Without it, the whole registry.
    subject: Option<String>,
    /// readwrite, readonly, or import, which keeps the ids and versions of another registry.
    #[arg(long, value_name = "MODE")]
    set: Option<RegistryMode>,
    /// Allow import although schemas exist.
    #[arg(long, requires = "set")]
    force: bool,
    /// Remove the subject's own mode, or reset the registry's.
    #[arg(long, conflicts_with = "set")]
    reset: bool,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("part").required(true).multiple(true)))]
pub(super) struct BindArgs {
    /// The topic's name.
    topic: TopicName,
    /// The subject for values.
    #[arg(long, group = "part", value_name = "SUBJECT")]
    value: Option<String>,
    /// The subject for keys.
    #[arg(long, group = "part", value_name = "SUBJECT")]
    key: Option<String>,
    /// Whether all keys are converted to one form, as latest_per_key needs. Keys that do not fit it are refused.
    #[arg(long, group = "part", value_name = "BOOL")]
    one_key_form: Option<bool>,
    /// Only show what it would give up.
    #[arg(long, conflicts_with = "one_key_form")]
    dry_run: bool,
}

#[derive(Debug, Args)]
pub(super) struct UnbindArgs {
    /// The topic's name.
    topic: TopicName,
    /// Only for values.
    #[arg(long)]
    value: bool,
    /// Only for keys.
    #[arg(long)]
    key: bool,
    /// Only show what it would give up.
    #[arg(long)]
    dry_run: bool,
}

/// Refuses `schema mode import`, which would show the mode of a subject named "import" and look like a success.
fn refuse_value_as_subject<T: std::str::FromStr>(
    subject: Option<&str>,
    flag: &str,
) -> Result<(), Failure> {
    match subject.filter(|subject| subject.parse::<T>().is_ok()) {
        Some(word) => Err(
            Failure::usage(format!("{word:?} needs {flag}")).hint(format!(
                "`{flag} {word}` sets it; a subject of that name is written :.:{word}"
            )),
        ),
        None => Ok(()),
    }
}

pub(super) async fn config(
    args: ConfigArgs,
    client: &Client,
    output: Output,
) -> Result<(), Failure> {
    let subject = args.subject.as_deref();
    let mut change = RegistryConfig::default();
    change.compatibility_level = args.compatibility;
    change.compatibility_policy = args.policy;
    change.normalize = args.normalize;
    if args.reset {
        client.reset_registry_config(subject).await?;
    } else if change != RegistryConfig::default() {
        client.set_registry_config(subject, change).await?;
    } else {
        refuse_value_as_subject::<CompatibilityLevel>(subject, "--compatibility")?;
    }
    let config = client.registry_config(subject).await?;
    output.one(&config, || {
        let level = config.compatibility_level.unwrap_or_default();
        let policy = config.compatibility_policy.unwrap_or_default();
        let normalize = config.normalize.unwrap_or_default();
        output::fields(&[
            ("Compatibility", level.to_string()),
            ("Policy", policy.to_string()),
            ("Normalize", normalize.to_string()),
        ])
    })
}

pub(super) async fn mode(args: ModeArgs, client: &Client, output: Output) -> Result<(), Failure> {
    let subject = args.subject.as_deref();
    match args.set {
        Some(mode) => client.set_registry_mode(subject, mode, args.force).await?,
        None if args.reset => client.reset_registry_mode(subject).await.map(drop)?,
        None => refuse_value_as_subject::<RegistryMode>(subject, "--set")?,
    }
    let mode = client.registry_mode(subject).await?;
    output.one(&json!({ "mode": mode }), || mode.to_string())
}

pub(super) async fn bind(args: BindArgs, client: &Client, output: Output) -> Result<(), Failure> {
    let mut schema = client.topic_schema(&args.topic).await?;
    if let Some(subject) = args.value {
        schema = schema.with_value(subject);
    }
    if let Some(subject) = args.key {
        schema = schema.with_key(subject);
    }
    if args.dry_run {
        let change = Change::new(DryRunAction::Bind, "topic", &args.topic);
        return change.with(&schema)?.print(client, output).await;
    }
    match args.one_key_form {
        Some(one_form) => {
            let bound = client.set_topic_schema_with_key_form(&args.topic, &schema, one_form);
            bound.await?;
        }
        None => client.set_topic_schema(&args.topic, &schema).await?,
    }
    show_binding(&schema, output)
}

pub(super) async fn unbind(
    args: UnbindArgs,
    client: &Client,
    output: Output,
) -> Result<(), Failure> {
    let mut schema = client.topic_schema(&args.topic).await?;
    schema.value.take_if(|_| args.value || !args.key);
    schema.key.take_if(|_| args.key || !args.value);
    if args.dry_run {
        let change = Change::new(DryRunAction::Bind, "topic", &args.topic);
        return change.with(&schema)?.print(client, output).await;
    }
    if schema == TopicSchema::default() {
        client.delete_topic_schema(&args.topic).await?;
    } else {
        client.set_topic_schema(&args.topic, &schema).await?;
    }
    show_binding(&schema, output)
}

pub(super) fn show_binding(schema: &TopicSchema, output: Output) -> Result<(), Failure> {
    let subject = |binding: &Option<SubjectBinding>| match binding {
        Some(binding) => format!("subject {}", binding.subject),
        None => "not validated".into(),
    };
    output.one(schema, || {
        output::fields(&[
            ("Keys", subject(&schema.key)),
            ("Values", subject(&schema.value)),
        ])
    })
}
