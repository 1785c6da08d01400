//! What a member wants to read.

use std::collections::BTreeSet;
use std::ops::Bound;

use pilgrimage_core::types::{InvalidName, Shape, TopicName, limits};
use serde::{Deserialize, Serialize};

use super::Topics;

/// Names of topics, and patterns in which `*` stands for any characters or none. Topics of the
/// system are found only by what begins with `__` itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "Stored", into = "Stored")]
pub struct Subscription(BTreeSet<String>, Option<Box<Readable>>);

/// The topics that a member may read: those that match a pattern of `allow` and none of `deny`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Readable {
    allow: BTreeSet<String>,
    deny: BTreeSet<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Stored {
    Plain(Vec<String>),
    Restricted {
        topics: Vec<String>,
        readable: Box<Readable>,
    },
}

impl TryFrom<Stored> for Subscription {
    type Error = InvalidName;

    fn try_from(stored: Stored) -> Result<Self, InvalidName> {
        match stored {
            Stored::Plain(topics) => topics.try_into(),
            Stored::Restricted { topics, readable } => {
                Ok(Self(Self::try_from(topics)?.0, Some(readable)))
            }
        }
    }
}

impl From<Subscription> for Stored {
    fn from(Subscription(topics, readable): Subscription) -> Self {
        let topics = topics.into_iter().collect();
        match readable {
            None => Self::Plain(topics),
            Some(readable) => Self::Restricted { topics, readable },
        }
    }
}

impl TryFrom<Vec<String>> for Subscription {
    type Error = InvalidName;

    fn try_from(patterns: Vec<String>) -> Result<Self, InvalidName> {
        let what = "subscription";
        if limits::SUBSCRIPTION_TOPICS < patterns.len() {
            let why = format!("it has more than {} entries", limits::SUBSCRIPTION_TOPICS);
            let name = format!("{}, ...", patterns[0]);
            return Err(InvalidName { what, name, why });
        }
        for pattern in &patterns {
            // A pattern is what could be a name if its stars were letters.
            if let Err(error) = TopicName::try_from(pattern.replace('*', "x")) {
                let name = pattern.chars().take(64).collect();
                return Err(InvalidName { name, ..error });
            }
        }
        Ok(Self(patterns.into_iter().collect(), None))
    }
}

impl From<Subscription> for Vec<String> {
    fn from(subscription: Subscription) -> Self {
        subscription.0.into_iter().collect()
    }
}

impl Subscription {
    /// Every topic but the internal ones.
    pub fn everything() -> Self {
        Self(["*".to_owned()].into(), None)
    }

    /// The topics that it names in full.
    pub fn names(&self) -> impl Iterator<Item = TopicName> {
        let named = self.0.iter().filter(|pattern| !pattern.contains('*'));
        named.filter_map(|name| TopicName::try_from(name.as_str()).ok())
    }

    /// Whether it may match topics that it does not name.
    pub fn has_patterns(&self) -> bool {
        self.0.iter().any(|pattern| pattern.contains('*'))
    }

    fn may_read(&self, name: &TopicName) -> bool {
        let is_in = |rules: &BTreeSet<String>| rules.iter().any(|rule| matches(rule, name));
        self.1
            .as_ref()
            .is_none_or(|readable| is_in(&readable.allow) && !is_in(&readable.deny))
    }

    /// Those of `topics` that it asks for; some of them repeatedly.
    pub(super) fn find<'a>(
        &'a self,
        topics: &'a Topics,
    ) -> impl Iterator<Item = (&'a TopicName, &'a Shape)> {
        self.0.iter().flat_map(move |pattern| {
            let start = start_of(pattern);
            topics
                .range::<str, _>((Bound::Included(start), Bound::Unbounded))
                .take_while(move |(name, _)| name.as_str().starts_with(start))
                .filter(move |(name, _)| matches(pattern, name) && self.may_read(name))
        })
    }
}

/// What a pattern has before its first star.
fn start_of(pattern: &str) -> &str {
    pattern.split('*').next().unwrap_or_default()
}

fn matches(pattern: &str, name: &TopicName) -> bool {
    if name.is_internal() && !pattern.starts_with("__") {
        return false;
    }
    let mut parts = pattern.split('*');
    let first = parts.next().unwrap_or_default();
    let Some(rest) = name.as_str().strip_prefix(first) else {
        return false;
    };
    let Some(last) = parts.next_back() else {
        return rest.is_empty();
    };
    let Some(mut rest) = rest.strip_suffix(last) else {
        return false;
    };
    // What stands between two stars may as well be found at its first place.
    parts.all(|part| match rest.split_once(part) {
        Some((_, after)) => {
            rest = after;
            true
        }
        None => false,
    })
}

/// Limits a subscription to the topics that match a pattern of `allow` and none of `deny`, those created later too.
pub fn restrict(
    subscription: &mut Subscription,
    mut allow: BTreeSet<String>,
    mut deny: BTreeSet<String>,
) {
    // It is stored with the member, so rules about other topics are left out.
    let may_overlap = |rule: &String| {
        let mut starts = subscription.0.iter().map(|pattern| start_of(pattern));
        starts.any(|start| start.starts_with(start_of(rule)) || rule.starts_with(start))
    };
    allow.retain(may_overlap);
    deny.retain(may_overlap);
    subscription.1 = Some(Box::new(Readable { allow, deny }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restriction_is_stored_with_the_subscription() {
        let set = |all: &[&str]| all.iter().map(|one| (*one).to_owned()).collect();
        let mut subscription: Subscription = serde_json::from_str(r#"["a*"]"#).unwrap();
        assert_eq!(serde_json::to_string(&subscription).unwrap(), r#"["a*"]"#);
        restrict(&mut subscription, set(&["ab*", "b"]), set(&["abc", "c*"]));
        let stored = serde_json::to_string(&subscription).unwrap();
        assert_eq!(
            stored,
            r#"{"topics":["a*"],"readable":{"allow":["ab*"],"deny":["abc"]}}"#
        );
        let subscription: Subscription = serde_json::from_str(&stored).unwrap();
        let may_read =
            ["a", "ab", "abc", "abd"].map(|name| subscription.may_read(&name.parse().unwrap()));
        assert_eq!(may_read, [false, true, false, true]);
    }

    #[test]
    fn a_star_stands_for_anything_and_the_system_has_its_own_topics() {
        for (pattern, name, fits) in [
            ("orders", "orders", true),
            ("orders", "orders.eu", false),
            ("orders.*", "orders.eu", true),
            ("orders.*", "orders.", true),
            ("orders.*", "orders", false),
            ("*", "orders", true),
            ("*.eu", "orders.eu", true),
            ("*.eu", "orders.eu.old", false),
            ("a*b*c", "abc", true),
            ("a*b*c", "a-b-b-c", true),
            ("a*b*c", "acb", false),
            ("a*a", "a", false),
            ("**", "x", true),
            ("*", "__groups", false),
            ("_*", "__groups", false),
            ("__*", "__groups", true),
        ] {
            let name: TopicName = name.parse().unwrap();
            assert_eq!(matches(pattern, &name), fits, "{pattern} {name}");
        }
        for bad in ["", "a b", "a/*", "[a]"] {
            assert!(Subscription::try_from(vec![bad.to_owned()]).is_err());
        }
    }
}
