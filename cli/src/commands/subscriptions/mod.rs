//! Push subscriptions: the `subscription` command.

mod settings;
mod tables;

use clap::{Args, Subcommand, ValueEnum};
use pilgrimage::api::v1::{
    AttemptQuery, ConsumerKind, DeliveryAttempt, DryRunAction, RotateSecretRequest, Subscription,
    SubscriptionPatch, SubscriptionState,
};
use pilgrimage::client::{Client, ClientError};
use pilgrimage::types::{Code, GroupName, TopicName};
use pilgrimage_core::types::limits;
use serde_json::json;

use crate::commands::addresses;
use crate::commands::messages::{self, MessageAction, RedriveArgs};
use crate::commands::previews::Change;
use crate::connection::target::Target;
use crate::failure::Failure;
use crate::input::address::Address;
use crate::output::{self, Output};
use settings::{Settings, given_secret};

const CHANGE_HINT: &str = "`pilgrimage subscription set` changes an existing subscription";
const SET_HINT: &str = "--endpoint sets the URL that receives the records, and `pilgrimage subscription describe` shows the settings";
const URL_HINT: &str = "`pilgrimage subscription set NAME --endpoint URL` sets the URL that receives the records. \
    A node behind a proxy that hides its responses can be named with PILGRIMAGE_URL";

/// Deliver records to HTTP endpoints (webhooks).
#[derive(Debug, Args)]
pub(crate) struct SubscriptionArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum State {
    Active,
    Probing,
    Paused,
}

