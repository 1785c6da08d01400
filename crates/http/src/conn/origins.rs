//! The entries of `cors_origins`.

use pilgrimage_core::auth::guard::{AllowedHosts, InvalidEntry};

/// The schemes from which apps serve their pages.
const APP_SCHEMES: [&str; 3] = ["capacitor", "ionic", "tauri"];

/// The origins whose pages may call a node, as browsers write them.
#[derive(Debug, Default)]
pub struct Origins {
    sites: Vec<String>,
    apps: Vec<String>,
    wildcards: Vec<Wildcard>,
}

impl Origins {
    /// Reads the entries of `cors_origins`.
    ///
    /// # Errors
    /// The first entry that is neither an origin nor a valid wildcard.
    pub fn parse(entries: &[String]) -> Result<Self, InvalidEntry> {
        let mut origins = Self::default();
        for entry in entries {
            let added = origins.insert(entry);
            added.ok_or_else(|| InvalidEntry::Origin(entry.clone()))?;
        }
        Ok(origins)
    }

    fn insert(&mut self, entry: &str) -> Option<()> {
        let (scheme, host) = entry.split_once("://")?;
        if APP_SCHEMES.contains(&scheme) {
            canonical(&format!("https://{host}"))?;
            self.apps.push(entry.to_ascii_lowercase());
        } else if host.contains('*') {
            self.wildcards.push(Wildcard::parse(entry)?);
        } else {
            self.sites.push(canonical(entry)?);
        }
        Some(())
    }

    /// The web sites that are named in full. They are trusted like the node's own pages.
    pub(crate) fn sites(&self) -> &[String] {
        &self.sites
    }

    /// Whether `origin` matches an entry that strangers may share: all Capacitor apps have the same origin, and a
    /// preview may run anyone's pull request.
    pub(crate) fn is_shared(&self, origin: &str) -> bool {
        self.apps.iter().any(|app| app == origin)
            || self.wildcards.iter().any(|it| it.matches(origin))
    }

    pub(crate) fn contains(&self, origin: &str) -> bool {
        self.sites.iter().any(|site| site == origin) || self.is_shared(origin)
    }
}

/// An HTTP or HTTPS origin in lower case and without a default port.
fn canonical(origin: &str) -> Option<String> {
    let allowed = AllowedHosts::default().with_origins([origin]).ok()?;
    allowed.origins().next()
}

/// The text around the `*` in the first label of an origin's host.
#[derive(Debug)]
struct Wildcard {
    before: String,
    after: String,
}

impl Wildcard {
    fn parse(entry: &str) -> Option<Self> {
        let star = entry.find('*')?;
        let example = canonical(&entry.replacen('*', "z", 1))?;
        let (before, after) = (example.get(..star)?, example.get(star + 1..)?);
        let (_, domain) = after.split(':').next()?.split_once('.')?;
        // `*.com` would allow most of the web.
        let is_narrow = domain.trim_end_matches('.').contains('.') || domain == "localhost";
        (is_narrow && !before.contains('.')).then(|| Self {
            before: before.to_owned(),
            after: after.to_owned(),
        })
    }

    fn matches(&self, origin: &str) -> bool {
        let fits_label = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        origin
            .strip_prefix(self.before.as_str())
            .and_then(|rest| rest.strip_suffix(self.after.as_str()))
            .is_some_and(|part| !part.is_empty() && part.bytes().all(fits_label))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_matches_only_its_scheme_port_and_one_label() {
        let entries = [
            "https://*.Example.com:443",
            "https://app-*.example.dev",
            "http://*-web.localhost:3000",
            "capacitor://localhost",
            "ionic://App.example",
            "tauri://localhost",
            "http://tauri.localhost",
        ];
        let origins = Origins::parse(&entries.map(String::from)).unwrap();
        assert_eq!(origins.sites(), ["http://tauri.localhost"]);
        for origin in [
            "https://pr-7.example.com",
            "https://app-7.example.dev",
            "http://a-web.localhost:3000",
            "capacitor://localhost",
            "ionic://app.example",
            "tauri://localhost",
        ] {
            assert!(origins.is_shared(origin), "{origin}");
        }
        for origin in [
            "https://example.com",
            "https://notexample.com",
            "https://a.b.example.com",
            "https://*.example.com",
            "http://a.example.com",
            "https://a.example.com:8443",
            "https://a.example.com.other.example",
            "https://other/.example.com",
            "https://app-.example.dev",
            "https://my-app-7.example.dev",
            "http://a-web.localhost",
            "ionic://localhost",
            "null",
        ] {
            assert!(!origins.contains(origin), "{origin}");
        }
    }

    #[test]
    fn an_entry_that_is_too_wide_or_malformed_is_refused() {
        for entry in [
            "*",
            "null",
            "https://*",
            "https://*.com",
            "https://*.com.",
            "https://*example.com",
            "https://*.*.example.com",
            "https://a.*.example.com",
            "https://example.com:*",
            "https://*.example.com/",
            "http://*.0.0.1",
            "htps://example.com",
            "file://",
            "tauri://*.example.com",
            "capacitor://localhost/",
        ] {
            let error = Origins::parse(&[entry.to_owned()]).unwrap_err();
            assert_eq!(error, InvalidEntry::Origin(entry.to_owned()));
        }
    }
}
