//! Argon2id within bounds of memory and CPU, and the throttling of failed attempts.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use argon2::Argon2;
use argon2::password_hash::phc::PasswordHash;
use argon2::password_hash::{PasswordHasher, PasswordVerifier};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::limiter::Limiter;
use pilgrimage_core::auth::{AuthError, Rate, names};
use pilgrimage_core::types::memory::MemoryPlan;
use pilgrimage_core::types::{Code, Secret};

/// Most hashes at once, however many cores there are: each takes 19 MiB.
const HASHERS: usize = 4;
/// Most requests that wait for a hasher.
const WAITING: usize = 64;

/// Failures for one account from one address, after which that pair is refused.
const PER_PAIR: Rate = Rate {
    per_second: 1,
    burst: Duration::from_secs(10),
};
/// Failures from one address, after which it is refused.
const PER_ADDRESS: Rate = Rate {
    per_second: 5,
    burst: Duration::from_secs(10),
};
/// Failures for one account, after which its attempts are delayed. Refusing them would lock its owner out.
const PER_ACCOUNT: Rate = Rate {
    per_second: 1,
    burst: Duration::from_secs(20),
};
const ACCOUNT_DELAY: Duration = Duration::from_secs(1);

/// Where an attempt comes from, and the hash of the name that it gives.
pub(super) type Attempt = (Option<IpAddr>, [u8; 32]);

pub(super) struct Passwords {
    waiting: Semaphore,
    hashers: Arc<Semaphore>,
    pairs: Limiter<Attempt>,
    addresses: Limiter<Option<IpAddr>>,
    accounts: Limiter<[u8; 32]>,
}

impl Passwords {
    pub(super) fn new(memory: MemoryPlan) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            waiting: Semaphore::new(WAITING),
            hashers: Arc::new(Semaphore::new(
                (cores / 2).clamp(1, memory.concurrency(19 << 20, HASHERS)),
            )),
            pairs: Limiter::default(),
            addresses: Limiter::default(),
            accounts: Limiter::default(),
        }
    }
}

fn too_many_failures(wait: Option<Duration>) -> Result<(), AuthError> {
    let detail = "too many failed logins; try again shortly";
    wait.map_or(Ok(()), |wait| {
        Err(AuthError::Throttled(detail.into(), wait))
    })
}

fn failed(error: impl std::fmt::Display) -> AuthError {
    AuthError::Failed(Code::Internal, format!("hashing a password: {error}"))
}

/// Runs `work` on a blocking thread, which keeps the permit even if the caller goes away.
async fn blocking<T: Send + 'static>(
    hasher: OwnedSemaphorePermit,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, AuthError> {
    let running = tokio::task::spawn_blocking(move || {
        let _hasher = hasher;
        work()
    });
    running.await.map_err(failed)
}

impl Passwords {
    async fn hasher(&self) -> Result<OwnedSemaphorePermit, AuthError> {
        let _waiting = self.waiting.try_acquire().map_err(|_| {
            let detail = "too many passwords are being checked; try again shortly";
            AuthError::Throttled(detail.into(), Duration::from_secs(1))
        })?;
        self.hashers.clone().acquire_owned().await.map_err(failed)
    }

    /// The hash of a new password, with the crate's default cost: 19 MiB, two passes, one lane.
    pub(super) async fn hash(&self, password: &Secret) -> Result<Secret, AuthError> {
        names::password(password)?;
        let password = password.clone();
        let hash = move || Argon2::default().hash_password(password.expose().as_bytes());
        let hash: PasswordHash = blocking(self.hasher().await?, hash)
            .await?
            .map_err(failed)?;
        Ok(hash.to_string().into())
    }

    /// Refuses an address that has failed too often for this account.
    pub(super) fn admit(&self, attempt: &Attempt) -> Result<(), AuthError> {
        too_many_failures(self.pairs.wait(attempt, PER_PAIR))
    }

    /// Waits until `attempt` may hash.
    pub(super) async fn turn(&self, attempt: &Attempt) -> Result<OwnedSemaphorePermit, AuthError> {
        let admit = || too_many_failures(self.addresses.wait(&attempt.0, PER_ADDRESS));
        let hasher = async {
            admit()?;
            if self.accounts.wait(&attempt.1, PER_ACCOUNT).is_some() {
                tokio::time::sleep(ACCOUNT_DELAY).await;
            }
            let hasher = self.hasher().await?;
            admit().map(|()| hasher)
        };
        // The refusal shows that the password is not a cached one, so it counts as a guess.
        let hasher = hasher.await.inspect_err(|_| self.count_guess(attempt))?;
        // Those ahead in the queue may have failed meanwhile.
        self.admit(attempt).map(|()| hasher)
    }

    fn count_guess(&self, attempt: &Attempt) {
        if self.admit(attempt).is_ok() {
            self.pairs.charge(attempt, PER_PAIR, 1);
        }
    }

    /// Whether `password` has this hash, for an admin. Wrong guesses are limited for each account, but not in sum,
    /// because one command may change many passwords.
    pub(super) async fn compare(
        &self,
        attempt: &Attempt,
        password: &Secret,
        hash: Secret,
    ) -> Result<bool, AuthError> {
        let hasher = self.hasher().await?;
        self.admit(attempt)?;
        let password = password.clone();
        let verify = move || {
            let (argon2, password) = (Argon2::default(), password.expose().as_bytes());
            PasswordHash::new(hash.expose())
                .is_ok_and(|it| argon2.verify_password(password, &it).is_ok())
        };
        let is_right = blocking(hasher, verify).await?;
        if !is_right {
            self.count_guess(attempt);
        }
        Ok(is_right)
    }

    /// Whether `password` has this hash. Without a hash it takes as long, and fails.
    pub(super) async fn verify(
        &self,
        hasher: OwnedSemaphorePermit,
        attempt: &Attempt,
        password: &Secret,
        hash: Option<Secret>,
    ) -> Result<bool, AuthError> {
        let password = password.clone();
        let verify = move || {
            let (argon2, password) = (Argon2::default(), password.expose().as_bytes());
            match hash.and_then(|hash| PasswordHash::new(hash.expose()).ok()) {
                Some(hash) => argon2.verify_password(password, &hash).is_ok(),
                None => {
                    let _: Result<PasswordHash, _> =
                        std::hint::black_box(argon2.hash_password(password));
                    false
                }
            }
        };
        // Counted unless it succeeds: hanging up must not make a guess free.
        let mut failure = Failure(Some((self, attempt)));
        let is_right = blocking(hasher, verify).await?;
        if is_right {
            failure.0 = None;
        }
        Ok(is_right)
    }
}

/// Counts a failed attempt when it is dropped.
struct Failure<'a>(Option<(&'a Passwords, &'a Attempt)>);

impl Drop for Failure<'_> {
    fn drop(&mut self) {
        let Some((passwords, attempt @ (address, account))) = self.0 else {
            return;
        };
        passwords.count_guess(attempt);
        passwords.addresses.charge(address, PER_ADDRESS, 1);
        // No further than the threshold, so that the delay ends soon after an attack does.
        if passwords.accounts.wait(account, PER_ACCOUNT).is_none() {
            passwords.accounts.charge(account, PER_ACCOUNT, 1);
        }
    }
}
