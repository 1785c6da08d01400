//! Rate limits by key, in bounded memory, and the users' quotas.

use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use quick_cache::Equivalent;
use quick_cache::sync::Cache;

use pilgrimage_core::auth::{AuthError, Rate, Subject};

/// Keys that a limiter remembers. Rarely used ones are forgotten first.
const KEYS: usize = 20_000;

pub(super) struct Limiter<K> {
    began: Instant,
    paid_until: Cache<K, Arc<AtomicU64>>,
}

impl<K: Eq + Hash> Default for Limiter<K> {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            paid_until: Cache::new(KEYS),
        }
    }
}

impl<K: Eq + Hash> Limiter<K> {
    fn now(&self) -> u64 {
        self.began.elapsed().as_nanos() as u64
    }

    /// How long `key` must wait; none if it may go on.
    pub(super) fn wait(
        &self,
        key: &(impl Hash + Equivalent<K> + ?Sized),
        rate: Rate,
    ) -> Option<Duration> {
        rate.wait(
            self.paid_until.get(key)?.load(Ordering::Relaxed),
            self.now(),
        )
    }

    pub(super) fn charge<Q>(&self, key: &Q, rate: Rate, amount: u64)
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
    {
        let Ok(paid_until) = self
            .paid_until
            .get_or_insert_with(key, || Ok::<_, std::convert::Infallible>(Arc::default()));
        let now = self.now();
        let charged = |before| Some(rate.charge(before, now, amount));
        let _ = paid_until.fetch_update(Ordering::Relaxed, Ordering::Relaxed, charged);
    }
}

/// What users have used of their quotas on this node. The limit is part of the key, so a new limit starts afresh.
#[derive(Default)]
pub(super) struct Quotas {
    requests: Limiter<(String, u64)>,
    bytes: Limiter<(String, u64)>,
    logins: Limiter<String>,
}

/// Logins of one user. Each is an audit record, and a known password costs no hash.
const LOGINS: Rate = Rate {
    per_second: 2,
    burst: Duration::from_secs(50),
};

fn quota(subject: &Subject, per_second: u64) -> ((String, u64), Rate) {
    let burst = Duration::from_secs(1);
    (
        (subject.name.clone(), per_second),
        Rate { per_second, burst },
    )
}

impl Quotas {
    /// Counts one request, unless the user is beyond a limit.
    pub(super) fn admit(&self, subject: &Subject) -> Result<(), AuthError> {
        let limits = [
            (&self.bytes, subject.limits.bytes_per_second, "bytes", 0),
            (
                &self.requests,
                subject.limits.requests_per_second,
                "requests",
                1,
            ),
        ];
        for (limiter, limit, unit, amount) in limits {
            let Some(limit) = limit else { continue };
            let (key, rate) = quota(subject, limit);
            if let Some(wait) = limiter.wait(&key, rate) {
                let name = &subject.name;
                let detail =
                    format!("user {name} is limited to {limit} {unit} per second on this node");
                return Err(AuthError::Throttled(detail, wait));
            }
            limiter.charge(&key, rate, amount);
        }
        Ok(())
    }

    /// Counts a successful login, unless the user has had too many.
    pub(super) fn admit_login(&self, user: &str) -> Result<(), AuthError> {
        if let Some(wait) = self.logins.wait(user, LOGINS) {
            let detail = "too many logins; use a session token for many requests, or an API key";
            return Err(AuthError::Throttled(detail.into(), wait));
        }
        self.logins.charge(user, LOGINS, 1);
        Ok(())
    }

    /// Counts bytes, and says how long a stream should pause after them.
    pub(super) fn count_bytes(&self, subject: &Subject, bytes: u64) -> Option<Duration> {
        let (key, rate) = quota(subject, subject.limits.bytes_per_second?);
        self.bytes.charge(&key, rate, bytes);
        self.bytes.wait(&key, rate)
    }
}
