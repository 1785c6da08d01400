//! JSON Web Tokens: our own session tokens, and those of an OIDC provider.
//!
//! Expiry is not checked here but by [`Directory::resolve`](super::Directory::resolve), on every use.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::path::PathBuf;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, EncodingKey, Header, Validation};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::credential::{KeyFingerprint, Proof};
use super::rights::Subject;
use super::sign_on::Profile;
use super::{AuthError, Quota, claims, ed25519, jwt_crypto};
use crate::types::{Code, Secret, Timestamp};

/// The issuer and the audience of session tokens. The signing key tells clusters apart.
const SELF: &str = "pilgrimage";
/// Milliseconds by which a provider's clock may be ahead of this node's.
const CLOCK_SKEW: i64 = 60_000;
/// Browsers silently drop a cookie of more than 4,096 bytes with its name and attributes.
const COOKIE_TOKEN_BYTES: usize = 4000;
/// The algorithms that a provider may sign with.
const ALGORITHMS: &str = "RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, Ed25519 or EdDSA";

/// An OpenID Connect provider whose tokens are accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct OidcOptions {
    /// The provider's URL, as in its tokens' `iss`. Its keys are found by discovery.
    pub issuer: String,
    /// What a token's `aud` must name.
    pub audience: String,
    /// The claim with the caller's name. Default `sub`.
    pub user_claim: String,
    /// The claim with the caller's roles; dots lead into nested objects. `scope` and `scp` are split at spaces.
    /// Default `roles`.
    pub roles_claim: String,
    /// The console's client id at the provider. Turns single sign-on on.
    pub client_id: Option<String>,
    /// A file with that client's secret. Without one it is a public client.
    pub client_secret_file: Option<PathBuf>,
    /// The scopes that single sign-on asks for, separated by spaces. Default `openid profile email`.
    pub scopes: String,
}

impl OidcOptions {
    /// A provider with the default claims.
    pub fn new(issuer: impl Into<String>, audience: impl Into<String>) -> Self {
        Self {
            issuer: issuer.into(),
            audience: audience.into(),
            user_claim: "sub".into(),
            roles_claim: "roles".into(),
            client_id: None,
            client_secret_file: None,
            scopes: "openid profile email".into(),
        }
    }

    /// Whether `issuer` is this provider. People write its URL with or without the final slash.
    pub fn is_issuer(&self, issuer: &str) -> bool {
        issuer.trim_end_matches('/') == self.issuer.trim_end_matches('/')
    }
}

#[derive(Serialize, Deserialize)]
struct SessionClaims {
    iss: String,
    aud: String,
    sub: String,
    exp: i64,
    jti: Uuid,
    epoch: Uuid,
    /// Only after single sign-on. An older node ignores it, and finds no user of that name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    oidc: Option<OidcClaims>,
}

/// What a session keeps of the provider's token.
#[derive(Serialize, Deserialize)]
struct OidcClaims {
    roles: Vec<String>,
    key: KeyFingerprint,
    #[serde(flatten)]
    profile: Profile,
}

/// Says why without quoting the token.
fn refused(error: Error) -> AuthError {
    let why = match error.kind() {
        ErrorKind::InvalidSignature => "its signature does not match".to_owned(),
        ErrorKind::InvalidAlgorithm => "its algorithm is not accepted".to_owned(),
        ErrorKind::InvalidAudience => "it is for another audience".to_owned(),
        ErrorKind::InvalidIssuer => "it is from another issuer".to_owned(),
        ErrorKind::MissingRequiredClaim(claim) => format!("it has no valid {claim} claim"),
        _ => "it is neither an API key nor a signed JWT".to_owned(),
    };
    AuthError::unauthenticated(format!("the token is not valid: {why}"))
}

