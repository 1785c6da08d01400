//! Which node a command speaks to.

use clap::Args;
use pilgrimage::client::{Client, ClientError, ClientOptions};
use pilgrimage::types::{BrokerId, Code};

use crate::connection::contexts::Contexts;
use crate::connection::credentials::{Profile, Profiles};
use crate::connection::endpoint::{Endpoint, TlsOptions, normalize, token_from_env};
use crate::connection::registry::FOLDER;
use crate::connection::registry::{Entry, Registry};
use crate::failure::Failure;
use crate::output;

/// Where a node listens unless it is told otherwise.
pub(crate) const DEFAULT_URL: &str = "http://127.0.0.1:8080";

const URL_VARIABLE: &str = "PILGRIMAGE_URL";

fn url_from_env() -> Option<String> {
    std::env::var(URL_VARIABLE)
        .ok()
        .filter(|url| !url.is_empty())
}

/// Why commands without options do not go to the stored current context, if they do not.
pub(crate) fn context_override() -> Option<String> {
    let url = url_from_env()?;
    let is_current = Address::of(&url).is_ok_and(|address| address.context.is_some());
    (!is_current)
        .then(|| format!("{URL_VARIABLE} is set, so commands go to {url} until you unset it"))
}

/// Options that select a node. Default: the current context, else the only node running on this machine,
/// else the default address.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct Target {
    /// Node URL, or a comma-separated list.
    #[arg(
        long,
        env = "PILGRIMAGE_URL",
        global = true,
        value_name = "URL",
        hide_env_values = true
    )]
    pub(crate) url: Option<String>,
    /// Context to use, as set with `pilgrimage context`. Overrides PILGRIMAGE_URL.
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// Do not compress requests and responses. By default, large ones are compressed beyond loopback.
    #[arg(long, global = true)]
    pub(crate) no_compression: bool,
    #[command(flatten)]
    pub(crate) tls: TlsOptions,
}

/// The URLs that a command goes to, and the context that they belong to.
#[derive(Debug, Clone)]
pub(crate) struct Address {
    pub(crate) urls: Vec<String>,
    pub(crate) context: Option<String>,
}

impl Contexts {
    fn has_all(&self, name: &str, urls: &[String]) -> bool {
        let own = self.url(name).and_then(normalize);
        own.is_ok_and(|own| urls.iter().all(|url| own.contains(url)))
    }
}

impl Address {
    /// A list of URLs. They belong to the current context if it has all of them.
    fn of(list: &str) -> Result<Self, Failure> {
        let urls = normalize(list)?;
        // `--url` works even if the file of contexts is corrupt.
        let contexts = Contexts::load().unwrap_or_default();
        let context = contexts
            .current
            .clone()
            .filter(|name| contexts.has_all(name, &urls));
        Ok(Self { urls, context })
    }

    pub(crate) fn url(&self) -> String {
        self.urls.join(",")
    }

    /// The login and TLS settings that are stored for it.
    pub(crate) fn profile(&self) -> Result<Option<Profile>, Failure> {
        let profiles = Profiles::load()?;
        Ok(profiles.find(self.context.as_deref(), &self.urls).cloned())
    }

    fn has_login(&self) -> Result<bool, Failure> {
        Ok(self
            .profile()?
            .is_some_and(|profile| profile.login.is_some()))
    }
}

/// A broker that was found by its id.
#[derive(Debug)]
pub(crate) struct FoundBroker {
    pub(crate) client: Client,
    /// Its own process on this machine; none when it runs elsewhere or inside another node.
    pub(crate) process: Option<Entry>,
}

impl Target {
    /// Whether the URL was typed, rather than taken from `PILGRIMAGE_URL`.
    pub(crate) fn has_url_flag(&self) -> bool {
        // The flag may repeat the variable, and clap's derived type does not say where a value is from.
        let mut options = std::env::args_os().take_while(|argument| argument != "--");
        let is_typed =
            options.any(|it| it == "--url" || it.as_encoded_bytes().starts_with(b"--url="));
        self.url.is_some() && (is_typed || std::env::var(URL_VARIABLE).ok() != self.url)
    }

