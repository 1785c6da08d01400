//! API keys that sign SQS requests. Verifying a signature needs the secret, so it is stored, as a webhook's is.

use std::sync::Arc;
use std::time::Duration;

use super::{Access, Authenticated, Logins};
use pilgrimage_core::auth::AuthError;
use pilgrimage_core::auth::directory::{self, Directory, KeyRecord, SigningSecret};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Code, Secret, Timestamp};
use pilgrimage_metadata::data_keys::STATE;

/// Secrets that one metadata command encrypts.
const AT_ONCE: usize = 100;
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// Binds a ciphertext to its key.
fn context(id: &str) -> String {
    format!("access-key/{id}")
}

fn no_master_key() -> AuthError {
    AuthError::Failed(
        Code::NotReady,
        "this node lacks the master key for the secrets of access keys".into(),
    )
}

fn unknown_key(id: &str) -> AuthError {
    // A longer one may be a secret in the wrong field.
    let shown = if id.len() <= 20 { id } else { "with this id" };
    AuthError::unauthenticated(format!(
        "there is no access key {shown}; create one with `pilgrimage api-key create --access-key`"
    ))
}

/// A current access key that a request names, before its signature is verified.
pub struct ClaimedKey {
    id: String,
    user: Authenticated,
}

impl ClaimedKey {
    /// The name of the user whose key it is.
    pub fn user_name(&self) -> &str {
        self.user.name()
    }

    /// Cluster time, for the signature's age.
    pub fn now(&self) -> Timestamp {
        self.user.access.node.now()
    }

    /// The caller, if `check` accepts the signature under one of the key's secrets.
    pub async fn verify<E: From<AuthError>>(
        self,
        check: impl Fn(&str) -> Result<(), E>,
    ) -> Result<Authenticated, E> {
        let access = &self.user.access;
        if let Ok(user) = self.verify_in(&access.directory(), &check) {
            return Ok(user);
        }
        // Another node may have rotated the key a moment ago.
        let latest = access.latest_directory().await;
        self.verify_in(&latest, &check)
    }

    fn verify_in<E: From<AuthError>>(
        &self,
        directory: &Directory,
        check: &impl Fn(&str) -> Result<(), E>,
    ) -> Result<Authenticated, E> {
        let (access, id) = (&self.user.access, self.id.as_str());
        let key = directory.keys.get(id).ok_or_else(|| unknown_key(id))?;
        let mut refusal = None;
        for version in key.versions() {
            let Some(stored) = &version.signing else {
                continue;
            };
            let secret = access.open_secret(id, stored).ok_or_else(no_master_key)?;
            match check(secret.expose()) {
                Ok(()) => {
                    let proof = Arc::new(key.proof(id, version));
                    return Ok(Authenticated::new(
                        access,
                        directory,
                        proof,
                        self.user.address(),
                    )?);
                }
                Err(error) => refusal = Some(error),
            }
        }
        Err(refusal.unwrap_or_else(|| unknown_key(id).into()))
    }
}

impl Logins<'_> {
    /// With a signature by the access key `id`.
    pub async fn access_key(self, id: &str) -> Result<ClaimedKey, AuthError> {
        let access = self.access;
        access.refuse_if_behind()?;
        access
            .with_directory(|directory| {
                let key = directory.keys.get(id).filter(|key| key.signing.is_some());
                let proof = key
                    .map(|key| key.proof(id, key))
                    .ok_or_else(|| unknown_key(id))?;
                Ok(ClaimedKey {
                    id: id.to_owned(),
                    user: Authenticated::new(access, directory, proof.into(), Some(self.from))?,
                })
            })
            .await
    }
}

impl Access {
    fn open_secret(&self, id: &str, stored: &SigningSecret) -> Option<Secret> {
        match stored {
            SigningSecret::Plain(secret) => Some(secret.clone()),
            SigningSecret::Encrypted(text) => {
                let bytes = self
                    .node
                    .secrets_key(&self.node.store().catalog())?
                    .open(text, &context(id))?;
                Some(str::from_utf8(&bytes).ok()?.into())
            }
        }
    }

    fn seal_secret(&self, id: &str, secret: &str) -> Result<SigningSecret, AuthError> {
        let catalog = self.node.store().catalog();
        if catalog.get(STATE).is_none() {
            return Ok(SigningSecret::Plain(secret.into()));
        }
        let text = self
            .node
            .secrets_key(&catalog)
            .and_then(|key| key.wrap(None, secret.as_bytes(), &context(id)));
        text.map(SigningSecret::Encrypted).ok_or_else(no_master_key)
    }

    /// Encrypts the plain secrets of a key, including the replaced ones.
    fn seal_versions(&self, id: &str, key: &mut KeyRecord) -> Result<(), AuthError> {
        if let Some(SigningSecret::Plain(secret)) = &key.signing {
            key.signing = Some(self.seal_secret(id, secret.expose())?);
        }
        key.replaced
            .iter_mut()
            .try_for_each(|it| self.seal_versions(id, it))
    }

    /// Turns a new API key into an access key. It loses its hashes, so the stored secret opens no other protocol.
    #[boxed]
    pub(super) async fn make_access_key(
        &self,
        id: &str,
        secret: &str,
        record: &mut KeyRecord,
    ) -> Result<(), AuthError> {
        self.node
            .create_secrets_key()
            .await
            .map_err(|it| AuthError::Failed(it.code(), it.to_string()))?;
        (record.hash, record.scram, record.signing) =
            (String::new(), None, Some(self.seal_secret(id, secret)?));
        Ok(())
    }

    /// Encrypts the secrets that were stored before encryption at rest was switched on.
    #[boxed]
    pub async fn encrypt_access_keys(self: Arc<Self>) {
        let encrypt = |directory: &Directory| {
            let writes = directory.plain_secrets().take(AT_ONCE).map(|(id, key)| {
                let mut key = key.clone();
                self.seal_versions(id, &mut key)?;
                Ok(directory::put(&format!("key/{id}"), &key))
            });
            Ok((writes.collect::<Result<_, AuthError>>()?, ()))
        };
        let mut views = self.node.store().view();
        loop {
            if self.node.store().catalog().get(STATE).is_none()
                || self.directory().plain_secrets().next().is_none()
            {
                let Ok(()) = views.changed().await else {
                    return;
                };
            } else if self.node.create_secrets_key().await.is_err()
                || self.edit_directory(encrypt).await.is_err()
            {
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
        }
    }
}
