//! From credentials to a caller: passwords, tokens, keys and certificates; logging in and out.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quick_cache::sync::Cache;
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::oidc::Provider;
use super::{Access, AuditEvent, Authenticated, SingleSignOn};
use pilgrimage_api::v1::{PasswordChange, Session};
use pilgrimage_core::auth::directory::{KEY_PREFIX, UserChange};
use pilgrimage_core::auth::{
    AuthError, AuthMethod, Directory, Proof, Subject, browser_token, token,
};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Secret, Timestamp};

const SESSION_TTL: Duration = Duration::from_secs(12 * 3600);
const CACHED_PROOFS: usize = 10_000;
const WRONG_PASSWORD: &str = "the user name or the password is wrong";

/// Credentials that were verified, by their salted hash. Only the expensive part is cached: whether a proof
/// still holds is checked on every use.
pub(super) struct ProofCache {
    salt: Uuid,
    proofs: Cache<[u8; 32], Arc<Proof>>,
}

impl Default for ProofCache {
    fn default() -> Self {
        Self {
            salt: Uuid::new_v4(),
            proofs: Cache::new(CACHED_PROOFS),
        }
    }
}

impl ProofCache {
    fn key(&self, fields: &[&[u8]]) -> [u8; 32] {
        let mut hash = Sha256::new().chain_update(self.salt);
        for field in fields {
            hash.update((field.len() as u32).to_le_bytes());
            hash.update(field);
        }
        hash.finalize().into()
    }
}

/// What failed logins are counted by. One IPv6 client has a whole /64.
fn network(address: SocketAddr) -> IpAddr {
    match address.ip().to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        ip => ip,
    }
}

impl Access {
    /// The caller for a cached proof that still holds.
    fn cached(self: &Arc<Self>, key: &[u8; 32], from: Option<SocketAddr>) -> Option<Authenticated> {
        let proof = self.proofs.proofs.get(key)?;
        Authenticated::new(self, &self.directory(), proof, from).ok()
    }

    /// Verifies a session token, an API key or an OIDC token.
    pub async fn authenticate_token(
        self: &Arc<Self>,
        token: &str,
        from: Option<SocketAddr>,
    ) -> Result<Authenticated, AuthError> {
        self.refuse_if_behind()?;
        let cache = &self.proofs;
        let key = cache.key(&[token.as_bytes()]);
        if let Some(user) = self.cached(&key, from) {
            return Ok(user);
        }
        let user = self.verify_token(token, from).await?;
        cache.proofs.insert(key, user.proof().clone());
        Ok(user)
    }

    fn oidc_provider(&self) -> Option<&Provider> {
        self.enabled.get()?.oidc.as_deref()
    }

