//! Patterns for the host of a URL.

use std::fmt;
use std::str::FromStr;

use super::AddressRange;

/// The longest DNS name.
const NAME_BYTES: usize = 253;

/// The hosts that a URL may name: `hooks.example.com`, all subdomains as `*.example.com`, or an [`AddressRange`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPattern(Pattern);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Pattern {
    Name(String),
    Subdomains(String),
    Addresses(AddressRange),
}

/// A text that is not a [`HostPattern`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "must list host names in ASCII (hooks.example.com, *.example.com) or IP ranges (10.0.0.0/8), without a scheme, \
     port or path"
)]
#[non_exhaustive]
pub struct InvalidHostPattern;

fn normalized(name: &str) -> String {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

impl HostPattern {
    /// Whether the pattern has this host of a URL. No name is resolved, so a range matches only an IP address.
    pub fn matches(&self, host: &str) -> bool {
        match (&self.0, host.trim_matches(['[', ']']).parse()) {
            (Pattern::Addresses(range), Ok(address)) => range.contains(address),
            (Pattern::Name(name), Err(_)) => normalized(host) == *name,
            (Pattern::Subdomains(domain), Err(_)) => normalized(host)
                .strip_suffix(domain.as_str())
                .is_some_and(|labels| labels.ends_with('.')),
            _ => false,
        }
    }
}

impl FromStr for HostPattern {
    type Err = InvalidHostPattern;

    fn from_str(text: &str) -> Result<Self, InvalidHostPattern> {
        if let Ok(range) = text.trim().trim_matches(['[', ']']).parse() {
            return Ok(Self(Pattern::Addresses(range)));
        }
        let text = normalized(text.trim());
        let domain = text.strip_prefix("*.");
        let name = domain.unwrap_or(&text);
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        let is_label = |label: &str| !label.is_empty() && label.bytes().all(is_allowed);
        // A URL whose host ends in a number has an IPv4 address.
        let last = name.rsplit('.').next().unwrap_or_default();
        let is_number = last.bytes().all(|byte| byte.is_ascii_digit());
        if NAME_BYTES < name.len() || is_number || !name.split('.').all(is_label) {
            return Err(InvalidHostPattern);
        }
        Ok(Self(match domain {
            Some(_) => Pattern::Subdomains(name.to_owned()),
            None => Pattern::Name(name.to_owned()),
        }))
    }
}

impl fmt::Display for HostPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Pattern::Name(name) => f.write_str(name),
            Pattern::Subdomains(domain) => write!(f, "*.{domain}"),
            Pattern::Addresses(range) => write!(f, "{range}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_a_name_its_subdomains_or_addresses() {
        for (pattern, host, expected) in [
            (" Hooks.Example.com. ", "hooks.example.com", true),
            ("hooks.example.com", "hooks.example.com.", true),
            ("example.com", "hooks.example.com", false),
            ("*.example.com", "a.b.example.com", true),
            ("*.example.com", "example.com", false),
            ("*.example.com", "badexample.com", false),
            ("*.example.com", "a.example.com.test", false),
            ("10.0.0.0/8", "10.1.2.3", true),
            ("10.0.0.0/8", "10.example.com", false),
            ("[2001:db8::1]", "[2001:db8::1]", true),
            ("localhost", "127.0.0.1", false),
        ] {
            let parsed: HostPattern = pattern.parse().unwrap();
            assert_eq!(parsed.matches(host), expected, "{pattern} {host}");
            assert_eq!(parsed.to_string().parse(), Ok(parsed));
        }
    }

    #[test]
    fn a_pattern_that_could_match_no_host_is_refused() {
        let texts = "* *. .a.test a.*.test https://a.test a.test:443 a.test/b 10.0.0 *.1 10.0.0.0/33 bücher.test";
        for text in texts.split(' ').chain([""]) {
            assert_eq!(
                text.parse::<HostPattern>(),
                Err(InvalidHostPattern),
                "{text}"
            );
        }
    }
}