    /// Whether the command line has `--url` or `--context`.
    pub(crate) fn is_named(&self) -> bool {
        self.has_url_flag() || self.context.is_some()
    }

    /// For a command that reaches no cluster. Scripts pass these options to every command, so they are no error.
    pub(crate) fn warn_if_named(&self, why: &str) {
        if self.is_named() {
            output::warn(&format!("--url and --context have no effect: {why}"));
        }
    }

    /// Fails if `--url` is not a node. It is for commands whose objects have a URL too, which a user may give there by
    /// mistake. That server must get no token, so it is asked without one.
    pub(crate) async fn confirm_node(&self, hint: &str) -> Result<(), Failure> {
        let is_new = |url: &String| !url.is_empty() && url_from_env().as_ref() != Some(url);
        if !self.url.as_ref().is_some_and(is_new) {
            return Ok(());
        }
        let address = self.address()?;
        if address.context.is_some() || address.has_login()? {
            return Ok(());
        }
        let mut endpoint = self.endpoint_at(&address)?;
        endpoint.security.credentials = None;
        let error = match endpoint.client(options())?.whoami().await {
            Ok(_) => return Ok(()),
            Err(error) => error,
        };
        match (&error, error.code()) {
            // A path of a node, such as that of a source, is an endpoint too.
            (_, Some(Code::RouteNotFound)) => {}
            (_, Some(_)) => return Ok(()),
            // A proxy's node may be down.
            (ClientError::Unexpected { status: ..500, .. }, _) => {}
            _ => return Err(error.into()),
        }
        let why = format!(
            "--url names the node, but {} does not respond as one",
            address.url()
        );
        Err(Failure::usage(why).hint(hint))
    }

    /// The cluster that a command reaches, and what has chosen it.
    pub(crate) fn describe(&self) -> Result<String, Failure> {
        let address = self.address()?;
        let is_variable =
            self.context.is_none() && !self.has_url_flag() && url_from_env().is_some();
        Ok(match &address.context {
            Some(name) => format!("{} (context {name})", address.url()),
            None if is_variable => format!("{} (from {URL_VARIABLE})", address.url()),
            None => address.url(),
        })
    }

    /// What the user named, if anything.
    fn named(&self) -> Result<Option<Address>, Failure> {
        let url = self.url.as_deref().filter(|url| !url.is_empty());
        if let (Some(url), None) = (url, &self.context) {
            return Address::of(url).map(Some);
        }
        let contexts = Contexts::load()?;
        match (url, &self.context, &contexts.current) {
            _ if !self.has_url_flag() => {}
            (Some(url), Some(name), _) if contexts.has_all(name, &normalize(url)?) => {}
            (Some(_), ..) => return Err(Failure::usage("give --url or --context, not both")),
            // A script's unset variable must not lead to the current context.
            (None, None, Some(name)) => {
                let why = format!("--url is empty, so the command would go to the context {name}");
                return Err(
                    Failure::usage(why).hint(format!("if you mean that, add --context {name}"))
                );
            }
            (None, ..) => {
                static WARNED: std::sync::Once = std::sync::Once::new();
                WARNED.call_once(|| output::warn("--url is empty, and has no effect"));
            }
        }
        let Some(name) = self.context.as_ref().or(contexts.current.as_ref()) else {
            return Ok(None);
        };
        Ok(Some(Address {
            urls: normalize(contexts.url(name)?)?,
            context: Some(name.clone()),
        }))
    }

    /// The address of the node to speak to.
    pub(crate) fn address(&self) -> Result<Address, Failure> {
        if let Some(address) = self.named()? {
            return Ok(address);
        }
        let running = Registry::of_user()
            .map(|registry| registry.all())
            .unwrap_or_default();
        // A single node stays the default when the autoscaler adds others to it.
        let is_added = |node: &Entry| {
            let mut folders = running.iter().map(|other| other.storage.join(FOLDER));
            folders.any(|folder| node.storage.parent() == Some(&folder))
        };
        let started: Vec<_> = running.iter().filter(|node| !is_added(node)).collect();
        Address::of(match started.as_slice() {
            [only] => &only.url,
            _ => DEFAULT_URL,
        })
    }

    /// The node to speak to, with its credentials.
    pub(crate) fn endpoint(&self) -> Result<Endpoint, Failure> {
        self.endpoint_at(&self.address()?)
    }

