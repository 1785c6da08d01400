//! The caller's own credentials: `login`, `logout`, `whoami`, `passwd`.

use clap::Args;
use pilgrimage::api::v1::AuthMethod;
use pilgrimage::client::{Client, ClientError, Credentials};
use pilgrimage::types::Secret;
use serde::Serialize;
use serde_json::json;

use crate::connection::contexts::Contexts;
use crate::connection::credentials::{Login, Profile, Profiles};
use crate::connection::endpoint::{Endpoint, normalize, token_from_env};
use crate::connection::target::{self, Address, Target};
use crate::failure::{Exit, Failure};
use crate::input::prompt;
use crate::output::{self, Output};

/// The context that the first `login --url` creates.
const FIRST_CONTEXT: &str = "default";

/// Log in, and store the session and the TLS options for later commands.
///
/// They are stored for the context, or else for the URL, and are never sent to other URLs. Without a current
/// context, `login --url` creates one named "default". PILGRIMAGE_TOKEN overrides a stored login.
#[derive(Debug, Args)]
pub(crate) struct LoginArgs {
    /// The user. Default: prompt for it.
    #[arg(long, short)]
    username: Option<String>,
    /// Read the password from the first line of stdin.
    #[arg(long)]
    password_stdin: bool,
    /// Store an API key or OIDC token from stdin instead of starting a session.
    #[arg(long, conflicts_with_all = ["username", "password_stdin"])]
    token_stdin: bool,
}

/// Change your own password. This ends your other sessions.
#[derive(Debug, Args)]
pub(crate) struct PasswdArgs {
    /// Read the current password and the new one from two lines of stdin.
    #[arg(long)]
    password_stdin: bool,
}

/// Runs `login`.
pub(crate) async fn login(args: LoginArgs, target: &Target, output: Output) -> Result<(), Failure> {
    let address = target.address()?;
    let tls = target
        .tls
        .over(address.profile()?.unwrap_or_default().tls)?;
    let client = Endpoint::new(&address.url(), &tls, None)?.client(target::options())?;
    // A wrong URL or CA should fail before the password is typed.
    client.healthz().await?;
    let is_exposed = |url: &&String| url.starts_with("http://") && !target::is_here(url);
    if let Some(url) = address.urls.iter().find(is_exposed) {
        output::warn(&format!(
            "{url} does not use TLS, so credentials are sent unencrypted"
        ));
    }
    let (login, expires_at) = match args.token_stdin {
        true => verify_token(&client).await?,
        false => start_session(&client, args).await?,
    };

    let user = login.user.clone();
    let (context, urls) = context_for(&address, target)?;
    store(Profile {
        context: context.clone(),
        urls,
        login: Some(login),
        tls,
    })?;
    if token_from_env().is_some() {
        output::warn("PILGRIMAGE_TOKEN is set and overrides this login");
    }
    let url = address.url();
    let done = json!({"user": user, "url": url, "context": context, "expires_at": expires_at});
    output.one(&done, || match &expires_at {
        Some(time) => format!("logged in to {url} as {user} until {time}"),
        None => format!("logged in to {url} as {user}"),
    })
}

async fn start_session(
    client: &Client,
    args: LoginArgs,
) -> Result<(Login, Option<String>), Failure> {
    let user = match args.username {
        Some(user) => user,
        None if prompt::is_interactive() => prompt::text("Username")?,
        None => {
            return Err(Failure::usage(
                "give --username, or --token-stdin for an API key",
            ));
        }
    };
    let password = prompt::secret("Password", args.password_stdin)?;
    let session = client.login(&user, password).await.map_err(without_hint)?;
    let token = session.token;
    Ok((Login { user, token }, Some(session.expires_at)))
}

async fn verify_token(client: &Client) -> Result<(Login, Option<String>), Failure> {
    let token = Secret::from(prompt::secret("Token", true)?.expose().trim());
    let client = client.with_credentials(Credentials::token(token.clone()));
    let identity = client.whoami().await.map_err(without_hint)?;
    if identity.method == AuthMethod::Anonymous {
        let why = format!("{} does not require authentication", client.url());
        return Err(Failure::new(Exit::Refused, why));
    }
    let user = identity.name;
    Ok((Login { user, token }, identity.expires_at))
}

/// A failed login needs no advice to log in.
fn without_hint(error: ClientError) -> Failure {
    let is_rejected = error.status() == Some(401);
    let mut failure = Failure::from(error);
    failure.hint = failure.hint.filter(|_| !is_rejected);
    failure
}

