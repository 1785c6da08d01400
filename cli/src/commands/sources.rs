//! Sources of webhooks: the `source` command.

use clap::{Args, Subcommand, ValueEnum};
use pilgrimage::api::v1::{SignatureEncoding, Source, SourceRefusal, SourceScheme, SourceSettings};
use pilgrimage::client::ClientError;
use pilgrimage::types::{Code, GroupName, TopicName};
use serde_json::json;

use crate::connection::target::Target;
use crate::failure::Failure;
use crate::input::prompt;
use crate::output::{self, Output, printer};

/// Receive the webhooks of providers such as Stripe and GitHub.
#[derive(Debug, Args)]
pub(crate) struct SourceArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create a source, or change the given settings. A new one needs --topic, --verify and --secret-stdin.
    #[command(visible_alias = "create")]
    Set(Set),
    /// List the sources.
    List,
    /// Show a source's settings, its counts, and why it has refused requests.
    Describe(Named),
    /// Delete a source. Its topic and its records are kept.
    Delete(Named),
}

#[derive(Debug, Args)]
struct Named {
    /// The source's name.
    name: GroupName,
}

#[derive(Debug, Args)]
struct Set {
    /// The source's name.
    name: GroupName,
    /// The topic that gets the events. A missing one is created.
    #[arg(long, short)]
    topic: Option<TopicName>,
    /// How requests are verified.
    #[arg(long, value_enum, ignore_case = true, value_name = "SCHEME")]
    verify: Option<Scheme>,
    /// Read the provider's secret from stdin. During a rotation, pipe in the new and the old one on two lines.
    #[arg(long)]
    secret_stdin: bool,
    /// Where a record's key comes from: a JSON pointer or header:NAME. '' removes it.
    #[arg(long, value_name = "FIELD")]
    key_from: Option<String>,
    /// Where an event's id comes from: a JSON pointer, header:NAME, or body for a hash of it. '' restores the scheme's own.
    #[arg(long, value_name = "FIELD")]
    id_from: Option<String>,
    /// Where an event's type comes from: a JSON pointer or header:NAME. '' restores the scheme's own.
    #[arg(long, value_name = "FIELD")]
    event_type_from: Option<String>,
    /// For hmac and token: the header that has the signature or the token.
    #[arg(long, value_name = "NAME")]
    header: Option<String>,
    /// For hmac and token: what that header starts with, such as sha256=. '' removes it.
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// For hmac: how the signature is written. Default: hex.
    #[arg(long, value_enum, ignore_case = true)]
    encoding: Option<Encoding>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Scheme {
    /// Standard Webhooks, which Svix also sends.
    Standard,
    Stripe,
    Github,
    Shopify,
    Slack,
    /// --header has the HMAC-SHA256 of the body.
    Hmac,
    /// --header has the secret itself.
    Token,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Encoding {
    Hex,
    Base64,
}

impl Set {
    fn settings(self) -> Result<SourceSettings, Failure> {
        let mut settings = SourceSettings::default();
        if self.secret_stdin {
            settings.secrets = Some(prompt::secrets("Secret")?);
        }
        (settings.topic, settings.key_from) = (self.topic.map(String::from), self.key_from);
        (settings.id_from, settings.event_type_from) = (self.id_from, self.event_type_from);
        (settings.header, settings.prefix) = (self.header, self.prefix);
        settings.verify = self.verify.map(|scheme| match scheme {
            Scheme::Standard => SourceScheme::Standard,
            Scheme::Stripe => SourceScheme::Stripe,
            Scheme::Github => SourceScheme::Github,
            Scheme::Shopify => SourceScheme::Shopify,
            Scheme::Slack => SourceScheme::Slack,
            Scheme::Hmac => SourceScheme::Hmac,
            Scheme::Token => SourceScheme::Token,
        });
        settings.encoding = self.encoding.map(|encoding| match encoding {
            Encoding::Hex => SignatureEncoding::Hex,
            Encoding::Base64 => SignatureEncoding::Base64,
        });
        Ok(settings)
    }
}

/// Runs `source`.
pub(crate) async fn run(args: SourceArgs, target: &Target, output: Output) -> Result<(), Failure> {
    let hint = "a source gets its URL from the node, and `pilgrimage source describe` shows it. \
        A node behind a proxy that hides its responses can be named with PILGRIMAGE_URL";
    target.confirm_node(hint).await?;
    let client = target.client()?;
    match args.action {
        Action::Set(set) => {
            let (name, settings) = (set.name.clone(), set.settings()?);
            let stored = client.put_source(&name, &settings).await?;
            output.one(&stored, || {
                format!(
                    "source {name} receives at {}, and writes to topic {}",
                    stored.path, stored.topic
                )
            })
        }
        Action::List => {
            let all = client.sources().await?.sources;
            if let Some(first) = all.first() {
                warn_of_missing_nodes(first);
            }
            output.many(&all, || list(&all))
        }
        Action::Describe(Named { name }) => {
            let found = client.source(&name).await.map_err(failure)?;
            warn_of_missing_nodes(&found);
            output.one(&found, || describe(&found))
        }
        Action::Delete(Named { name }) => {
            client.delete_source(&name).await.map_err(failure)?;
            output.one(&json!({"deleted": name}), || {
                format!("source {name} deleted")
            })
        }
    }
}

/// The failure of a request for one source.
fn failure(error: ClientError) -> Failure {
    match error.code() {
        Some(Code::GroupNotFound) => Failure::listed_by(error, "source"),
        _ => error.into(),
    }
}

fn warn_of_missing_nodes(one: &Source) {
    if !one.missing.is_empty() {
        let nodes = output::list(&one.missing);
        output::warn(&format!(
            "the counts leave out the nodes that did not respond: {nodes}"
        ));
    }
}

/// Text from another user, which must not control the terminal.
fn shown(text: &str) -> String {
    printer::shown(text.as_bytes()).into_owned()
}

fn list(sources: &[Source]) -> String {
    let rows = sources.iter().map(|one| {
        vec![
            one.name.clone(),
            match (&one.warning, &one.notice) {
                (Some(_), _) => "failing",
                (None, Some(_)) => "unknown",
                (None, None) => "active",
            }
            .to_owned(),
            one.topic.clone(),
            output::word(&one.verify),
            one.accepted.to_string(),
            one.duplicates.to_string(),
            one.refused.to_string(),
        ]
    });
    let headings = [
        "NAME",
        "STATE",
        "TOPIC",
        "VERIFY",
        "ACCEPTED>",
        "DUPLICATES>",
        "REFUSED>",
    ];
    output::table(&headings, rows.collect())
}

fn describe(one: &Source) -> String {
    let fields = [
        ("Source", Some(one.name.clone())),
        ("Warning", one.warning.clone()),
        ("Notice", one.notice.clone()),
        ("Path", Some(one.path.clone())),
        ("Topic", Some(one.topic.clone())),
        ("Verify", Some(output::word(&one.verify))),
        ("Header", one.header.clone()),
        ("Prefix", one.prefix.clone()),
        ("Encoding", one.encoding.as_ref().map(output::word)),
        ("Secrets", Some(one.secret_count.to_string())),
        ("Key from", one.key_from.clone()),
        ("Id from", one.id_from.clone()),
        ("Type from", one.event_type_from.clone()),
        ("Owner", one.owner.clone()),
        ("Accepted", Some(one.accepted.to_string())),
        ("Duplicates", Some(one.duplicates.to_string())),
        ("Refused", Some(one.refused.to_string())),
        ("Last accepted", one.last_accepted_at.map(output::time)),
    ];
    let fields = fields
        .into_iter()
        .filter_map(|(name, value)| Some((name, shown(&value?))));
    let mut parts = vec![output::fields(&Vec::from_iter(fields))];
    let row = |it: &SourceRefusal| {
        vec![
            output::time(it.timestamp),
            output::word(&it.code),
            shown(&it.detail),
        ]
    };
    if !one.recent_refusals.is_empty() {
        let rows = one.recent_refusals.iter().map(row);
        parts.push(output::table(
            &["REFUSED AT", "CODE", "REASON"],
            rows.collect(),
        ));
    }
    if !one.refused_events.is_empty() {
        let rows = one
            .refused_events
            .iter()
            .map(|it| [vec![shown(it.event_id.as_deref().unwrap_or("-"))], row(it)].concat());
        parts.push(output::table(
            &["EVENT TO SEND AGAIN", "REFUSED AT", "CODE", "REASON"],
            rows.collect(),
        ));
    }
    parts.join("\n\n")
}
