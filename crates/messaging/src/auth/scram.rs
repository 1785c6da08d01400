//! Logging in with SCRAM. The user name is the id of an API key, and the password is the key.

use super::{Authenticated, Logins, random_hex};
use pilgrimage_core::auth::scram::{Challenge, Hash, Opening};
use pilgrimage_core::auth::{AuthError, Directory, Proof};
use pilgrimage_core::tasks::boxed;

/// A login that waits for the client's final message.
pub struct ScramLogin {
    challenge: Challenge,
    key_id: String,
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
            let key = directory.scram_key(id)?;
            let (message, challenge) = opening.challenge(hash, id.as_bytes(), &random);
            let login = Self {
                challenge,
                key_id: id.to_owned(),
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
    pub async fn finish(
        self,
        Logins { access, from }: Logins<'_>,
        message: &str,
    ) -> Result<(String, Authenticated), AuthError> {
        access.refuse_if_behind()?;
        let finish = |directory: &Directory| {
            let (reply, proof) = self.verify(directory, message)?;
            Authenticated::new(access, directory, proof.into(), Some(from))
                .map(|user| (reply, user))
        };
        access.with_directory(finish).await
    }

    /// All secrets of a key have the same salt, so one challenge serves them all.
    fn verify(&self, directory: &Directory, message: &str) -> Result<(String, Proof), AuthError> {
        let key = directory.scram_key(&self.key_id)?;
        let mut refusal = AuthError::unauthenticated("the API key is not valid");
        for version in key.versions() {
            let Some(verifiers) = &version.scram else {
                continue;
            };
            match self.challenge.verify(verifiers, message) {
                Ok(reply) => return Ok((reply, key.proof(&self.key_id, version))),
                Err(error) => refusal = error,
            }
        }
        Err(refusal)
    }
}
