//! The schema registry: `schema register|get|list|check|diff|config|mode|delete|bind|unbind|binding`.

mod file;
mod settings;
mod text;

use clap::{Args, Subcommand};
use futures_util::{StreamExt, TryStreamExt, stream};
use pilgrimage::api::v1::{RegistryError, SchemaVersion, VersionId};
use pilgrimage::client::{Client, RegistryClientError};
use pilgrimage::types::TopicName;
use serde_json::json;

use crate::commands::previews::Change;
use crate::connection::target::Target;
use crate::failure::{Exit, Failure};
use crate::input;
use crate::output::{self, Output};
use file::SchemaFile;

/// Versions that `schema list SUBJECT` requests at once.
const REQUESTS_AT_ONCE: usize = 8;

/// Register and inspect Avro, JSON Schema and Protobuf schemas, and bind topics to them.
#[derive(Debug, Args)]
pub(crate) struct SchemaArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Add a version to a subject. A schema that the subject has already changes nothing.
    Register {
        /// The subject; by convention TOPIC-value or TOPIC-key.
        subject: String,
        #[command(flatten)]
        schema: SchemaFile,
        /// In import mode: the id that the schema had in the other registry.
        #[arg(long, requires = "version")]
        id: Option<u32>,
        /// In import mode: the version that it had there.
        #[arg(long, requires = "id")]
        version: Option<u32>,
        /// In import mode: the GUID that it had there, by which records may name it.
        #[arg(long, requires = "id")]
        guid: Option<String>,
    },
    /// Print a schema. `-o json` adds its id, type and references.
    Get {
        /// The subject.
        #[arg(required_unless_present = "id")]
        subject: Option<String>,
        /// A number, or `latest`.
        #[arg(default_value = "latest")]
        version: VersionId,
        /// The schema with this id, instead of a subject's.
        #[arg(long, conflicts_with = "subject")]
        id: Option<u32>,
    },
    /// List the subjects, or the versions of one.
    List {
        /// The subject whose versions are listed.
        subject: Option<String>,
    },
    /// Check a schema's compatibility without registering it. Exit code 4 if it is incompatible.
    Check {
        /// The subject.
        subject: String,
        #[command(flatten)]
        schema: SchemaFile,
    },
    /// Show what changed between two versions.
    Diff {
        /// The subject.
        subject: String,
        /// By default the version before the latest.
        old: Option<VersionId>,
        /// A number, or `latest`.
        #[arg(default_value = "latest")]
        new: VersionId,
    },
    /// Show or change the compatibility settings of the registry or a subject.
    Config(settings::ConfigArgs),
    /// Show or change the mode of the registry or a subject.
    Mode(settings::ModeArgs),
    /// Delete a subject or one version. Its ids still resolve, unless the deletion is permanent.
    Delete(DeleteArgs),
    /// Make a topic refuse records that do not match a subject. A part that is not named keeps its subject.
    Bind(settings::BindArgs),
    /// Stop validating a topic's records.
    Unbind(settings::UnbindArgs),
    /// Show the subjects that a topic is bound to.
    Binding {
        /// The topic's name.
        topic: TopicName,
    },
}

#[derive(Debug, Args)]
struct DeleteArgs {
    /// The subject.
    subject: String,
    /// A number, or `latest`. Without it, all versions.
    version: Option<VersionId>,
    /// Remove it for good: records that were written with it may no longer be decodable.
    #[arg(long)]
    permanent: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
    /// Only show what it would give up.
    #[arg(long, conflicts_with_all = ["version", "permanent"])]
    dry_run: bool,
}

