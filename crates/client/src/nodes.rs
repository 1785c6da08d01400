//! The nodes that a client may ask.

use std::sync::atomic::{AtomicUsize, Ordering};

use reqwest::{Request, Url};

use super::ClientError;

/// Addresses of nodes of one cluster, at least one. Any of them answers anything, so one is asked for as long
/// as it answers, and then the next.
#[derive(Debug)]
pub(super) struct Nodes {
    urls: Vec<String>,
    asked: AtomicUsize,
}

impl Nodes {
    /// The addresses of a list with commas.
    pub(super) fn parse(list: &str) -> Result<Self, ClientError> {
        let urls = list.split(',').map(|url| {
            check_address(url).map_err(|why| ClientError::Address {
                // What precedes an `@` may be a password, with commas in it.
                url: match list.rsplit_once('@') {
                    Some((_, host)) => format!("***@{host}"),
                    None => url.to_owned(),
                },
                why,
            })
        });
        Ok(Self {
            urls: urls.collect::<Result<_, _>>()?,
            asked: AtomicUsize::new(0),
        })
    }

    pub(super) fn urls(&self) -> &[String] {
        &self.urls
    }

    /// The node that is asked now.
    pub(super) fn url(&self) -> &str {
        let asked = self.asked.load(Ordering::Relaxed) % self.urls.len().max(1);
        self.urls.get(asked).map_or("", String::as_str)
    }

    /// The node at `url` does not answer: from now on the next one is asked.
    pub(super) fn pass_over(&self, url: &str) {
        // Others may have found out before.
        if self.url() == url {
            self.asked.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Directs a request that was made for the first node to the one at `url`.
    pub(super) fn direct(&self, request: &mut Request, url: &str) {
        let first = self.urls.first().filter(|first| *first != url);
        let path = first.and_then(|first| request.url().as_str().strip_prefix(first.as_str()));
        if let Some(Ok(there)) = path.map(|path| Url::parse(&format!("{url}{path}"))) {
            *request.url_mut() = there;
        }
    }
}

/// Brings an address into the form `http[s]://host:port[/path]`, or says which rule it breaks.
fn check_address(url: &str) -> Result<String, String> {
    let with_scheme = if url.contains("://") {
        url.to_owned()
    } else {
        format!("http://{url}")
    };
    let parsed = Url::parse(&with_scheme).map_err(|error| error.to_string())?;
    if !matches!(parsed.scheme(), "http" | "https") {
        return Err("it must begin with http:// or https://".into());
    }
    if parsed.host_str().is_none_or(str::is_empty) {
        return Err("it names no host".into());
    }
    if !parsed.username().is_empty() || parsed.password().is_some() {
        return Err("it must not carry a user or password".into());
    }
    if parsed.query().is_some() || parsed.fragment().is_some() {
        return Err("it must not have a query or fragment".into());
    }
    Ok(parsed.as_str().trim_end_matches('/').to_owned())
}
