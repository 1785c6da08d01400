//! Named nodes: `context set|use|list|remove`.

use clap::{Args, Subcommand};
use serde::Serialize;

use crate::connection::contexts::Contexts;
use crate::connection::credentials::{Profile, Profiles};
use crate::connection::endpoint::{Tls, TlsOptions, normalize};
use crate::connection::target::{Target, context_override};
use crate::failure::Failure;
use crate::output::{self, Output};

/// Manage contexts: named nodes that commands connect to.
#[derive(Debug, Args)]
pub(crate) struct ContextArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create a context, or change its URL.
    ///
    /// Stores --ca-file, --client-cert and --client-key for the context. A new URL removes what was stored
    /// for the old ones, including the login.
    Set {
        /// The context's name.
        name: String,
        /// The node's address, or a comma-separated list of nodes of one cluster.
        #[arg(value_name = "ADDRESS")]
        address: String,
    },
    /// Make a context the current one. PILGRIMAGE_URL overrides it.
    Use {
        /// The context's name.
        name: String,
    },
    /// Remove a context with its login and TLS settings.
    Remove {
        /// The context's name.
        name: String,
    },
    /// List the contexts.
    List,
}

#[derive(Debug, Serialize)]
struct Listed<'a> {
    name: &'a str,
    url: &'a str,
    current: bool,
    /// The user of the stored login.
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<&'a str>,
}

/// Updates what is stored for a context that now has these URLs.
fn set_profile(name: &str, urls: &[String], tls: &TlsOptions) -> Result<(), Failure> {
    let mut profiles = Profiles::load()?;
    let old = profiles.remove(name);
    let kept = old.clone().filter(|old| old.covers(urls));
    let is_moved = old.is_some() && kept.is_none();
    let mut profile = kept.unwrap_or_else(|| Profile {
        context: Some(name.to_owned()),
        ..Profile::default()
    });
    profile.urls = urls.to_vec();
    profile.tls = tls.over(profile.tls)?;
    if profile.login.is_some() || profile.tls != Tls::default() {
        profiles.put(profile);
    } else if old.is_none() {
        return Ok(());
    }
    profiles.save()?;
    if is_moved {
        output::remark(&format!(
            "{name} has a new URL, so its stored login and TLS settings were removed"
        ));
    }
    Ok(())
}

/// Runs `context`.
pub(crate) fn run(args: ContextArgs, tls: &TlsOptions, output: Output) -> Result<(), Failure> {
    let mut contexts = Contexts::load()?;
    match args.action {
        Action::Set { name, address } => {
            let urls = normalize(&address)?;
            set_profile(&name, &urls, tls)?;
            let url = urls.join(",");
            let said = format!("{name} is {url}");
            contexts.contexts.insert(name.clone(), url);
            let is_first = contexts.current.is_none();
            let is_current = *contexts.current.get_or_insert(name.clone()) == name;
            contexts.save()?;
            match context_override().filter(|_| is_current) {
                Some(why) => output::warn(&why),
                None if is_first => output::remark(&format!("commands now go to {name}")),
                None => {}
            }
            output.one(&contexts, || said)
        }
        Action::Use { name } => {
            let context = format!("{name} ({})", contexts.url(&name)?);
            contexts.current = Some(name);
            contexts.save()?;
            let said = match context_override() {
                Some(why) => {
                    output::warn(&why);
                    format!("the current context is {context}, but PILGRIMAGE_URL overrides it")
                }
                None => format!("commands now go to {context}"),
            };
            output.one(&contexts, || said)
        }
        Action::Remove { name } => {
            contexts.url(&name)?;
            let mut profiles = Profiles::load()?;
            if profiles.remove(&name).is_some() {
                profiles.save()?;
            }
            contexts.contexts.remove(&name);
            let was_current = contexts
                .current
                .take_if(|current| *current == name)
                .is_some();
            contexts.save()?;
            if was_current {
                output::remark(&match context_override() {
                    Some(why) => why,
                    None => format!("commands now go to {}", Target::default().describe()?),
                });
            }
            output.one(&contexts, || format!("context {name} removed"))
        }
        Action::List => {
            let current = contexts.current.as_deref();
            if let Some(why) = current.and_then(|_| context_override()) {
                output::warn(&why);
            }
            let profiles = Profiles::load()?;
            let user = |name: &str, url: &str| {
                let profile = profiles.find(Some(name), &normalize(url).ok()?)?;
                Some(profile.login.as_ref()?.user.as_str())
            };
            let listed: Vec<_> = contexts
                .contexts
                .iter()
                .map(|(name, url)| Listed {
                    name,
                    url,
                    current: Some(name.as_str()) == current,
                    user: user(name, url),
                })
                .collect();
            output.many(&listed, || {
                let row = |l: &Listed<'_>| {
                    vec![
                        if l.current { "*" } else { "" }.to_owned(),
                        l.name.to_owned(),
                        l.url.to_owned(),
                        l.user.unwrap_or("-").to_owned(),
                    ]
                };
                output::table(
                    &["", "NAME", "ADDRESS", "USER"],
                    listed.iter().map(row).collect(),
                )
            })
        }
    }
}
