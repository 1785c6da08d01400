//! Users: `user create|set|list|describe|delete`.

use clap::{Args, Subcommand};
use pilgrimage::api::v1::{Quota, User, UserPatch};
use pilgrimage::client::Client;
use serde_json::json;

use crate::commands::previews::Change;
use crate::connection::target::Target;
use crate::failure::{Exit, Failure, is_absent};
use crate::input;
use crate::input::prompt;
use crate::output::{self, Output};

const BUILT_IN_ROLES: [&str; 5] = ["admin", "operator", "producer", "consumer", "viewer"];

/// Create, change, list and delete users.
#[derive(Debug, Args)]
pub(crate) struct UserArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create a user. On a terminal it prompts for the password.
    Create {
        /// The user's name.
        name: String,
        #[command(flatten)]
        settings: Settings,
        /// Set no password: the user authenticates with API keys or client certificates.
        #[arg(long, conflicts_with = "password_stdin")]
        no_password: bool,
    },
    /// Change a user, or create one. What is not given keeps its value.
    Set {
        /// The user's name.
        name: String,
        #[command(flatten)]
        settings: Settings,
        /// Prompt for a new password. A new password ends the user's sessions.
        #[arg(long, conflicts_with = "password_stdin")]
        prompt_password: bool,
        /// Remove all roles.
        #[arg(long, conflicts_with = "roles")]
        no_roles: bool,
    },
    /// List the users.
    List,
    /// Show a user's roles and limits.
    Describe {
        /// The user's name.
        name: String,
    },
    /// Delete a user with their sessions, API keys and ACLs.
    Delete {
        /// The user's name.
        name: String,
        /// Do not ask for confirmation.
        #[arg(long, short)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
struct Settings {
    /// All roles of the user, repeated or with commas: admin, operator, producer, consumer, viewer, or a name for
    /// ACLs to refer to.
    #[arg(
        long = "role",
        alias = "roles",
        short,
        value_name = "ROLE",
        value_delimiter = ','
    )]
    roles: Vec<String>,
    /// Read the password from the first line of stdin.
    #[arg(long)]
    password_stdin: bool,
    /// Maximum requests per second on each node, or none.
    #[arg(long, value_name = "N", value_parser = requests)]
    requests_per_second: Option<Limit>,
    /// Maximum bytes per second on each node, such as 10MiB, or none.
    #[arg(long, value_name = "SIZE", value_parser = bytes)]
    bytes_per_second: Option<Limit>,
}

/// A limit, or its removal.
#[derive(Debug, Clone, Copy)]
struct Limit(Option<u64>);

fn requests(text: &str) -> Result<Limit, String> {
    limit(text, |text| {
        text.parse()
            .map_err(|_| "write a whole number, or none".into())
    })
}

fn bytes(text: &str) -> Result<Limit, String> {
    limit(text, input::size)
}

fn limit(text: &str, parse: fn(&str) -> Result<u64, String>) -> Result<Limit, String> {
    if text.eq_ignore_ascii_case("none") {
        return Ok(Limit(None));
    }
    match parse(text)? {
        0 => Err("a limit is at least 1; none removes it".into()),
        limit => Ok(Limit(Some(limit))),
    }
}

impl Settings {
    /// The change to a user who has these `limits`. The API replaces both limits at once.
    fn patch(self, mut limits: Quota, prompts: bool) -> Result<UserPatch, Failure> {
        let mut patch = UserPatch::default();
        if let Some(Limit(limit)) = self.requests_per_second {
            limits.requests_per_second = limit;
            patch.limits = Some(limits);
        }
        if let Some(Limit(limit)) = self.bytes_per_second {
            limits.bytes_per_second = limit;
            patch.limits = Some(limits);
        }
        if self.password_stdin || prompts {
            patch.password = Some(prompt::new_password(self.password_stdin)?);
        }
        patch.roles = Some(self.roles).filter(|roles| !roles.is_empty());
        Ok(patch)
    }
}

