//! The console's login at the OIDC provider: the authorization code flow with PKCE.
//!
//! The browser keeps the state of a login, so any node can finish what another has started. The node redeems the
//! code, so the provider needs no CORS, and the browser sees neither the client secret nor a token.

use std::net::SocketAddr;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Url;
use serde_json::Value;
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;
use uuid::Uuid;

use super::oidc::{Provider, causes, read_json, trusted};
use super::{Access, AuditEvent, random_hex, userinfo};
use pilgrimage_api::v1::{OidcCallback, OidcRedirect};
use pilgrimage_core::auth::sign_on::Profile;
use pilgrimage_core::auth::{AuthError, Directory, OidcOptions, Proof, Subject, token};
use pilgrimage_core::text_file;
use pilgrimage_core::types::{Code, Secret};

/// Most requests to the token endpoint at once. Callers without credentials can cause them.
const CONCURRENT_EXCHANGES: usize = 32;
/// Most bytes of a code, a verifier or a redirect URI.
const FIELD_BYTES: usize = 8192;
/// Most characters of a provider's error that are passed on.
const ERROR_CHARACTERS: usize = 300;
/// By default, nginx takes 4 KiB of response headers in all.
const PROXIED_TOKEN_BYTES: usize = 3000;
/// What RFC 6749 wants encoded in Basic credentials.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// The console as a client of the provider.
pub(super) struct Client {
    id: String,
    secret: Option<Secret>,
    exchanges: Semaphore,
}

impl Client {
    /// None if single sign-on is off.
    pub(super) fn new(options: &OidcOptions) -> Result<Option<Self>, AuthError> {
        let Some(id) = options.client_id.clone() else {
            return Ok(None);
        };
        let secret = options.client_secret_file.as_deref().map(|path| {
            let why = match text_file::read(path) {
                Ok(text) if text.trim().is_empty() => "the file is empty".to_owned(),
                Ok(text) => return Ok(Secret::from(text.trim())),
                Err(error) => error.to_string(),
            };
            let path = path.display();
            Err(AuthError::invalid(format!(
                "oidc_client_secret_file {path}: {why}"
            )))
        });
        Ok(Some(Self {
            id,
            secret: secret.transpose()?,
            exchanges: Semaphore::new(CONCURRENT_EXCHANGES),
        }))
    }
}

/// Single sign-on through one node.
pub struct SingleSignOn<'a> {
    access: &'a Arc<Access>,
    provider: &'a Provider,
    client: &'a Client,
}

impl std::fmt::Debug for SingleSignOn<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SingleSignOn({})", self.client.id)
    }
}

fn digest(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(text))
}

/// The nonce follows from the verifier, so a stolen code is useless even if the provider ignores PKCE.
fn nonce(verifier: &str) -> String {
    digest(&format!("nonce {verifier}"))
}

fn unavailable(detail: String) -> AuthError {
    AuthError::Failed(Code::NotReady, detail)
}

fn endpoint(discovery: &Value, name: &str) -> Result<Url, AuthError> {
    trusted(discovery[name].as_str().unwrap_or_default())
        .map_err(|why| unavailable(format!("the OIDC provider's {name}: {why}")))
}

/// Only the form is checked. The provider compares it with the URIs that are registered for the client.
fn check_redirect_uri(text: &str) -> Result<(), AuthError> {
    let is_page = |url: Url| matches!(url.scheme(), "http" | "https") && url.fragment().is_none();
    if FIELD_BYTES < text.len() || !Url::parse(text).is_ok_and(is_page) {
        return Err(AuthError::invalid(
            "redirect_uri must be an http or https URL without a fragment",
        ));
    }
    Ok(())
}

impl<'a> SingleSignOn<'a> {
    /// None if the node has no OIDC client.
    pub fn of(access: &'a Arc<Access>) -> Option<Self> {
        let enabled = access.enabled.get()?;
        Some(Self {
            access,
            provider: enabled.oidc.as_deref()?,
            client: enabled.oidc_client.as_ref()?,
        })
    }