impl From<State> for SubscriptionState {
    fn from(state: State) -> Self {
        match state {
            State::Active => Self::Active,
            State::Probing => Self::Probing,
            State::Paused => Self::Paused,
        }
    }
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create a subscription and print its signing secret, which cannot be shown again.
    Create {
        /// The subscription's name.
        name: GroupName,
        /// The http or https URL that receives the records.
        endpoint: String,
        /// A topic whose records are delivered; may be repeated. A missing one is created.
        #[arg(long = "topic", short, value_name = "TOPIC", required = true)]
        topics: Vec<TopicName>,
        /// Deliver records with the same key one at a time, in order. Cannot be changed later.
        #[arg(long)]
        key_ordered: bool,
        /// A newer record replaces its key's undelivered one, and a tombstone only cancels it. Cannot be changed later.
        #[arg(long)]
        latest_per_key: bool,
        #[command(flatten)]
        settings: Settings,
    },
    /// Change settings of a subscription. With --endpoint and --topic, a missing one is created.
    ///
    /// As with `create`, a new one needs --start if its topics have records, and its signing secret is printed.
    Set {
        /// The subscription's name.
        name: GroupName,
        /// The URL that receives the records. You become the subscription's owner.
        #[arg(long, value_name = "URL")]
        endpoint: Option<String>,
        /// A topic whose records are delivered; may be repeated. Replaces the current topics.
        #[arg(long = "topic", short, value_name = "TOPIC")]
        topics: Vec<TopicName>,
        /// Remove the filter. Keeps the event types.
        #[arg(long, conflicts_with_all = ["filter_key", "filter_header", "filter_json", "filter_text", "filter_any_header", "filter_any_json"])]
        no_filter: bool,
        /// Remove the extra headers.
        #[arg(long, conflicts_with = "headers")]
        no_headers: bool,
        #[command(flatten)]
        settings: Settings,
        /// Drop conditions of the filter that are not repeated, and topics that have undelivered records.
        #[arg(long)]
        force: bool,
        /// Only show what it would give up.
        #[arg(long)]
        dry_run: bool,
    },
    /// List the subscriptions.
    List {
        /// Only those in this state. A subscription is probing while its endpoint is down.
        #[arg(long, ignore_case = true)]
        state: Option<State>,
    },
    /// Show a subscription's settings, backlog, last error and recent attempts.
    Describe {
        /// The subscription's name.
        name: GroupName,
    },
    /// Show the kept attempts, newest first. `pilgrimage trace` finds those of a key.
    Attempts {
        /// The subscription's name.
        name: GroupName,
        /// Only the attempts of this message. Its job's id works too.
        #[arg(long, value_name = "TOPIC/PARTITION:OFFSET")]
        message: Option<Address>,
        /// Only the failed attempts.
        #[arg(long)]
        failed: bool,
        /// Only the attempts since this time (2026-01-31, RFC 3339, -1h, timestamp:MILLISECONDS).
        #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
        since: Option<String>,
        /// Maximum number of attempts.
        #[arg(long, short = 'n', default_value_t = 100)]
        limit: usize,
    },
    /// Send one finished record again. The exit code is 1 if the endpoint does not accept it.
    Resend {
        /// The subscription's name.
        name: GroupName,
        /// The message: TOPIC/PARTITION:OFFSET, or its job's id.
        message: Address,
    },
    /// Send all records since a time again.
    Replay {
        /// The subscription's name.
        name: GroupName,
        /// The time of the first record (2026-01-31, RFC 3339, -1h, timestamp:MILLISECONDS), or earliest.
        #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
        since: String,
        /// Only show what it would give up.
        #[arg(long)]
        dry_run: bool,
    },
    /// Retry now: end all backoffs, and the wait that the endpoint has asked for.
    Retry {
        /// The subscription's name.
        name: GroupName,
    },
    /// Stop delivering until the subscription is resumed.
    Pause {
        /// The subscription's name.
        name: GroupName,
    },
    /// Resume a paused subscription.
    Resume {
        /// The subscription's name.
        name: GroupName,
    },
    /// Send a signed test delivery. The exit code is 1 if the endpoint does not accept it.
    Test {
        /// The subscription's name.
        name: GroupName,
    },
    /// Generate a new signing secret and print it.
    RotateSecret {
        /// The subscription's name.
        name: GroupName,
        /// How long deliveries are also signed with the current secret. Default: 24h. 0s also ends the overlaps of
        /// earlier rotations.
        #[arg(long, value_name = "DURATION")]
        overlap: Option<String>,
        /// Read the new secret from the first line of stdin, instead of generating one.
        #[arg(long)]
        secret_stdin: bool,
    },
    /// Show the newest dead letters that have not been redriven.
    DeadLetters {
        /// The subscription's name.
        name: GroupName,
        /// Maximum number of dead letters.
        #[arg(long, short = 'n', default_value_t = 20)]
        limit: usize,
        /// Only the letters with this key.
        #[arg(long)]
        key: Option<String>,
    },
    /// Append dead letters to their source topics, to be delivered again.
    Redrive(RedriveArgs),
    #[command(flatten)]
    Message(MessageAction),
    /// Delete a subscription. Its topics and dead letters are kept.
    Delete {
        /// The subscription's name.
        name: GroupName,
        /// Only show what it would give up.
        #[arg(long)]
        dry_run: bool,
    },
}