    /// Options and `PILGRIMAGE_TOKEN` override what is stored.
    fn endpoint_at(&self, address: &Address) -> Result<Endpoint, Failure> {
        let stored = address.profile()?.unwrap_or_default();
        // A node prefers a token to a certificate, so a stored token would override `--client-cert`.
        let login = stored.login.filter(|_| !self.tls.has_client_cert());
        let token = token_from_env().or(login.map(|login| login.token));
        Endpoint::new(&address.url(), &self.tls.over(stored.tls)?, token)
    }

    /// A client of the node to speak to.
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        let client = self.endpoint()?.client(options())?;
        Ok(self.with_flags(client).with_warnings(say_warning))
    }

    fn with_flags(&self, client: Client) -> Client {
        match self.no_compression {
            true => client.with_compression(false),
            false => client,
        }
    }

    fn found_at(&self, address: &Address, process: Option<Entry>) -> Result<FoundBroker, Failure> {
        let client = self
            .endpoint_at(address)?
            .client(ClientOptions::default())?;
        let client = self.with_flags(client);
        Ok(FoundBroker { client, process })
    }

    /// The process of broker `id` on this machine, unless the user named a node.
    pub(crate) fn local_process(&self, id: &BrokerId) -> Result<Option<Entry>, Failure> {
        Ok(match self.named()? {
            Some(_) => None,
            None => Registry::of_user().and_then(|registry| registry.find(id)),
        })
    }

    /// The node that runs the broker `id`: the one that the user named; else the one of that id on this machine;
    /// else any on this machine that runs it inside.
    pub(crate) async fn broker(&self, id: &BrokerId) -> Result<FoundBroker, Failure> {
        let entry = Registry::of_user().and_then(|registry| registry.find(id));
        let found = match (self.named()?, entry) {
            (Some(named), entry) => self.broker_through(&named, id, entry).await?,
            (None, Some(entry)) => {
                let (own, default) = (Address::of(&entry.url)?, self.address()?);
                // One login serves a local cluster, because its node forwards to the others.
                match token_from_env().is_none() && !own.has_login()? && default.has_login()? {
                    true => self.broker_through(&default, id, Some(entry)).await?,
                    false => Some(self.found_at(&own, Some(entry))?),
                }
            }
            (None, None) => self.broker_inside_another(id).await?,
        };
        found.ok_or_else(|| {
            Failure::failed(format!("no broker is running with the ID {id}")).hint(format!(
                "start it with `pilgrimage start --id {id}` and the --storage that it had, or name its node with --url"
            ))
        })
    }

    async fn broker_through(
        &self,
        address: &Address,
        id: &BrokerId,
        entry: Option<Entry>,
    ) -> Result<Option<FoundBroker>, Failure> {
        let mut found = self.found_at(address, None)?;
        let node = found.client.node().await;
        let url = found.client.url();
        // Who names a node of this machine means its neighbours, too.
        let neighbour = entry
            .clone()
            .filter(|entry| is_here(url) && is_here(&entry.url));
        match node {
            Ok(node) if node.brokers.iter().any(|broker| broker == id.as_str()) => {
                found.process = entry.filter(|entry| entry.url == url);
                return Ok(Some(found));
            }
            // A producer or consumer may not describe the cluster. Its request will tell whether the broker exists.
            Err(error) if error.code() == Some(Code::Forbidden) && error.status() == Some(403) => {
                return Ok(Some(found));
            }
            // The login is not stored for the neighbour's URL, but a node forwards within its cluster.
            Ok(_) => {
                if let Some(entry) = &neighbour
                    && self.is_of_another_cluster(&found.client, entry).await?
                {
                    let text = format!("the cluster at {url} has no broker {id}");
                    let hint = format!("another cluster has one: name it with --url {}", entry.url);
                    return Err(Failure::failed(text).hint(hint));
                }
                if let Some(entry) = &neighbour
                    && address.has_login()?
                    && !Address::of(&entry.url)?.has_login()?
                    && found.client.broker_status(id.as_str()).await.is_ok()
                {
                    return Ok(Some(found));
                }
            }
            Err(ClientError::Connect { .. }) if neighbour.is_some() => {
                // Nothing tells whether the two belong to one cluster.
                let own = neighbour.iter().filter(|entry| entry.url != url);
                own.for_each(|entry| {
                    output::remark(&format!(
                        "{url} is unreachable; using broker {id} at {}",
                        entry.url
                    ))
                });
            }
            Err(error) => return Err(error.into()),
        }
        let direct = |entry: Entry| self.found_at(&Address::of(&entry.url)?, Some(entry));
        neighbour.map(direct).transpose()
    }

    /// Whether both nodes tell their cluster, and it is not the same.
    async fn is_of_another_cluster(&self, named: &Client, entry: &Entry) -> Result<bool, Failure> {
        let other = self.found_at(&Address::of(&entry.url)?, None)?.client;
        Ok(match tokio::join!(named.cluster(), other.cluster()) {
            (Ok(named), Ok(other)) => named.cluster_id != other.cluster_id,
            _ => false,
        })
    }

    async fn broker_inside_another(&self, id: &BrokerId) -> Result<Option<FoundBroker>, Failure> {
        let Some(registry) = Registry::of_user() else {
            return Ok(None);
        };
        let mut urls: Vec<_> = registry.all().into_iter().map(|entry| entry.url).collect();
        // Any program may have the default port, so it gets a token only if there is no node to try.
        let tries_default = urls.is_empty() || token_from_env().is_none();
        if tries_default && !urls.iter().any(|url| url == DEFAULT_URL) {
            urls.push(DEFAULT_URL.to_owned());
        }
        // Nodes that do not list their brokers to this caller; those that accept the credentials come first.
        let mut unknown = Vec::new();
        for url in urls {
            let found = self.found_at(&Address::of(&url)?, None)?;
            match found.client.node().await {
                Ok(node) if node.brokers.iter().any(|broker| broker == id.as_str()) => {
                    return Ok(Some(found));
                }
                Err(error)
                    if error.code() == Some(Code::Forbidden) && error.status() == Some(403) =>
                {
                    unknown.insert(0, found);
                }
                Err(error) if error.code() == Some(Code::Forbidden) || error.is_tls() => {
                    unknown.push(found)
                }
                _ => {}
            }
        }
        Ok(unknown.into_iter().next())
    }
}

