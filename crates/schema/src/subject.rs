//! Names of subjects and contexts.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::fmt;

use super::{RegistryError, limits};

/// A subject: `name` in the default context, else `:.context:name`.
///
/// Configuration and modes also apply to a whole context, `:.context:`, and to the registry, whose name is empty.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SubjectName(String);

/// The context and the rest of a qualified name.
fn split(text: &str) -> Option<(&str, &str)> {
    text.strip_prefix(":.")?.split_once(':')
}

impl SubjectName {
    pub fn parse(text: &str) -> Result<Self, RegistryError> {
        Self::parse_in("", text)
    }

    /// A subject that is in `context` unless it names its own.
    pub fn parse_in(context: &str, text: &str) -> Result<Self, RegistryError> {
        let subject = Self::parse_scope(context, text)?;
        match subject.name() {
            "" => Err(invalid(text, "it is empty")),
            // Clients remove these segments from a URL.
            "." | ".." => Err(invalid(text, "it cannot be part of a URL")),
            _ => Ok(subject),
        }
    }

    /// A subject, a context or the registry.
    pub fn parse_scope(context: &str, text: &str) -> Result<Self, RegistryError> {
        let (context, name) = split(text).unwrap_or((context, text));
        let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
        if !context.chars().all(is_plain) {
            let why = "a context has only letters, digits, '.', '-' and '_'";
            return Err(invalid(text, why));
        }
        if split(name).is_some() {
            return Err(invalid(text, "it names two contexts"));
        }
        if name.chars().any(char::is_control) {
            return Err(invalid(text, "it has a control character"));
        }
        let scope = match context {
            "" => name.to_owned(),
            context => format!(":.{context}:{name}"),
        };
        if limits::NAME_BYTES < scope.len() {
            let why = format!("it is longer than {} bytes", limits::NAME_BYTES);
            return Err(invalid(text, &why));
        }
        Ok(Self(scope))
    }

    /// A name that was valid when it was stored.
    pub(super) fn stored(text: &str) -> Self {
        Self(text.to_owned())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The context without its dot; empty for the default context.
    pub fn context(&self) -> &str {
        split(&self.0).map_or("", |(context, _)| context)
    }

    /// The name within the context; empty for a context or the registry.
    pub fn name(&self) -> &str {
        split(&self.0).map_or(&self.0, |(_, name)| name)
    }

    /// The scope that this one inherits its configuration and mode from.
    pub(super) fn parent(&self) -> Option<Self> {
        match (self.context(), self.name()) {
            ("", "") => None,
            ("", _) | (_, "") => Some(Self::default()),
            (context, _) => Some(Self(format!(":.{context}:"))),
        }
    }

    /// Whether the subject matches a `subjectPrefix`. The context `:*:` stands for all.
    pub fn has_prefix(&self, prefix: &str) -> bool {
        if let Some(prefix) = prefix.strip_prefix(":*:") {
            return self.name().starts_with(prefix);
        }
        let (context, prefix) = split(prefix).unwrap_or(("", prefix));
        self.context() == context && self.name().starts_with(prefix)
    }
}

fn invalid(text: &str, why: &str) -> RegistryError {
    let text: String = text.escape_debug().take(100).collect();
    let message = format!("The specified subject '{text}' is not valid: {why}");
    RegistryError::new(RegistryError::INVALID_SUBJECT, message)
}

impl fmt::Display for SubjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_has_one_spelling() {
        for (context, text, expected) in [
            ("", "a/b c:é", "a/b c:é"),
            ("", ":.:a", "a"),
            ("dev", "a", ":.dev:a"),
            ("dev", ":.prod:a:b", ":.prod:a:b"),
        ] {
            let subject = SubjectName::parse_in(context, text).unwrap();
            assert_eq!(subject.as_str(), expected);
        }
        for text in ["", "..", ":.dev:", "a\tb", ":.a b:c", ":.::.prod:a"] {
            assert!(SubjectName::parse(text).is_err(), "{text}");
        }
    }
}