/// Runs `user`.
pub(crate) async fn run(args: UserArgs, target: &Target, output: Output) -> Result<(), Failure> {
    let client = target.client()?;
    let missing = |error| Failure::listed_by(error, "user");
    match args.action {
        Action::Create {
            name,
            settings,
            no_password,
        } => {
            if find(&client, &name).await?.is_some() {
                return Err(
                    Failure::new(Exit::Refused, format!("user {name} already exists"))
                        .hint("`pilgrimage user set` changes a user"),
                );
            }
            let patch =
                settings.patch(Quota::default(), !no_password && prompt::is_interactive())?;
            put(&client, &name, &patch, "created", output).await
        }
        Action::Set {
            name,
            settings,
            prompt_password,
            no_roles,
        } => {
            let old = find(&client, &name).await?;
            let limits = old.as_ref().map(|user| user.limits).unwrap_or_default();
            let mut patch = settings.patch(limits, prompt_password)?;
            if no_roles {
                patch.roles = Some(Vec::new());
            }
            if patch.password.is_none() && patch.roles.is_none() && patch.limits.is_none() {
                return Err(Failure::usage(
                    "nothing to set: give a role, a password or a limit",
                ));
            }
            let verb = if old.is_some() { "changed" } else { "created" };
            put(&client, &name, &patch, verb, output).await
        }
        Action::List => {
            let users = client.users().await?.users;
            output.many(&users, || {
                let rows = users
                    .iter()
                    .map(|user| fields(user).map(|(_, value)| value).to_vec());
                let headings = [
                    "USER",
                    "ROLES",
                    "PASSWORD",
                    "REQUESTS/S>",
                    "BYTES/S>",
                    "CREATED",
                ];
                output::table(&headings, rows.collect())
            })
        }
        Action::Describe { name } => {
            let user = client.user(&name).await.map_err(missing)?;
            output.one(&user, || output::fields(&fields(&user)))
        }
        Action::Delete { name, yes } => {
            let mut client = client.clone();
            if !yes {
                let question = format!(
                    "Delete user {name} with their API keys and ACLs from {}? Type the name: ",
                    target.describe()?
                );
                client = Change::deletion("user", &name)
                    .confirm(&client, &question)
                    .await?;
            }
            client.delete_user(&name).await.map_err(missing)?;
            output.one(&json!({"deleted": name}), || format!("user {name} deleted"))
        }
    }
}

async fn find(client: &Client, name: &str) -> Result<Option<User>, Failure> {
    match client.user(name).await {
        Ok(user) => Ok(Some(user)),
        Err(error) if is_absent(&error) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

async fn put(
    client: &Client,
    name: &str,
    patch: &UserPatch,
    verb: &str,
    output: Output,
) -> Result<(), Failure> {
    let user = client.put_user(name, patch).await?;
    for role in patch.roles.iter().flatten() {
        if !BUILT_IN_ROLES.contains(&role.as_str()) {
            output::remark(&format!(
                "{role} is not a built-in role ({}): it grants only what ACLs give to role:{role}",
                BUILT_IN_ROLES.join(", ")
            ));
        }
    }
    output.one(&user, || {
        format!("user {name} {verb}\n{}", output::fields(&fields(&user)))
    })
}

fn fields(user: &User) -> [(&'static str, String); 6] {
    let limit = |limit: Option<String>| limit.unwrap_or_else(|| "unlimited".into());
    [
        ("User", user.name.clone()),
        ("Roles", output::list(&user.roles)),
        (
            "Password",
            if user.has_password { "set" } else { "none" }.into(),
        ),
        (
            "Requests/s",
            limit(user.limits.requests_per_second.map(|n| n.to_string())),
        ),
        (
            "Bytes/s",
            limit(user.limits.bytes_per_second.map(output::bytes)),
        ),
        ("Created", user.created_at.clone()),
    ]
}