/// The context that a login belongs to, and the URLs that it is stored for. Creates the first context.
fn context_for(
    address: &Address,
    target: &Target,
) -> Result<(Option<String>, Vec<String>), Failure> {
    let mut contexts = Contexts::load()?;
    if let Some(name) = &address.context {
        return Ok((Some(name.clone()), normalize(contexts.url(name)?)?));
    }
    if !target.has_url_flag()
        || target.url.as_deref() == Some("")
        || contexts.current.is_some()
        || contexts.contexts.contains_key(FIRST_CONTEXT)
    {
        return Ok((None, address.urls.clone()));
    }
    contexts
        .contexts
        .insert(FIRST_CONTEXT.into(), address.url());
    contexts.current = Some(FIRST_CONTEXT.into());
    contexts.save()?;
    let effect = target::context_override();
    let effect = effect.unwrap_or_else(|| format!("commands now go to {}", address.url()));
    output::remark(&format!("created the context {FIRST_CONTEXT}: {effect}"));
    Ok((Some(FIRST_CONTEXT.into()), address.urls.clone()))
}

fn store(profile: Profile) -> Result<(), Failure> {
    let mut profiles = Profiles::load()?;
    profiles.put(profile);
    profiles.save()
}

/// Runs `logout`.
pub(crate) async fn logout(target: &Target, output: Output) -> Result<(), Failure> {
    let address = target.address()?;
    let url = address.url();
    let mut profile = address.profile()?.unwrap_or_default();
    let stored = profile.login.take().map(|login| login.token);
    let tls = profile.tls.clone();
    let is_stored = stored.is_some();
    // Removed first, so that it is gone from this machine even if the node is unreachable.
    if is_stored {
        store(profile)?;
    }
    let Some(token) = stored.or_else(token_from_env) else {
        return output.one(&json!({"url": url, "revoked": false}), || {
            format!("not logged in to {url}")
        });
    };
    let revoke = async {
        let endpoint = Endpoint::new(&url, &target.tls.over(tls)?, Some(token))?;
        let client = endpoint.client(target::options())?;
        match client.whoami().await {
            Ok(identity) if identity.method == AuthMethod::Session => client.logout().await?,
            Ok(identity) => {
                if identity.method != AuthMethod::Anonymous {
                    output::remark(
                        "the token is not a session and stays valid; `pilgrimage api-key delete` revokes an API key",
                    );
                }
                return Ok(false);
            }
            // It has expired or was revoked.
            Err(error) if error.status() == Some(401) => return Ok(false),
            Err(error) => return Err(Failure::from(error)),
        }
        Ok(true)
    };
    let revoked = revoke.await.map_err(|failure| match is_stored {
        true => failure.hint(
            "the login was removed from this machine, but its token stays valid until it expires",
        ),
        false => failure,
    })?;
    output.one(&json!({"url": url, "revoked": revoked}), || {
        format!("logged out of {url}")
    })
}

#[derive(Serialize)]
struct Whoami<'a, I> {
    #[serde(flatten)]
    identity: &'a I,
    url: String,
    context: Option<String>,
}

/// Runs `whoami`.
pub(crate) async fn whoami(target: &Target, output: Output) -> Result<(), Failure> {
    let client = target.client()?;
    let identity = client.whoami().await?;
    let (address, cluster) = (target.address()?, target.describe()?);
    let described = Whoami {
        identity: &identity,
        url: address.url(),
        context: address.context,
    };
    output.one(&described, || {
        output::fields(&[
            ("User", identity.name.clone()),
            ("Roles", output::list(&identity.roles)),
            ("Method", output::word(&identity.method).replace('_', " ")),
            (
                "Expires",
                identity
                    .expires_at
                    .clone()
                    .unwrap_or_else(|| "never".into()),
            ),
            ("Address", client.url().to_owned()),
            ("Cluster", cluster),
        ])
    })
}

/// Runs `passwd`.
pub(crate) async fn passwd(
    args: PasswdArgs,
    target: &Target,
    output: Output,
) -> Result<(), Failure> {
    let client = target.client()?;
    let identity = client.whoami().await?;
    let user = identity.name;
    if matches!(identity.method, AuthMethod::Anonymous | AuthMethod::Oidc) {
        let why = format!("{user} has no password on this node");
        return Err(Failure::new(Exit::Refused, why));
    }
    let current = prompt::secret("Current password", args.password_stdin)?;
    let new = prompt::new_password(args.password_stdin)?;
    let changed = client.change_password(current, new.clone()).await;
    // A 403 means a wrong password here, not a missing permission.
    changed.map_err(|error| match error.status() {
        Some(403) => Failure {
            hint: None,
            ..error.into()
        },
        _ => error.into(),
    })?;
    output.one(&json!({"user": user}), || {
        format!("password of {user} changed")
    })?;

    // The change has ended the stored session too.
    if identity.method == AuthMethod::Session
        && token_from_env().is_none()
        && let Some(mut profile) = target.address()?.profile()?
    {
        match client.login(&user, new).await {
            Ok(session) => {
                let token = session.token;
                profile.login = Some(Login { user, token });
                store(profile)?;
            }
            Err(error) => output::warn(&format!("{error}; run `pilgrimage login`")),
        }
    }
    Ok(())
}
