//! The rules for names of users and roles, and for passwords.
#![allow(missing_docs, reason = "exported only to our other crates")]

use super::AuthError;
use crate::types::{Code, Secret};

const NAME_BYTES: usize = 128;
const OIDC_NAME_BYTES: usize = 255;
/// Room for the distinguished name of a directory's group.
const OIDC_ROLE_BYTES: usize = 512;
const PASSWORD_BYTES: std::ops::RangeInclusive<usize> = 8..=1024;

fn checked<'a>(what: &str, name: &'a str) -> Result<&'a str, AuthError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-@+".contains(&byte);
    // Clients remove the path segments `.` and `..` from URLs.
    let is_dots = name.bytes().all(|byte| byte == b'.');
    if NAME_BYTES < name.len() || is_dots || !name.bytes().all(is_allowed) {
        let rule = format!("a {what} name is 1 to {NAME_BYTES} letters, digits and . _ - @ +");
        return Err(AuthError::Failed(Code::InvalidName, rule));
    }
    Ok(name)
}

/// A user's name. It has no colon, so it is never taken for `role:NAME` or `oidc:NAME`.
pub(crate) fn user(name: &str) -> Result<&str, AuthError> {
    checked("user", name)
}

/// The name of a local user's role, in lower case.
pub(crate) fn role(name: &str) -> Result<String, AuthError> {
    checked("role", name.trim()).map(str::to_ascii_lowercase)
}

/// The name of a role in a token or an ACL, in lower case. A provider's groups have slashes, spaces and colons.
pub(crate) fn any_role(name: &str) -> Result<String, AuthError> {
    let name = name.trim();
    if !(1..=OIDC_ROLE_BYTES).contains(&name.len()) || name.chars().any(char::is_control) {
        let rule =
            format!("a role name is 1 to {OIDC_ROLE_BYTES} bytes without control characters");
        return Err(AuthError::Failed(Code::InvalidName, rule));
    }
    Ok(name.to_ascii_lowercase())
}

/// The principal for a name from the OIDC provider. The prefix keeps it apart from local users.
pub(crate) fn oidc(name: &str) -> Result<String, AuthError> {
    if !(1..=OIDC_NAME_BYTES).contains(&name.len()) || name.chars().any(char::is_control) {
        return Err(AuthError::invalid(format!(
            "an OIDC name is 1 to {OIDC_NAME_BYTES} bytes without control characters"
        )));
    }
    Ok(format!("oidc:{name}"))
}

pub fn password(password: &Secret) -> Result<(), AuthError> {
    if PASSWORD_BYTES.contains(&password.expose().len()) {
        return Ok(());
    }
    let (least, most) = PASSWORD_BYTES.into_inner();
    Err(AuthError::invalid(format!(
        "a password is {least} to {most} bytes long"
    )))
}