/// Runs `subscription`.
pub(crate) async fn run(
    args: SubscriptionArgs,
    target: &Target,
    output: Output,
) -> Result<(), Failure> {
    target.confirm_node(URL_HINT).await?;
    let client = target.client()?;
    match args.action {
        Action::Create {
            name,
            endpoint,
            topics,
            key_ordered,
            latest_per_key,
            settings,
        } => {
            let mut patch = settings.patch(Some(endpoint), topics)?;
            patch.key_ordered = key_ordered.then_some(true);
            patch.latest_per_key = latest_per_key.then_some(true);
            let created = client.create_subscription(&name, &patch).await;
            let created = created.map_err(|error| match error.code() {
                Some(Code::Conflict) => Failure::from(error).hint(CHANGE_HINT),
                _ => error.into(),
            })?;
            let done = format!("Subscription {name} created");
            print_secret(&created, patch.secret.is_some(), &done, output)
        }
        Action::Set {
            name,
            endpoint,
            topics,
            no_filter,
            no_headers,
            settings,
            force,
            dry_run,
        } => {
            let mut patch = settings.patch(endpoint, topics)?;
            patch.filter = patch.filter.or(no_filter.then(Default::default));
            patch.headers = patch.headers.or(no_headers.then(Default::default));
            if patch == SubscriptionPatch::default() {
                return Err(
                    Failure::usage("no setting was given, so nothing would change").hint(SET_HINT),
                );
            }
            if dry_run {
                return Change::new(DryRunAction::Put, "subscription", &name)
                    .with(&patch)?
                    .print(&client, output)
                    .await;
            }
            let is_whole = patch.url.is_some() && patch.topics.is_some();
            match client.subscription(&name).await {
                Err(error) if is_whole && error.code() == Some(Code::GroupNotFound) => {
                    let created = client.create_subscription(&name, &patch).await?;
                    let done = format!("Subscription {name} created");
                    return print_secret(&created, patch.secret.is_some(), &done, output);
                }
                found => found.map_err(failure)?,
            };
            // `--no-filter` asks for the loss of the conditions, but not for that of a topic.
            let may_force = force || (no_filter && patch.topics.is_none());
            // A node of version 0.8.0 needs no force, and would refuse it.
            let changed = match client.put_subscription(&name, &patch).await {
                Err(error) if may_force && error.code() == Some(Code::Conflict) => {
                    client.force_put_subscription(&name, &patch).await?
                }
                changed => changed?,
            };
            output.one(&changed, || tables::describe(&changed))
        }
        Action::List { state } => {
            let list = match state {
                Some(state) => client.subscriptions_in_state(state.into()).await?,
                None => client.subscriptions().await?,
            };
            let all = list.subscriptions;
            output.many(&all, || tables::list(&all))
        }
        Action::Describe { name } => {
            let found = client.subscription(&name).await.map_err(failure)?;
            output.one(&found, || tables::describe(&found))
        }
        Action::Pause { name } => {
            let paused = client.pause_subscription(&name).await.map_err(failure)?;
            output.one(&paused, || format!("subscription {name} paused"))
        }
        Action::Resume { name } => {
            let resumed = client.resume_subscription(&name).await.map_err(failure)?;
            output.one(&resumed, || format!("subscription {name} resumed"))
        }
        Action::Attempts {
            name,
            message,
            failed,
            since,
            limit,
        } => {
            if let Some(message) = &message {
                addresses::verify(&client, message).await?;
            }
            let message = message.map(|it| it.to_string());
            let mut query = AttemptQuery::default();
            (query.message, query.failed, query.since) = (message, failed.then_some(true), since);
            attempts(&client, &name, query, limit, output).await
        }
        Action::Resend { name, message } => {
            addresses::verify(&client, &message).await?;
            let attempt = client.resend_to_subscription(
                &name,
                &message.topic,
                message.partition,
                message.offset,
            );
            print_attempt(attempt.await.map_err(failure)?, "delivery", output)
        }
        Action::Replay {
            name,
            since,
            dry_run,
        } => {
            if dry_run {
                return Change::new(DryRunAction::Replay, "subscription", &name)
                    .with(&json!({"since": since}))?
                    .print(&client, output)
                    .await;
            }
            let replayed = client.replay_subscription(&name, &since).await;
            let replayed = replayed.map_err(failure)?;
            output.one(&replayed, || match replayed.paused_reason {
                Some(_) => {
                    format!("subscription {name} sends the records again once it is resumed")
                }
                None => format!("subscription {name} is sending the records again"),
            })
        }
        Action::Retry { name } => {
            let retried = client.retry_subscription(&name).await.map_err(failure)?;
            output.one(&retried, || format!("subscription {name} is retrying now"))
        }
        Action::Test { name } => {
            let attempt = client.test_subscription(&name).await.map_err(failure)?;
            print_attempt(attempt, "test delivery", output)
        }
        Action::RotateSecret {
            name,
            overlap,
            secret_stdin,
        } => {
            let mut request = RotateSecretRequest::default();
            request.overlap = overlap;
            request.secret = given_secret(secret_stdin)?;
            let rotated = client.rotate_subscription_secret(&name, &request).await;
            let rotated = rotated.map_err(failure)?;
            let done = match &rotated.previous_secret_expires_at {
                Some(time) => format!("Secret rotated; the previous one also signs until {time}"),
                None => "Secret rotated".to_owned(),
            };
            print_secret(&rotated, secret_stdin, &done, output)
        }
        Action::DeadLetters { name, limit, key } => {
            let messages = client.subscription_messages(&name);
            let found = match key {
                Some(key) => messages.dead_letters_with_key(&key, limit).await,
                None => client.subscription_dead_letters(&name, limit).await,
            };
            let letters = found.map_err(failure)?.records;
            output.many(&letters, || tables::dead_letters(&letters))
        }
        Action::Message(action) => {
            messages::run(action, &client, ConsumerKind::Subscription, output).await
        }
        Action::Redrive(args) => {
            messages::redrive(args, &client, ConsumerKind::Subscription, failure, output).await
        }
        Action::Delete { name, dry_run } => {
            if dry_run {
                return Change::deletion("subscription", &name)
                    .print(&client, output)
                    .await;
            }
            client.delete_subscription(&name).await.map_err(failure)?;
            output.one(&json!({"deleted": name}), || {
                format!("subscription {name} deleted")
            })
        }
    }
}

