//! The name and the roles in the claims of an OIDC token.

use serde_json::Value;

use super::{AuthError, names};

/// The claims whose text is a list with spaces. In any other, a space is part of a name: the group `Not Admin` must
/// not become `admin`.
const SCOPES: [&str; 3] = ["scope", "scopes", "scp"];

/// The value at a path with dots. A key may have dots itself, as URLs and client ids do.
pub(super) fn find<'a>(object: &'a Value, path: &str) -> Option<&'a Value> {
    object.get(path).or_else(|| {
        let mut dots = path.rmatch_indices('.');
        dots.find_map(|(at, _)| find(object.get(&path[..at])?, &path[at + 1..]))
    })
}

/// The principal that `claim` names; none if it holds no valid name. A name that the provider calls unverified is an
/// error, because anyone could have entered it.
pub(super) fn name(claims: &Value, claim: &str) -> Result<Option<String>, AuthError> {
    let Some(name) = find(claims, claim).and_then(Value::as_str) else {
        return Ok(None);
    };
    // The provider chooses `sub`. Other claims, such as `preferred_username`, may be a copy of the address.
    let email = claims["email"].as_str().filter(|_| claim != "sub");
    let is_email =
        claim.ends_with("email") || email.is_some_and(|email| email.eq_ignore_ascii_case(name));
    let own = format!("{claim}_verified");
    for flag in [own.as_str()]
        .into_iter()
        .chain(is_email.then_some("email_verified"))
    {
        // Some providers leave the flag out.
        if !find(claims, flag).is_none_or(is_true) {
            return Err(AuthError::unauthenticated(format!(
                "the token's {claim} is not verified: its {flag} claim is not true"
            )));
        }
    }
    Ok(names::oidc(name).ok())
}

/// The roles that `claim` lists.
pub(super) fn roles(claims: &Value, claim: &str) -> Vec<String> {
    let is_scope = SCOPES.contains(&claim.rsplit(['.', '/']).next().unwrap_or(claim));
    let roles: Vec<&str> = match find(claims, claim) {
        Some(Value::Array(roles)) => roles.iter().filter_map(Value::as_str).collect(),
        Some(Value::String(scopes)) if is_scope => scopes.split_whitespace().collect(),
        Some(Value::String(role)) => vec![role],
        _ => Vec::new(),
    };
    let roles = roles.into_iter().map(names::any_role);
    roles.filter_map(Result::ok).collect()
}

/// Whether the user may have roles that [`roles`] does not return. A missing claim alone means no roles, because
/// providers omit an empty list.
pub(super) fn hides_roles(claims: &Value, claim: &str) -> bool {
    let is_unreadable = match find(claims, claim) {
        Some(Value::Array(roles)) => !roles.iter().all(Value::is_string),
        // A list in one string. A distinguished name has commas too.
        Some(Value::String(role)) => {
            role.starts_with('[') || role.contains(',') && !role.contains('=')
        }
        Some(Value::Null) => false,
        Some(_) => true,
        None => {
            let dots = claim.match_indices('.');
            let mut parents = dots.filter_map(|(at, _)| find(claims, &claim[..at]));
            parents.any(|parent| !parent.is_object() && !parent.is_null())
        }
    };
    // OpenID Connect Core 5.6.2: the claim, or an object that holds it, has to be fetched from elsewhere.
    let is_elsewhere = match &claims["_claim_names"] {
        Value::Object(names) => {
            let mut rests = names.keys().filter_map(|name| claim.strip_prefix(name));
            rests.any(|rest| rest.is_empty() || rest.starts_with('.'))
        }
        Value::Null => claims.get(format!("{claim}:src1")).is_some(),
        _ => true,
    };
    // Microsoft Entra sends this in place of groups that would make a URL too long.
    let has_more_groups = claim == "groups" && is_true(&claims["hasgroups"]);
    is_unreadable || is_elsewhere || has_more_groups
}

/// Some providers write a flag as a string.
fn is_true(flag: &Value) -> bool {
    flag.as_bool().unwrap_or(flag == "true")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn roles_are_read_as_providers_write_them() {
        let claims = json!({
            "scope": "producer  orders:read",
            "scp": ["a b"],
            "group": "Not Admin",
            "groups": ["/eng/data", "CN=Ops,DC=example", "a\nb", "", 7],
            "https://example.org/roles": ["viewer"],
            "resource_access": {"log": {"roles": ["admin"]}, "log.example.org": {"roles": ["consumer"]}},
        });
        for (claim, expected) in [
            ("scope", &["producer", "orders:read"][..]),
            ("scp", &["a b"]),
            ("group", &["not admin"]),
            ("groups", &["/eng/data", "cn=ops,dc=example"]),
            ("https://example.org/roles", &["viewer"]),
            ("resource_access.log.roles", &["admin"]),
            ("resource_access.log.example.org.roles", &["consumer"]),
            ("resource_access.log.example.roles", &[]),
        ] {
            assert_eq!(roles(&claims, claim), expected, "{claim}");
        }
    }

    #[test]
    fn roles_are_unknown_if_the_claim_is_elsewhere_or_cannot_be_read() {
        for (claim, claims, is_hidden) in [
            ("groups", json!({}), false),
            ("groups", json!({"groups": null}), false),
            ("groups", json!({"groups": []}), false),
            ("groups", json!({"groups": ["a", 7]}), true),
            ("groups", json!({"groups": [{"name": "a"}]}), true),
            ("groups", json!({"groups": {"a": {}}}), true),
            ("groups", json!({"groups": "[a, b]"}), true),
            ("groups", json!({"groups": "a,b"}), true),
            ("groups", json!({"groups": "CN=a,DC=b"}), false),
            ("app.roles", json!({"app": [{"roles": ["a"]}]}), true),
            ("app.roles", json!({"app": {}}), false),
            ("groups", json!({"groups:src1": "elsewhere"}), true),
            ("groups", json!({"_claim_names": "{}"}), true),
            ("groups", json!({"hasgroups": true}), true),
            ("groups", json!({"hasgroups": "true"}), true),
            ("roles", json!({"hasgroups": true}), false),
            ("groups", json!({"_claim_names": {"groups": "s"}}), true),
            ("groups", json!({"_claim_names": {"group": "s"}}), false),
            ("app.roles", json!({"_claim_names": {"app": "s"}}), true),
        ] {
            assert_eq!(hides_roles(&claims, claim), is_hidden, "{claims}");
        }
    }

    #[test]
    fn an_unverified_address_is_no_name() {
        const ADA: &str = "ada@example.org";
        let accepted = |flag: Value| {
            let claims = json!({"sub": ADA, "email": ADA, "email_verified": flag, "upn": ADA, "nickname": "ada"});
            ["email", "upn", "sub", "nickname"].map(|claim| name(&claims, claim).is_ok())
        };
        for flag in [json!(true), json!("true")] {
            assert_eq!(accepted(flag), [true; 4]);
        }
        for flag in [json!(false), json!("false"), json!(0), Value::Null] {
            assert_eq!(accepted(flag), [false, false, true, true]);
        }
        let without_flag = name(&json!({"email": ADA}), "email");
        assert_eq!(without_flag, Ok(Some(format!("oidc:{ADA}"))));
        let nested = json!({"user": {"email": ADA, "email_verified": false}});
        assert!(name(&nested, "user.email").is_err());
    }
}
