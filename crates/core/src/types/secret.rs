//! Passwords, tokens and keys.

use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

/// A password, token or key. `Debug` hides it, and it has no `Display`.
#[derive(Clone, PartialEq, Eq, Serialize, ToSchema)]
#[schema(value_type = String, format = Password)]
pub struct Secret(String);

impl Secret {
    /// The secret itself.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("<secret>")
    }
}

impl<'de> Deserialize<'de> for Secret {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        // Serde's own message would quote a password that was sent as a number.
        let text = String::deserialize(from);
        text.map(Self)
            .map_err(|_| serde::de::Error::custom("a password or token must be a string"))
    }
}