fn validation(algorithm: Algorithm, audience: &str) -> Validation {
    jwt_crypto::install();
    let mut validation = Validation::new(algorithm);
    validation.set_required_spec_claims(&["exp", "iss", "aud"]);
    validation.set_audience(&[audience]);
    validation.validate_exp = false;
    validation
}

/// The header (0) or the claims (1) of a token, not verified. Null if it has none.
fn unverified(token: &str, part: usize) -> Value {
    let json = token.split('.').nth(part).unwrap_or_default();
    let json = URL_SAFE_NO_PAD.decode(json).unwrap_or_default();
    serde_json::from_slice(&json).unwrap_or_default()
}

/// The claims of a token that the caller has verified.
pub fn claims_of(token: &str) -> Value {
    unverified(token, 1)
}

fn unsupported(algorithm: &str) -> AuthError {
    // The name comes from a stranger, and goes into the audit log.
    let shown = algorithm.chars().filter(char::is_ascii_graphic).take(20);
    AuthError::unauthenticated(format!(
        "the token's algorithm {} is not supported: the OIDC provider must sign with {ALGORITHMS}",
        shown.collect::<String>()
    ))
}

/// The header of a session token, or of a token that a provider may have signed.
pub fn header(token: &str) -> Result<Header, AuthError> {
    let renamed = ed25519::renamed(token, Algorithm::EdDSA).map(|it| it + ".");
    match jsonwebtoken::decode_header(renamed.as_deref().unwrap_or(token)) {
        Ok(header) if is_session(&header) && unverified(token, 1)["iss"] == SELF => Ok(header),
        // A provider would have to share the secret of an HMAC.
        Ok(header) if AlgorithmFamily::Hmac.algorithms().contains(&header.alg) => {
            Err(unsupported(&format!("{:?}", header.alg)))
        }
        Ok(header) => Ok(header),
        Err(error) => Err(match unverified(token, 0)["alg"].as_str() {
            Some(name) if name != ed25519::NAME && name.parse::<Algorithm>().is_err() => {
                unsupported(name)
            }
            _ => refused(error),
        }),
    }
}

/// Whether a token with this header can only be a session's.
pub fn is_session(header: &Header) -> bool {
    header.alg == Algorithm::HS256
}

/// A session token. `id` is a random value; `expires_at` is cut to whole seconds.
pub fn issue_session(
    key: &Secret,
    (user, epoch): (&str, Uuid),
    id: Uuid,
    expires_at: Timestamp,
) -> Result<Secret, AuthError> {
    sign_session(key, (user, epoch), id, expires_at, None)
}

/// A session token for an OIDC identity, whose ID token `signer` has signed.
pub fn issue_oidc_session(
    key: &Secret,
    (subject, signer, profile): (Subject, KeyFingerprint, Profile),
    id: Uuid,
    expires_at: Timestamp,
) -> Result<Secret, AuthError> {
    let Subject { name, roles, .. } = subject;
    let count = roles.len();
    let oidc = OidcClaims {
        roles,
        key: signer,
        profile,
    };
    let token = sign_session(key, (&name, Uuid::nil()), id, expires_at, Some(oidc))?;
    if COOKIE_TOKEN_BYTES < token.expose().len() {
        return Err(AuthError::unauthenticated(format!(
            "the {count} roles of {name} do not fit into a cookie: have the OIDC provider send only those for this service"
        )));
    }
    Ok(token)
}

fn sign_session(
    key: &Secret,
    (user, epoch): (&str, Uuid),
    id: Uuid,
    expires_at: Timestamp,
    oidc: Option<OidcClaims>,
) -> Result<Secret, AuthError> {
    jwt_crypto::install();
    let claims = SessionClaims {
        iss: SELF.into(),
        aud: SELF.into(),
        sub: user.to_owned(),
        exp: expires_at.0 / 1000,
        jti: id,
        epoch,
        oidc,
    };
    EncodingKey::from_secret(key.expose().as_bytes())
        .and_then(|key| jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, &key))
        .map(Secret::from)
        .map_err(|error| AuthError::Failed(Code::Internal, format!("signing a token: {error}")))
}