/// The failure of a request for one subscription.
fn failure(error: ClientError) -> Failure {
    match error.code() {
        Some(Code::GroupNotFound) => Failure::listed_by(error, "subscription"),
        _ => error.into(),
    }
}

/// Prints the secret alone on stdout, for `SECRET=$(pilgrimage subscription create ...)`, unless the user has given it.
fn print_secret(
    subscription: &Subscription,
    is_given: bool,
    done: &str,
    output: Output,
) -> Result<(), Failure> {
    if is_given {
        return output.one(subscription, || format!("{done}."));
    }
    let secret = subscription.secret.as_ref();
    let secret = secret.ok_or_else(|| Failure::failed("the response has no secret"))?;
    output.one(subscription, || {
        output::remark(&format!(
            "{done}. Store the secret now: it cannot be shown again."
        ));
        secret.expose().to_owned()
    })
}

/// Prints up to `limit` attempts, from as many pages as that takes.
async fn attempts(
    client: &Client,
    name: &GroupName,
    mut query: AttemptQuery,
    limit: usize,
    output: Output,
) -> Result<(), Failure> {
    let mut all = Vec::new();
    let kept_from = loop {
        query.limit = Some((limit - all.len()).min(limits::PAGE_MAX));
        let page = client.subscription_attempts(name, &query).await;
        let page = page.map_err(failure)?;
        all.extend(page.attempts);
        query.page_token = page.next_page_token;
        if query.page_token.is_none() || limit <= all.len() {
            break page.kept_from;
        }
    };
    if query.page_token.is_some() {
        output::remark("there are more: raise --limit to see them");
    } else if let Some(time) = kept_from {
        let time = output::time(time);
        output::remark(&format!("attempts before {time} may be missing"));
    }
    output.many(&all, || tables::attempts(&all))
}

/// Prints the outcome of a request that was sent on demand, and fails if that did.
fn print_attempt(attempt: DeliveryAttempt, what: &str, output: Output) -> Result<(), Failure> {
    // A script gets the failed attempt too.
    if attempt.error.is_none() || output != Output::Table {
        output.one(&attempt, || {
            let (result, ms) = (tables::result(&attempt), attempt.duration_ms);
            format!("the endpoint accepted the {what}: {result} in {ms} ms")
        })?;
    }
    match attempt.error {
        Some(error) => Err(Failure::failed(format!("the {what} failed: {error}"))),
        None => Ok(()),
    }
}
