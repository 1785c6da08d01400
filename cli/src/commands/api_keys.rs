//! API keys: `api-key create|list|rotate|delete`.

use clap::{Args, Subcommand};
use pilgrimage::api::v1::{ApiKey, ApiKeyRotation, NewApiKey};
use serde_json::json;

use crate::connection::target::Target;
use crate::failure::Failure;
use crate::input;
use crate::output::printer;
use crate::output::{self, Output};

/// Starts every API key, and no key's id.
const KEY_PREFIX: &str = "pgk_";

/// Create, list, rotate and revoke API keys.
#[derive(Debug, Args)]
pub(crate) struct ApiKeyArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create a key and print it. It cannot be shown again.
    Create {
        /// What the key is for.
        name: String,
        /// The user whose rights the key has.
        #[arg(long, short)]
        user: String,
        /// How long the key is valid, such as 90d. Default: until it is deleted.
        #[arg(long, value_name = "DURATION", value_parser = input::span_ms)]
        expires_in: Option<u64>,
        /// Create an access key for SQS clients, and print it as two environment variables.
        #[arg(long)]
        access_key: bool,
    },
    /// List the keys, without their secrets.
    List {
        /// Only this user's.
        #[arg(long, short)]
        user: Option<String>,
    },
    /// Give a key a new secret and print it. All that the key owns keeps running, so delete a leaked key instead.
    Rotate {
        /// The key's id, as `api-key list` shows it.
        id: String,
        /// How long the old secret still works; 0s ends it at once. Default: 24h.
        #[arg(long, value_name = "DURATION", value_parser = input::span_ms)]
        overlap: Option<u64>,
        /// How long the key is valid from now, such as 90d. Default: the lifetime that the old secret had.
        #[arg(long, value_name = "DURATION", value_parser = input::span_ms)]
        expires_in: Option<u64>,
    },
    /// Revoke a key, and name the subscriptions and schedules that stop with it.
    Delete {
        /// The key's id, as `api-key list` shows it.
        id: String,
    },
}

/// Runs `api-key`.
pub(crate) async fn run(args: ApiKeyArgs, target: &Target, output: Output) -> Result<(), Failure> {
    let client = target.client()?;
    match args.action {
        Action::Create {
            name,
            user,
            expires_in,
            access_key,
        } => {
            let mut new = NewApiKey::new(user, name);
            new.access_key = access_key;
            new.expires_in = expires_in.map(output::millis);
            let created = client.create_api_key(&new).await;
            let created = created.map_err(|error| Failure::listed_by(error, "user"))?;
            // The key is alone on stdout, for `KEY=$(pilgrimage api-key create ...)`.
            output.one(&created, || {
                output::remark(&format!(
                    "API key {} created for {}. Store it now: it cannot be shown again.",
                    created.id, created.user
                ));
                secret_text(&created)
            })
        }
        Action::Rotate {
            id,
            overlap,
            expires_in,
        } => {
            refuse_secret(&id)?;
            let mut rotation = ApiKeyRotation::default();
            rotation.overlap = overlap.map(output::millis);
            rotation.expires_in = expires_in.map(output::millis);
            let rotated = client.rotate_api_key(&id, &rotation).await;
            let rotated = rotated.map_err(|error| Failure::listed_by(error, "api-key"))?;
            output.one(&rotated, || {
                let old = match rotated.previous_key_expires_at {
                    Some(end) => format!("works until {}", output::time(end)),
                    None => "no longer works".to_owned(),
                };
                output::remark(&format!(
                    "API key {id} rotated. The old secret {old}. Store the new one now: it cannot be shown again."
                ));
                if let Some(end) = &rotated.expires_at {
                    output::remark(&format!("The key expires at {end}."));
                }
                secret_text(&rotated)
            })
        }
        Action::List { user } => {
            let mut keys = client.api_keys().await?.api_keys;
            keys.retain(|key| user.as_ref().is_none_or(|user| *user == key.user));
            output.many(&keys, || list(&keys))
        }
        Action::Delete { id } => {
            refuse_secret(&id)?;
            // A failure to list must not prevent the revocation.
            let keys = client.api_keys().await.into_iter();
            let key = keys.flat_map(|list| list.api_keys).find(|key| key.id == id);
            // The node's warning names only the first few of what stops.
            let deleted = client.with_warnings(|_| {}).delete_api_key(&id).await;
            deleted.map_err(|error| Failure::listed_by(error, "api-key"))?;
            if let Some(warning) = key.and_then(|key| key.deletion_warning(usize::MAX)) {
                output::remark(&warning);
            }
            output.one(&json!({"deleted": id}), || format!("API key {id} deleted"))
        }
    }
}

/// In a URL the key would reach error messages and the audit log.
fn refuse_secret(id: &str) -> Result<(), Failure> {
    if id.trim_start().starts_with(KEY_PREFIX) {
        return Err(Failure::usage("give the key's id, not the key itself")
            .hint("`pilgrimage api-key list` shows the ids"));
    }
    Ok(())
}

/// The secret alone, or the two environment variables of an access key.
fn secret_text(key: &ApiKey) -> String {
    let secret = key.key.as_ref().map_or("", |it| it.expose());
    match key.access_key {
        true => format!(
            "AWS_ACCESS_KEY_ID={}\nAWS_SECRET_ACCESS_KEY={secret}",
            key.id
        ),
        false => secret.to_owned(),
    }
}

fn list(keys: &[ApiKey]) -> String {
    let rows = keys.iter().map(|key| {
        vec![
            key.id.clone(),
            key.user.clone(),
            printer::shown(key.name.as_bytes()).into_owned()
                + if key.access_key { " (SQS)" } else { "" },
            key.created_at.clone(),
            key.expires_at.clone().unwrap_or_else(|| "never".into()),
        ]
    });
    output::table(
        &["ID", "USER", "NAME", "CREATED", "EXPIRES"],
        rows.collect(),
    )
}