pub fn verify_session(key: Option<&Secret>, token: &str) -> Result<Proof, AuthError> {
    let key = key.ok_or_else(wrong_signature)?;
    let key = DecodingKey::from_secret(key.expose().as_bytes()).map_err(refused)?;
    let mut validation = validation(Algorithm::HS256, SELF);
    validation.set_issuer(&[SELF]);
    let decoded = jsonwebtoken::decode::<SessionClaims>(token, &key, &validation);
    let claims = decoded.map_err(refused)?.claims;
    let expires_at = Timestamp(claims.exp.saturating_mul(1000));
    Ok(match claims.oidc {
        None => Proof::Session {
            user: claims.sub,
            epoch: claims.epoch,
            id: claims.jti,
            expires_at,
        },
        Some(OidcClaims {
            roles,
            key,
            profile,
        }) => Proof::Oidc {
            subject: Arc::new(Subject {
                name: claims.sub,
                roles,
                limits: Quota::default(),
            }),
            expires_at,
            key,
            session: Some(claims.jti),
            profile,
        },
    })
}

/// Checks what only ID tokens have. The caller verifies the token's signature.
pub fn check_id_token(token: &str, client_id: &str, nonce: &str) -> Result<(), AuthError> {
    let claims = unverified(token, 1);
    if claims["nonce"] != nonce {
        return Err(AuthError::unauthenticated(
            "the ID token belongs to another login: its nonce does not match",
        ));
    }
    if claims.get("azp").is_some_and(|party| party != client_id) {
        return Err(AuthError::unauthenticated(
            "the ID token was issued to another client",
        ));
    }
    Ok(())
}

/// A provider's public signing key.
struct SigningKey {
    id: Option<String>,
    /// The algorithm that the key is limited to.
    algorithm: Option<String>,
    key: DecodingKey,
    fingerprint: KeyFingerprint,
}

/// A provider's public signing keys.
#[derive(Default)]
pub struct KeySet(Vec<SigningKey>);

impl KeySet {
    /// The usable keys of a JWKS document. Symmetric keys are not: the document is public. None if it is no key
    /// set (RFC 7517), such as an error in JSON.
    pub fn parse(document: &Value) -> Option<Self> {
        let keys = document["keys"].as_array()?;
        if !keys.is_empty() && !keys.iter().any(|key| key["kty"].is_string()) {
            return None;
        }
        let keys = keys.iter().filter_map(|written| {
            let jwk = Jwk::deserialize(written).ok()?;
            let key = DecodingKey::from_jwk(&jwk).ok()?;
            let signs = matches!(
                jwk.common.public_key_use,
                None | Some(PublicKeyUse::Signature)
            );
            let fields = ["kid", "alg", "n", "e", "x", "y"].map(|name| written[name].to_string());
            (signs && key.family() != AlgorithmFamily::Hmac).then(|| SigningKey {
                id: jwk.common.key_id,
                algorithm: written["alg"].as_str().map(|name| match name {
                    ed25519::NAME => format!("{:?}", Algorithm::EdDSA),
                    name => name.to_owned(),
                }),
                key,
                fingerprint: Sha256::digest(fields.join(",")).into(),
            })
        });
        Some(Self(keys.collect()))
    }

    /// Whether the key that the header names is among these.
    pub fn knows(&self, header: &Header) -> bool {
        self.named_by(header).next().is_some()
    }

    /// Whether this very key is among these. Its id does not tell: ids are optional, and providers reuse them.
    pub fn contains(&self, fingerprint: &KeyFingerprint) -> bool {
        self.0.iter().any(|key| key.fingerprint == *fingerprint)
    }

    fn named_by(&self, header: &Header) -> impl Iterator<Item = &SigningKey> {
        self.0
            .iter()
            .filter(|key| header.kid.is_none() || key.id == header.kid)
    }