    /// Who `proof` stands for, if it has neither expired nor been revoked, here or by the OIDC provider.
    pub(super) fn resolve_proof<'a>(
        &self,
        directory: &'a Directory,
        proof: &'a Proof,
    ) -> Result<&'a Arc<Subject>, AuthError> {
        if let Some(provider) = self.oidc_provider() {
            provider.check_key(proof)?;
        }
        directory.resolve(proof, self.node.now())
    }

    #[boxed]
    async fn verify_token(
        self: &Arc<Self>,
        token: &str,
        from: Option<SocketAddr>,
    ) -> Result<Authenticated, AuthError> {
        if token.starts_with(browser_token::PREFIX) {
            return Err(browser_token::misplaced());
        }
        let header = match token.starts_with(KEY_PREFIX) {
            true => None,
            false => Some(token::header(token)?),
        };
        if let Some((header, provider)) = header.as_ref().zip(self.oidc_provider())
            && !token::is_session(header)
        {
            let proof = provider.verify(header, token, self.node.now()).await?;
            return Authenticated::new(self, &self.directory(), proof.into(), from);
        }
        let verify = |directory: &Directory| match header {
            Some(_) => token::verify_session(directory.signing_key.as_ref(), token),
            None => directory.verify_key(token),
        };
        let proof = Arc::new(self.with_directory(verify).await?);
        self.look_for_oidc_key(&proof).await?;
        self.with_directory(|directory| Authenticated::new(self, directory, proof.clone(), from))
            .await
    }

    /// For an OIDC identity in one of our own tokens, which another node may have issued.
    pub(super) async fn look_for_oidc_key(
        self: &Arc<Self>,
        proof: &Proof,
    ) -> Result<(), AuthError> {
        let (provider, otherwise) = match proof {
            Proof::Oidc { session: None, .. } => {
                (self.oidc_provider(), "this node does not use OIDC")
            }
            Proof::Oidc { .. } => (
                SingleSignOn::of(self).and(self.oidc_provider()),
                "this node does not use single sign-on",
            ),
            _ => return Ok(()),
        };
        let provider = provider.ok_or_else(|| AuthError::unauthenticated(otherwise))?;
        provider.look_for_key(proof).await;
        Ok(())
    }

    /// The caller whose verified client certificate has this common name.
    pub(crate) async fn authenticate_certificate(
        self: &Arc<Self>,
        name: &str,
        from: SocketAddr,
    ) -> Result<Authenticated, AuthError> {
        self.refuse_if_behind()?;
        let proof = Arc::new(Proof::Certificate {
            user: name.to_owned(),
        });
        self.with_directory(|directory| {
            Authenticated::new(self, directory, proof.clone(), Some(from))
        })
        .await
    }

    /// Verifies a name and a password.
    pub async fn authenticate_password(
        self: &Arc<Self>,
        name: &str,
        password: &Secret,
        from: Option<SocketAddr>,
    ) -> Result<Authenticated, AuthError> {
        self.refuse_if_behind()?;
        let cache = &self.proofs;
        let key = cache.key(&[name.as_bytes(), password.expose().as_bytes()]);
        // A connection that has shown the password goes on while others from its address are throttled. For all
        // others the throttle comes before the cache, or cache hits would be a way to guess at full speed.
        let connection = from.map(|from| from.to_string()).unwrap_or_default();
        let connection_key = cache.key(&[&key, connection.as_bytes(), &[]]);
        if let Some(user) = self.cached(&connection_key, from) {
            return Ok(user);
        }
        let user = self.verify_password(&key, name, password, from).await?;
        cache.proofs.insert(connection_key, user.proof().clone());
        Ok(user)
    }

    #[boxed]
    async fn verify_password(
        self: &Arc<Self>,
        key: &[u8; 32],
        name: &str,
        password: &Secret,
        from: Option<SocketAddr>,
    ) -> Result<Authenticated, AuthError> {
        let (cache, passwords) = (&self.proofs, &self.passwords);
        let attempt = (from.map(network), cache.key(&[name.as_bytes()]));
        passwords.admit(&attempt)?;
        if let Some(user) = self.cached(key, from) {
            return Ok(user);
        }
        let hasher = passwords.turn(&attempt).await?;
        // A client that opens many connections at once pays for one hash.
        if let Some(user) = self.cached(key, from) {
            return Ok(user);
        }
        let directory = self.latest_directory().await;
        let stored = directory.user(name).ok();
        let hash = stored.and_then(|user| user.password_hash.clone());
        let is_right = passwords.verify(hasher, &attempt, password, hash).await?;
        let stored = stored
            .filter(|_| is_right)
            .ok_or_else(|| AuthError::unauthenticated(WRONG_PASSWORD))?;
        let proof = Arc::new(Proof::Password {
            user: name.to_owned(),
            epoch: stored.epoch,
        });
        cache.proofs.insert(*key, proof.clone());
        Authenticated::new(self, &self.directory(), proof, from)
    }

    /// Verifies a password, audits the attempt, and returns a session.
    #[boxed]
    pub async fn login_from(
        self: &Arc<Self>,
        username: &str,
        password: &Secret,
        from: Option<SocketAddr>,
    ) -> Result<Session, AuthError> {
        let user = self.authenticate_password(username, password, from).await;
        let session = user.and_then(|user| {
            self.quotas.admit_login(user.name())?;
            self.issue_session(user.proof())
        });
        self.audit(AuditEvent {
            event: "login",
            principal: self.known_user(username),
            address: from,
            action: "login".into(),
            result: if session.is_ok() {
                "success"
            } else {
                "failure"
            },
            detail: session.as_ref().err().map(ToString::to_string),
        });
        session
    }

    /// `name`, if it is a user's. Any other may be a password in the wrong field, and must not be recorded.
    pub(crate) fn known_user(&self, name: &str) -> Option<String> {
        self.directory().user(name).ok().map(|_| name.to_owned())
    }

    /// How long a login lasts.
    pub fn session_ttl(&self) -> Duration {
        let enabled = self.enabled.get();
        enabled
            .and_then(|enabled| enabled.session_ttl)
            .unwrap_or(SESSION_TTL)
    }

    /// When a session that starts now ends, in whole seconds.
    pub(super) fn session_expiry(&self) -> Timestamp {
        let seconds = self.session_ttl().as_secs().min(u32::MAX.into()) as i64;
        Timestamp(((self.node.now().0 + 999) / 1000 + seconds) * 1000)
    }

    fn issue_session(&self, proof: &Proof) -> Result<Session, AuthError> {
        let directory = self.directory();
        let (Proof::Password { user, epoch }, Some(key)) = (proof, &directory.signing_key) else {
            return Err(AuthError::unauthenticated(WRONG_PASSWORD));
        };
        let expires_at = self.session_expiry();
        Ok(Session {
            token: token::issue_session(key, (user, *epoch), Uuid::new_v4(), expires_at)?,
            expires_at: expires_at.rfc3339(),
        })
    }
}

