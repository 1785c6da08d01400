//! The SASL mechanisms: PLAIN (RFC 4616), SCRAM (RFC 5802) and OAUTHBEARER (RFC 7628).

use pilgrimage_broker::{AuthError, Authenticated, Logins, ScramLogin};
use pilgrimage_core::auth::scram::{Hash, split_header};

/// The name and the first step of each.
pub(super) const MECHANISMS: [(&str, Step); 4] = [
    ("PLAIN", Step::Plain),
    ("SCRAM-SHA-256", Step::ScramFirst(Hash::Sha256)),
    ("SCRAM-SHA-512", Step::ScramFirst(Hash::Sha512)),
    ("OAUTHBEARER", Step::Bearer),
];

/// The token that the client sends next.
pub(super) enum Step {
    Plain,
    ScramFirst(Hash),
    ScramFinal(Box<ScramLogin>),
    Bearer,
}

pub(super) enum Progress {
    Next(Step),
    Done(Authenticated),
}

impl Step {
    /// The name for the audit log, should the token be rejected.
    pub(super) fn claimed_user<'a>(&'a self, token: &'a [u8]) -> Option<&'a str> {
        match self {
            Self::Plain => Some(parse_plain(str::from_utf8(token).ok()?).ok()?.0),
            Self::ScramFinal(login) => Some(login.user()),
            Self::ScramFirst(_) | Self::Bearer => None,
        }
    }

    /// Takes the client's token, and returns the server's.
    pub(super) async fn advance(
        self,
        logins: Logins<'_>,
        token: &[u8],
    ) -> Result<(String, Progress), AuthError> {
        let token = str::from_utf8(token)
            .map_err(|_| AuthError::unauthenticated("the SASL token is not UTF-8"))?;
        let (reply, user) = match self {
            Self::Plain => (String::new(), plain(logins, token).await?),
            Self::Bearer => (String::new(), bearer(logins, token).await?),
            Self::ScramFirst(hash) => {
                let (reply, login) = ScramLogin::start(logins, hash, token).await?;
                return Ok((reply, Progress::Next(Self::ScramFinal(login.into()))));
            }
            Self::ScramFinal(login) => login.finish(logins, token).await?,
        };
        Ok((reply, Progress::Done(user)))
    }
}

fn other_identity() -> AuthError {
    AuthError::unauthenticated("the SASL authorization id must be empty or the user's name")
}

/// The secret is the user's password, or one of the user's API keys.
async fn plain(logins: Logins<'_>, token: &str) -> Result<Authenticated, AuthError> {
    let (name, secret) = parse_plain(token)?;
    logins.password_or_key(name, secret).await
}

/// The name and the secret.
fn parse_plain(token: &str) -> Result<(&str, &str), AuthError> {
    let malformed =
        || AuthError::unauthenticated("the SASL PLAIN token is not a user name and a password");
    let (acts_as, credentials) = token.split_once('\0').ok_or_else(malformed)?;
    let (name, secret) = credentials.split_once('\0').ok_or_else(malformed)?;
    match acts_as.is_empty() || acts_as == name {
        true => Ok((name, secret)),
        false => Err(other_identity()),
    }
}

/// Takes what HTTP takes as a bearer token. A failure skips the error challenge of RFC 7628, since Kafka's response has
/// a field for the reason.
async fn bearer(logins: Logins<'_>, token: &str) -> Result<Authenticated, AuthError> {
    let (acts_as, token) = parse_bearer(token)?;
    let user = logins.token(token).await?;
    let name = user.name();
    match ["", name, name.strip_prefix("oidc:").unwrap_or(name)].contains(&acts_as.as_str()) {
        true => Ok(user),
        false => Err(other_identity()),
    }
}

/// The authorization id and the bearer token. The standard says to ignore extensions.
fn parse_bearer(message: &str) -> Result<(String, &str), AuthError> {
    let (acts_as, pairs) = split_header(message)?;
    let auth = pairs.split('\x01').find_map(|it| it.strip_prefix("auth="));
    match auth.and_then(|auth| auth.split_once(' ')) {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => {
            Ok((acts_as, token.trim()))
        }
        _ => Err(AuthError::unauthenticated(
            "the SASL OAUTHBEARER message has no `auth=Bearer TOKEN`",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_token_names_one_user() {
        assert_eq!(parse_plain("\0ada\0secret"), Ok(("ada", "secret")));
        assert_eq!(parse_plain("ada\0ada\0secret"), Ok(("ada", "secret")));
        for token in ["admin\0ada\0secret", "ada\0secret", ""] {
            assert!(parse_plain(token).is_err(), "{token:?}");
        }
    }

    #[test]
    fn a_bearer_token_is_found_among_extensions() {
        for (message, acts_as) in [
            ("n,,\x01auth=Bearer a.b=\x01\x01", ""),
            (
                "n,,\x01host=h\x01auth=bearer  a.b=\n\x01pool=1,2\x01\x01",
                "",
            ),
            ("n,a=cn=3Dada=2Co,\x01auth=Bearer a.b=\x01\x01", "cn=ada,o"),
        ] {
            assert_eq!(parse_bearer(message), Ok((acts_as.into(), "a.b=")));
        }
        for message in ["", "\x01", "n,,\x01\x01", "n,,\x01auth=Basic a\x01\x01"] {
            assert!(parse_bearer(message).is_err(), "{message:?}");
        }
    }
}