    /// Verifies a provider's token. Keys and key URLs in its header are ignored.
    pub fn verify(
        &self,
        options: &OidcOptions,
        header: &Header,
        token: &str,
        now: Timestamp,
    ) -> Result<Proof, AuthError> {
        let validation = validation(header.alg, &options.audience);
        let used = format!("{:?}", header.alg);
        let fits = |key: &&SigningKey| key.algorithm.as_ref().is_none_or(|name| *name == used);
        for signer in self.named_by(header).filter(fits) {
            match ed25519::decode(token, &signer.key, &validation) {
                Ok(claims) => return proof_of(options, &claims, signer.fingerprint, now),
                Err(error) => match error.kind() {
                    ErrorKind::InvalidSignature | ErrorKind::InvalidAlgorithm => {}
                    _ => return Err(refused(error)),
                },
            }
        }
        Err(wrong_signature())
    }
}

/// The error for a token that none of the known keys has signed.
pub fn wrong_signature() -> AuthError {
    refused(ErrorKind::InvalidSignature.into())
}

fn proof_of(
    options: &OidcOptions,
    claims: &Value,
    key: KeyFingerprint,
    now: Timestamp,
) -> Result<Proof, AuthError> {
    let missing = |claim: &str| refused(ErrorKind::MissingRequiredClaim(claim.to_owned()).into());
    let time = |claim| {
        let seconds = claims[claim].as_f64().ok_or_else(|| missing(claim))?;
        Ok::<_, AuthError>(Timestamp((seconds * 1000.0) as i64))
    };
    if !claims["iss"]
        .as_str()
        .is_some_and(|issuer| options.is_issuer(issuer))
    {
        return Err(refused(ErrorKind::InvalidIssuer.into()));
    }
    if claims.get("nbf").is_some() && now.0 + CLOCK_SKEW < time("nbf")?.0 {
        return Err(AuthError::unauthenticated("the token is not valid yet"));
    }
    let name = claims::name(claims, &options.user_claim)?;
    let subject = Subject {
        name: name.ok_or_else(|| missing(&options.user_claim))?,
        roles: claims::roles(claims, &options.roles_claim),
        limits: Quota::default(),
    };
    Ok(Proof::Oidc {
        subject: Arc::new(subject),
        expires_at: time("exp")?,
        key,
        session: None,
        profile: Profile::of_token(claims, &options.roles_claim),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_session_token_verifies_only_unchanged_and_under_its_key() {
        let (key, id) = (Secret::from("k".repeat(64)), Uuid::from_u128(7));
        let token = issue_session(&key, ("ada", Uuid::nil()), id, Timestamp(5_999)).unwrap();
        let token = token.expose();
        let expected = Proof::Session {
            user: "ada".into(),
            epoch: Uuid::nil(),
            id,
            expires_at: Timestamp(5_000),
        };
        assert_eq!(verify_session(Some(&key), token), Ok(expected));
        assert!(verify_session(Some(&"l".repeat(64).into()), token).is_err());
        assert!(verify_session(None, token).is_err());
        for at in 0..token.len() - 1 {
            let other = if &token[at..=at] == "A" { "B" } else { "A" };
            let changed = format!("{}{other}{}", &token[..at], &token[at + 1..]);
            assert!(verify_session(Some(&key), &changed).is_err(), "{at}");
        }
    }

    #[test]
    fn an_oidc_session_keeps_the_name_the_roles_and_the_key_if_they_fit_a_cookie() {
        let (key, id) = (Secret::from("k".repeat(64)), Uuid::from_u128(7));
        let ada = |roles: usize| Subject {
            name: "oidc:ada".into(),
            roles: (0..roles).map(|n| format!("{n:036}")).collect(),
            limits: Quota::default(),
        };
        let issue = |roles| {
            issue_oidc_session(
                &key,
                (ada(roles), [255; 32], Profile::default()),
                id,
                Timestamp(5_000),
            )
        };
        let expected = Proof::Oidc {
            subject: Arc::new(ada(60)),
            expires_at: Timestamp(5_000),
            key: [255; 32],
            session: Some(id),
            profile: Profile::default(),
        };
        let token = issue(60).unwrap();
        assert_eq!(verify_session(Some(&key), token.expose()), Ok(expected));
        let refusal = issue(100).unwrap_err().to_string();
        assert!(refusal.contains("100 roles of oidc:ada"), "{refusal}");
    }

    #[test]
    fn an_id_token_needs_the_nonce_of_its_login_and_no_other_client() {
        for (claims, is_accepted) in [
            (json!({"nonce": "n"}), true),
            (json!({"nonce": "n", "azp": "console"}), true),
            (json!({"nonce": "n", "azp": "other"}), false),
            (json!({"nonce": "m"}), false),
            (json!({}), false),
        ] {
            let token = format!("e30.{}.", URL_SAFE_NO_PAD.encode(claims.to_string()));
            let checked = check_id_token(&token, "console", "n");
            assert_eq!(checked.is_ok(), is_accepted, "{claims}");
        }
    }

    #[test]
    fn claims_give_the_name_and_the_roles() {
        let mut options = OidcOptions::new("https://id.example/", "log");
        options.roles_claim = "realm.roles".into();
        let claims = json!({"iss": "https://id.example", "sub": "admin", "exp": 9,
            "realm": {"roles": ["Viewer", "no\trole", 1]}});
        let Ok(Proof::Oidc {
            subject,
            expires_at,
            ..
        }) = proof_of(&options, &claims, [0; 32], Timestamp(0))
        else {
            panic!("refused");
        };
        assert_eq!(
            (subject.name.as_str(), expires_at),
            ("oidc:admin", Timestamp(9_000))
        );
        assert_eq!(subject.roles, ["viewer"]);
        for (claim, value) in [
            ("iss", json!("https://id.example.org")),
            ("sub", json!("a\nb")),
            ("exp", json!("9")),
            ("nbf", json!(61)),
        ] {
            let mut claims = claims.clone();
            claims[claim] = value;
            assert!(
                proof_of(&options, &claims, [0; 32], Timestamp(0)).is_err(),
                "{claim}"
            );
        }
    }

    #[test]
    fn an_unsupported_algorithm_is_named() {
        let encoded = |part: Value| URL_SAFE_NO_PAD.encode(part.to_string());
        let claims = encoded(json!({"iss": "https://id.example"}));
        let header_of = |name| header(&format!("{}.{claims}.AA", encoded(json!({"alg": name}))));
        for name in ["ES512", "ES256K", "Ed448", "none", "HS256", "HS512"] {
            let error = header_of(name).unwrap_err().to_string();
            let expected = format!("algorithm {name} is not supported");
            assert!(error.contains(&expected), "{error}");
        }
        assert_eq!(header_of("PS384").unwrap().alg, Algorithm::PS384);
        let error = header("nonsense").unwrap_err().to_string();
        assert!(error.contains("nor a signed JWT"), "{error}");
    }

    #[test]
    fn a_symmetric_key_of_a_provider_is_never_used() {
        let keys =
            KeySet::parse(&json!({"keys": [{"kty": "oct", "k": "c2VjcmV0", "kid": "a"}, 1]}));
        assert!(!keys.unwrap().knows(&Header::new(Algorithm::HS384)));
    }

    #[test]
    fn only_a_key_set_can_withdraw_keys() {
        assert!(KeySet::parse(&json!({"keys": []})).is_some());
        for document in [
            json!({"error": "temporarily_unavailable"}),
            json!({"keys": null}),
            json!({"keys": [{"error": "timeout"}]}),
            json!([]),
        ] {
            assert!(KeySet::parse(&document).is_none(), "{document}");
        }
    }
}
