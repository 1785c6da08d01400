//! What a single sign-on session keeps of the provider's claims.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::{AuthError, Directory, Effect, Subject, claims, role_rules};

/// The claims that may hold a name for people, best first.
const DISPLAY_CLAIMS: [&str; 3] = ["name", "preferred_username", "email"];
const DISPLAY_NAME_CHARACTERS: usize = 64;

/// What a session holds besides the user's name and roles.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    /// The name to show. Users may choose it, so it decides nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub display_name: Option<String>,
    /// The roles claim, if the provider did not send it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_claim: Option<String>,
    /// If roles were left out: the digest of the roles that deny ACLs named then.
    #[serde(skip_serializing_if = "Option::is_none")]
    denied_roles: Option<String>,
}

impl Profile {
    /// The profile and all roles in these sets of verified claims.
    pub fn read(sources: &[Value], roles_claim: &str) -> (Self, Vec<String>) {
        let roles =
            BTreeSet::from_iter(sources.iter().flat_map(|it| claims::roles(it, roles_claim)));
        let mut found = sources
            .iter()
            .filter_map(|it| claims::find(it, roles_claim));
        let has_claim = found.any(|it| it.is_array() || it.is_string());
        let names = DISPLAY_CLAIMS
            .iter()
            .flat_map(|claim| sources.iter().filter_map(move |it| it[claim].as_str()));
        let name = names
            .map(str::trim)
            .find(|it| !it.is_empty() && !it.contains(char::is_control));
        let profile = Self {
            display_name: name.map(|it| it.chars().take(DISPLAY_NAME_CHARACTERS).collect()),
            missing_claim: (!has_claim).then(|| roles_claim.to_owned()),
            denied_roles: None,
        };
        (profile, Vec::from_iter(roles))
    }

    /// The profile of a bearer token with these verified claims.
    pub(super) fn of_token(claims: &Value, roles_claim: &str) -> Self {
        let mut profile = Self::default();
        if Self::hides_roles(claims, roles_claim) {
            profile.missing_claim = Some(roles_claim.to_owned());
            profile.set_roles_unknown();
        }
        profile
    }

    /// Whether these claims say that the user has further roles, or list some in a form that cannot be read.
    pub fn hides_roles(claims: &Value, roles_claim: &str) -> bool {
        claims::hides_roles(claims, roles_claim)
    }

    /// Leaves out the roles that are neither built in nor named by an ACL.
    pub fn drop_unused_roles(&mut self, subject: &mut Subject, directory: &Directory) {
        let named = BTreeSet::from_iter(
            directory
                .acls
                .values()
                .filter_map(|it| it.principal.strip_prefix("role:")),
        );
        subject
            .roles
            .retain(|role| named.contains(role.as_str()) || !role_rules(role).is_empty());
        self.denied_roles = Some(denied_roles(directory));
    }

    /// Notes that some roles are unknown, so that [`check`](Self::check) fails while any ACL denies a role.
    pub fn set_roles_unknown(&mut self) {
        self.denied_roles = Some(denied_roles(&Directory::default()));
    }

    /// What a subscription or schedule must keep for [`check`](Self::check); none if the session has all roles.
    pub fn if_incomplete(&self) -> Option<Self> {
        Some(Self {
            denied_roles: Some(self.denied_roles.clone()?),
            ..Self::default()
        })
    }

    /// Ends a session that could escape a deny ACL for a role that it left out.
    pub fn check(&self, directory: &Directory) -> Result<(), AuthError> {
        let then = self.denied_roles.as_ref();
        if then.is_none_or(|then| *then == denied_roles(directory)) {
            return Ok(());
        }
        Err(AuthError::unauthenticated(match &self.missing_claim {
            Some(claim) => format!(
                "an ACL denies a role, and the OIDC provider did not list the user's roles as strings in the claim {claim}"
            ),
            None => "the ACLs of roles have changed; log in again".to_owned(),
        }))
    }
}

fn denied_roles(directory: &Directory) -> String {
    let denials = directory
        .acls
        .values()
        .filter(|it| it.effect == Effect::Deny);
    let roles = BTreeSet::from_iter(denials.filter_map(|it| it.principal.strip_prefix("role:")));
    hex::encode(&Sha256::digest(Vec::from_iter(roles).join("\n"))[..16])
}