    /// Where to send the browser, and what it has to keep until it is back.
    pub async fn start(&self, redirect_uri: &str) -> Result<OidcRedirect, AuthError> {
        check_redirect_uri(redirect_uri)?;
        let mut url = endpoint(&*self.provider.discovery().await?, "authorization_endpoint")?;
        let (state, verifier) = (random_hex::<16>(), random_hex::<32>());
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", &self.client.id),
            ("redirect_uri", redirect_uri),
            ("scope", &self.provider.options().scopes),
            ("state", &state),
            ("nonce", &nonce(&verifier)),
            ("code_challenge", &digest(&verifier)),
            ("code_challenge_method", "S256"),
        ]);
        Ok(OidcRedirect {
            url: url.into(),
            state,
            code_verifier: verifier.into(),
        })
    }

    /// Redeems the provider's code, and returns a session token that every node accepts.
    pub async fn finish(
        &self,
        callback: &OidcCallback,
        from: SocketAddr,
    ) -> Result<Secret, AuthError> {
        check_redirect_uri(&callback.redirect_uri)?;
        for field in [&callback.code, &callback.code_verifier] {
            if !(1..=FIELD_BYTES).contains(&field.expose().len()) {
                let detail = format!("code and code_verifier must have 1 to {FIELD_BYTES} bytes");
                return Err(AuthError::invalid(detail));
            }
        }
        let session = self.open_session(callback).await;
        self.access.audit(AuditEvent {
            event: "login",
            principal: session.as_ref().ok().map(|(name, _)| name.clone()),
            address: Some(from),
            action: "single sign-on".into(),
            result: if session.is_ok() {
                "success"
            } else {
                "failure"
            },
            detail: session.as_ref().err().map(ToString::to_string),
        });
        Ok(session?.1)
    }

    /// The user's name and the session token.
    async fn open_session(&self, callback: &OidcCallback) -> Result<(String, Secret), AuthError> {
        let (access, provider) = (self.access, self.provider);
        let tokens = self.redeem(callback).await?;
        let id_token = tokens["id_token"]
            .as_str()
            .ok_or_else(|| AuthError::unauthenticated("the OIDC provider sent no ID token"))?;
        let now = access.node.now();
        let proof = provider
            .verify_id_token(&self.client.id, id_token, now)
            .await?;
        token::check_id_token(
            id_token,
            &self.client.id,
            &nonce(callback.code_verifier.expose()),
        )?;
        let directory = access.directory();
        let mut subject = Subject::clone(directory.resolve(&proof, now)?);
        let access_token = tokens["access_token"].as_str().unwrap_or_default();
        let mut profile;
        (profile, subject.roles) = self.roles(id_token, access_token, &directory).await?;

        let (Proof::Oidc { key: signer, .. }, Some(key)) = (proof, &directory.signing_key) else {
            return Err(unavailable("this node cannot sign sessions yet".into()));
        };
        let (name, expires_at) = (subject.name.clone(), access.session_expiry());
        let id = Uuid::new_v4();
        let issue = |subject, profile| {
            token::issue_oidc_session(key, (subject, signer, profile), id, expires_at)
        };
        let session = match issue(subject.clone(), profile.clone()) {
            Ok(session) if session.expose().len() <= PROXIED_TOKEN_BYTES => session,
            _ => {
                profile.drop_unused_roles(&mut subject, &directory);
                issue(subject, profile)?
            }
        };
        Ok((name, session))
    }

    /// The user's profile and roles, from both tokens and the userinfo endpoint. It fails if some roles are unknown
    /// and an ACL could deny one of them.
    async fn roles(
        &self,
        id_token: &str,
        access_token: &str,
        directory: &Directory,
    ) -> Result<(Profile, Vec<String>), AuthError> {
        let claim = &self.provider.options().roles_claim;
        let mut sources = vec![token::claims_of(id_token)];
        sources.extend(self.access_claims(access_token));
        let user = sources[0]["sub"].clone();
        let failure = match userinfo::fetch(self.provider, access_token, &user).await {
            Ok(claims) => {
                sources.extend(claims);
                None
            }
            Err(failure) => Some(failure),
        };
        let (mut profile, roles) = Profile::read(&sources, claim);
        let userinfo_error = failure.as_ref().map(|it| it.cause.as_str());
        if profile.missing_claim.is_some() {
            tracing::warn!(
                %user,
                claim,
                userinfo_error,
                "the OIDC provider's tokens and userinfo lack the roles claim; check oidc_roles_claim and oidc_scopes"
            );
        }
        // A provider that refuses its own access token at this endpoint lists the roles in the tokens.
        let lacks_userinfo = failure
            .as_ref()
            .is_some_and(|it| !it.is_refusal || profile.missing_claim.is_some());
        if lacks_userinfo || sources.iter().any(|it| Profile::hides_roles(it, claim)) {
            profile.set_roles_unknown();
        }
        match profile.check(directory) {
            Ok(()) => Ok((profile, roles)),
            Err(_) if lacks_userinfo => {
                tracing::warn!(
                    userinfo_error,
                    "the OIDC provider's userinfo endpoint failed"
                );
                Err(unavailable(
                    "the OIDC provider's userinfo endpoint failed, so roles may be missing".into(),
                ))
            }
            Err(_) => Err(AuthError::unauthenticated(format!(
                "an ACL denies a role, and the OIDC provider did not list all of the user's roles in the claim {claim}"
            ))),
        }
    }

    /// Some providers list roles only in the access token. It counts if it is for this API. Like the ID token, it came
    /// straight from the provider's token endpoint, so a signature by a key that is not known yet hides no role.
    fn access_claims(&self, access_token: &str) -> Option<Value> {
        let (options, claims) = (self.provider.options(), token::claims_of(access_token));
        let is_ours = |audience: &Value| *audience == *options.audience;
        let is_for_api = match &claims["aud"] {
            Value::Array(audiences) => audiences.iter().any(is_ours),
            audience => is_ours(audience),
        };
        (is_for_api && options.is_issuer(claims["iss"].as_str()?)).then_some(claims)
    }

    /// The token endpoint's response.
    async fn redeem(&self, callback: &OidcCallback) -> Result<Value, AuthError> {
        let Ok(_turn) = self.client.exchanges.try_acquire() else {
            let detail = "too many logins are in progress; try again";
            return Err(AuthError::Failed(Code::Overloaded, detail.into()));
        };
        let discovery = self.provider.discovery().await?;
        let url = endpoint(&discovery, "token_endpoint")?;
        let mut request = self.provider.http.post(url);
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", callback.code.expose()),
            ("redirect_uri", callback.redirect_uri.as_str()),
            ("code_verifier", callback.code_verifier.expose()),
        ];
        let methods = discovery["token_endpoint_auth_methods_supported"].as_array();
        let takes_basic =
            methods.is_none_or(|all| all.iter().any(|it| it == "client_secret_basic"));
        match &self.client.secret {
            Some(secret) if takes_basic => {
                let encode = |text| utf8_percent_encode(text, RESERVED);
                request =
                    request.basic_auth(encode(&self.client.id), Some(encode(secret.expose())));
            }
            secret => {
                form.push(("client_id", &self.client.id));
                form.extend(secret.as_ref().map(|it| ("client_secret", it.expose())));
            }
        }
        let failed = |error: String| {
            tracing::warn!(error, "the OIDC provider's token endpoint failed");
            unavailable("the OIDC provider's token endpoint failed; the node's log says why".into())
        };
        let response = request.form(&form).send().await;
        let response = response.map_err(|error| failed(causes(&error)))?;
        let status = response.status();
        let body = read_json(&format!("its response with status {status}"), response).await;
        let body = body.map_err(failed)?;
        if status.is_success() && body.get("error").is_none() {
            return Ok(body);
        }
        let parts = ["error", "error_description"].map(|name| body[name].as_str());
        let why = Vec::from_iter(parts.into_iter().flatten()).join(": ");
        let why = String::from_iter(why.chars().take(ERROR_CHARACTERS));
        Err(AuthError::unauthenticated(format!(
            "the OIDC provider refused the login with status {}: {why}",
            status.as_u16()
        )))
    }
}