/// The client options of an interactive command.
pub(crate) fn options() -> ClientOptions {
    ClientOptions {
        late: Some(say_late),
        ..ClientOptions::default()
    }
}

pub(crate) fn say_warning(text: &str) {
    // Each request of a long input can get the same warning.
    static LAST: std::sync::Mutex<String> = std::sync::Mutex::new(String::new());
    let last = LAST
        .lock()
        .map(|mut it| std::mem::replace(&mut *it, text.to_owned()));
    if !last.is_ok_and(|it| it == text) {
        output::warn(&output::printer::shown(text.as_bytes()));
    }
}

/// Says once that an answer is late: whoever waits is not to wonder.
fn say_late(what: &str) {
    static SAID: std::sync::Once = std::sync::Once::new();
    SAID.call_once(|| {
        output::remark(&format!(
            "{what}: no response yet. `pilgrimage cluster` shows what is wrong"
        ));
    });
}

/// Whether the address is one that only this machine has.
pub(crate) fn is_here(url: &str) -> bool {
    let host = url.split_once("://").map_or(url, |(_, rest)| rest);
    let host = host.split('/').next().unwrap_or_default();
    let host = host.rsplit_once(':').map_or(host, |(host, _)| host);
    let address = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_is_this_machine() {
        for here in ["http://127.0.0.1:8080", "localhost:1", "http://[::1]:80/x"] {
            assert!(is_here(here), "{here}");
        }
        for elsewhere in ["http://10.0.0.1:8080", "https://localhost.example", ""] {
            assert!(!is_here(elsewhere), "{elsewhere}");
        }
    }

    #[test]
    fn two_nodes_at_once_are_a_usage_error() {
        let both = Target {
            url: Some("http://x".into()),
            context: Some("y".into()),
            ..Target::default()
        };
        assert_eq!(
            both.address().unwrap_err().exit,
            crate::failure::Exit::Usage
        );
    }
}