impl From<RegistryClientError> for Failure {
    fn from(error: RegistryClientError) -> Self {
        let error = match error {
            RegistryClientError::Registry(error) => error,
            RegistryClientError::Client(error) => return error.into(),
            other => return Self::failed(other.to_string()),
        };
        let exit = match (error.error_code, error.status()) {
            (RegistryError::NO_LEADER, _) | (_, 429) => Exit::Unavailable,
            (_, 404) => Exit::NotFound,
            (_, 400..=499) => Exit::Refused,
            _ => Exit::Failed,
        };
        let failure = Self::new(exit, format!("{error} ({})", error.error_code));
        let hint = match error.error_code {
            RegistryError::SUBJECT_NOT_FOUND => "`pilgrimage schema list` shows the subjects",
            RegistryError::VERSION_NOT_FOUND => {
                "`pilgrimage schema list SUBJECT` shows its versions"
            }
            RegistryError::INCOMPATIBLE => {
                "`pilgrimage schema config SUBJECT` shows or changes the level"
            }
            RegistryError::NOT_PERMITTED => {
                "`pilgrimage schema mode [SUBJECT]` shows or changes the mode"
            }
            _ => return failure,
        };
        failure.hint(hint)
    }
}

/// Runs `schema`.
pub(crate) async fn run(args: SchemaArgs, target: &Target, output: Output) -> Result<(), Failure> {
    let client = &target.client()?;
    match args.action {
        Action::Register {
            subject,
            schema,
            id,
            version,
            guid,
        } => {
            let schema = schema.read()?;
            let registered = match (id.zip(version), guid) {
                (Some((id, version)), Some(guid)) => {
                    let import =
                        client.import_schema_with_guid(&subject, &schema, id, version, &guid);
                    import.await?
                }
                (Some((id, version)), None) => {
                    client.import_schema(&subject, &schema, id, version).await?
                }
                (None, _) => client.register_schema(&subject, &schema).await?,
            };
            output.one(&registered, || label(&registered))
        }
        Action::Get { id: Some(id), .. } => {
            let schema = client.schema_by_id(id).await?;
            output.one(&schema, || text::schema(&schema))
        }
        Action::Get {
            subject, version, ..
        } => {
            let subject = subject.unwrap_or_default();
            let found = client.schema_version(&subject, version).await?;
            output.one(&found, || text::schema(&found.definition))
        }
        Action::List { subject: None } => {
            let subjects = client.subjects().await?;
            let rows = subjects.iter().map(|subject| vec![subject.clone()]);
            output.many(&subjects, || output::table(&["SUBJECT"], rows.collect()))
        }
        Action::List {
            subject: Some(subject),
        } => list_versions(&subject, client, output).await,
        Action::Check { subject, schema } => check(&subject, &schema, client, output).await,
        Action::Diff { subject, old, new } => compare(&subject, old, new, client, output).await,
        Action::Config(args) => settings::config(args, client, output).await,
        Action::Mode(args) => settings::mode(args, client, output).await,
        Action::Delete(args) => delete(args, client, target, output).await,
        Action::Bind(args) => settings::bind(args, client, output).await,
        Action::Unbind(args) => settings::unbind(args, client, output).await,
        Action::Binding { topic } => {
            settings::show_binding(&client.topic_schema(&topic).await?, output)
        }
    }
}

fn label(found: &SchemaVersion) -> String {
    let (subject, schema_type) = (&found.subject, found.definition.schema_type);
    let (version, id) = (found.version, found.id);
    format!("{subject} version {version} (id {id}, {schema_type})")
}

async fn list_versions(subject: &str, client: &Client, output: Output) -> Result<(), Failure> {
    let versions: Vec<_> = stream::iter(client.schema_versions(subject).await?)
        .map(|number| client.schema_version(subject, number.into()))
        .buffered(REQUESTS_AT_ONCE)
        .try_collect()
        .await?;
    let rows = versions.iter().map(|found| {
        let references = found.definition.references.iter();
        let references: Vec<_> = references.map(|used| used.name.clone()).collect();
        vec![
            found.version.to_string(),
            found.id.to_string(),
            found.definition.schema_type.to_string(),
            output::list(&references),
        ]
    });
    output.many(&versions, || {
        output::table(&["VERSION>", "ID>", "TYPE", "REFERENCES"], rows.collect())
    })
}

