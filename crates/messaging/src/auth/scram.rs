//! Logging in with SCRAM. The user name is the id of an API key, and the password is the key.

use std::sync::Arc;

use super::{Authenticated, Logins, random_hex};
use pilgrimage_core::auth::scram::{Challenge, Hash, Opening};
use pilgrimage_core::auth::{AuthError, Proof};
use pilgrimage_core::tasks::boxed;

/// A login that waits for the client's final message.
pub struct ScramLogin {
    challenge: Challenge,
    proof: Arc<Proof>,
    user: String,
}

impl ScramLogin {
    /// Takes the client's first message, and returns the server's.
    ///
    /// An unknown id fails at once. Ids are random, so this does not help to find one.
    #[boxed]
    pub async fn start(
        Logins { access, .. }: Logins<'_>,
        hash: Hash,
        message: &str,
    ) -> Result<(String, Self), AuthError> {
        access.refuse_if_behind()?;
        let opening = Opening::parse(message)?;
        let (id, random) = (opening.name, random_hex::<16>());
        let started = access.with_directory(|directory| {
            let (key, verifiers) = directory.scram_key(id)?;
            let (message, challenge) = opening.challenge(hash, verifiers, id.as_bytes(), &random);
            let login = Self {
                challenge,
                proof: Arc::new(key.proof(id)),
                user: key.user.clone(),
            };
            Ok((message, login))
        });
        started.await
    }

    /// The user whom the client claims to be.
    pub fn user(&self) -> &str {
        &self.user
    }

    /// Takes the client's final message, and returns the server's.
    pub fn finish(
        self,
        Logins { access, from }: Logins<'_>,
        message: &str,
    ) -> Result<(String, Authenticated), AuthError> {
        access.refuse_if_behind()?;
        let message = self.challenge.verify(message)?;
        let user = Authenticated::new(access, &access.directory(), self.proof, Some(from))?;
        Ok((message, user))
    }
}