impl Authenticated {
    /// The time until the caller's credentials expire, if they do.
    pub fn lifetime(&self) -> Option<Duration> {
        let expires_at = self.expires_at()?;
        let left = expires_at.0.saturating_sub(self.access.node.now().0);
        Some(Duration::from_millis(left.try_into().unwrap_or(0)))
    }

    /// Ends the session that this handle was authenticated with.
    #[boxed]
    pub async fn logout(&self) -> Result<(), AuthError> {
        if self.proof().method() != AuthMethod::Session {
            return Ok(());
        }
        let access = &self.access;
        let edit = access.edit_directory(|directory| {
            let (now, cutoff) = (access.node.now(), access.node.clock().cutoff());
            let mut writes = directory.end_oidc_session(self.proof(), cutoff);
            writes.extend(directory.end_session(self.proof(), (now, cutoff), Uuid::new_v4()));
            Ok((writes, ()))
        });
        edit.await?;
        access.audit(self.event("logout", "logout".into(), "success"));
        Ok(())
    }

    /// Changes the caller's own password, which ends all of the caller's sessions.
    #[boxed]
    pub async fn change_password(&self, change: &PasswordChange) -> Result<(), AuthError> {
        let (access, name) = (&self.access, self.name());
        let verified = access.authenticate_password(name, &change.current_password, self.address());
        let verified = verified.await.map_err(|error| match error {
            AuthError::Unauthenticated(_) => {
                AuthError::Forbidden("the current password is wrong".into())
            }
            error => error,
        })?;
        let change = UserChange {
            password_hash: Some(access.passwords.hash(&change.password).await?),
            ..UserChange::default()
        };
        let edit = access.edit_directory(|directory| {
            // An admin may have deleted the user or reset the password meanwhile.
            let now = access.node.now();
            directory.resolve(verified.proof(), now)?;
            let (write, _) = directory.put_user(name, change.clone(), now, Uuid::new_v4())?;
            Ok((vec![write], ()))
        });
        edit.await?;
        access.audit(self.event("change", "change own password".into(), "success"));
        Ok(())
    }
}