async fn check(
    subject: &str,
    schema: &SchemaFile,
    client: &Client,
    output: Output,
) -> Result<(), Failure> {
    let report = client.check_schema(subject, &schema.read()?).await?;
    if report.is_compatible {
        // A mistyped subject would pass every check unnoticed.
        if let Err(error) = client.schema_versions(subject).await
            && error.error_code() == Some(RegistryError::SUBJECT_NOT_FOUND)
        {
            output::warn(&format!(
                "{subject} has no versions, so every valid schema is compatible"
            ));
        }
        return output.one(&report, || format!("compatible with {subject}"));
    }
    if output != Output::Table {
        // A closed stdout must not turn the verdict into exit code 0.
        let _ = output.one(&report, String::new);
    }
    let mut message = format!("the schema is incompatible with {subject}");
    for reason in &report.messages {
        message += &format!("\n  {reason}");
    }
    Err(Failure::new(Exit::Refused, message))
}

async fn compare(
    subject: &str,
    old: Option<VersionId>,
    new: VersionId,
    client: &Client,
    output: Output,
) -> Result<(), Failure> {
    let new = client.schema_version(subject, new).await?;
    let old = match old {
        Some(old) => old,
        None => {
            let versions = client.schema_versions(subject).await?;
            let before = versions.into_iter().rfind(|number| *number < new.version);
            let alone = || Failure::new(Exit::NotFound, format!("{subject} has only one version"));
            before.ok_or_else(alone)?.into()
        }
    };
    let old = client.schema_version(subject, old).await?;
    let texts = [&old, &new].map(|it| text::whole(&it.definition));
    let [before, after] = texts.each_ref().map(|it| Vec::from_iter(it.lines()));
    let changes = similar::TextDiff::from_slices(&before, &after);
    let hunks = changes.unified_diff().to_string();
    let result =
        json!({ "subject": new.subject, "old": old.version, "new": new.version, "diff": hunks });
    output.one(&result, || {
        format!("--- {}\n+++ {}\n{hunks}", label(&old), label(&new))
    })
}

async fn delete(
    args: DeleteArgs,
    client: &Client,
    target: &Target,
    output: Output,
) -> Result<(), Failure> {
    let subject = args.subject.as_str();
    if args.dry_run {
        return Change::deletion("schema", &subject)
            .print(client, output)
            .await;
    }
    let what = match args.version {
        Some(version) => format!("version {version} of subject {subject}"),
        None => format!("subject {subject}"),
    };
    let how = if args.permanent { " permanently" } else { "" };
    if !args.yes {
        let cluster = target.describe()?;
        let question = format!("Delete {what}{how} from {cluster}? Type the subject's name: ");
        input::confirm(&question, subject, &format!("{what} was not deleted"))?;
    }
    let delete = async |version, permanent| match version {
        Some(version) => {
            let deleted = client.delete_schema_version(subject, version, permanent);
            deleted.await.map(|number| vec![number])
        }
        None => client.delete_subject(subject, permanent).await,
    };
    // The registry deletes permanently only what is soft-deleted.
    let versions = match delete(args.version, false).await {
        Ok(versions) if args.permanent => {
            // `latest` names another version by now.
            let version = args.version.and(versions.first().map(|&n| n.into()));
            delete(version, true).await?
        }
        Err(error)
            if args.permanent && error.status() == Some(404) && error.error_code().is_some() =>
        {
            delete(args.version, true).await?
        }
        other => other?,
    };
    let result = json!({ "subject": subject, "deleted": versions, "permanent": args.permanent });
    output.one(&result, || {
        let numbers: Vec<_> = versions.iter().map(u32::to_string).collect();
        let plural = if numbers.len() == 1 { "" } else { "s" };
        format!(
            "{subject}: version{plural} {} deleted{how}",
            output::list(&numbers)
        )
    })
}
