//! Rate limits by key, in bounded memory, and the users' quotas.

use std::hash::{BuildHasher, Hash};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use foldhash::quality::RandomState;
use quick_cache::Equivalent;
use quick_cache::sync::Cache;

use pilgrimage_core::auth::{AuthError, BrowserToken, Quota, Rate, Subject};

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
        let now = self.now();
        let charged = |before| Some(rate.charge(before, now, amount));
        let _ = (self.entry(key)).try_update(Ordering::Relaxed, Ordering::Relaxed, charged);
    }

    /// Charges one use, or says how long `key` must wait. Concurrent callers cannot share the last use.
    fn take(&self, key: &K, rate: Rate) -> Option<Duration>
    where
        K: Clone,
    {
        let now = self.now();
        let charged = |before| {
            let may_go_on = rate.wait(before, now).is_none();
            may_go_on.then(|| rate.charge(before, now, 1))
        };
        let taken = (self.entry(key)).try_update(Ordering::Relaxed, Ordering::Relaxed, charged);
        rate.wait(taken.err()?, now)
    }

    fn entry<Q>(&self, key: &Q) -> Arc<AtomicU64>
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
    {
        let Ok(paid_until) = self
            .paid_until
            .get_or_insert_with(key, || Ok::<_, std::convert::Infallible>(Arc::default()));
        paid_until
    }
}

/// What users have used of their quotas on this node. The limit is part of the key, so a new limit starts afresh.
#[derive(Default)]
pub(super) struct Quotas {
    requests: Limiter<(String, u64)>,
    bytes: Limiter<(String, u64)>,
    member_data: Limiter<(String, u64)>,
    logins: Limiter<String>,
    /// What each browser token has used of its part of its issuer's quota.
    tokens: Limiter<u64>,
    hasher: RandomState,
}

/// A user, and the browser token of theirs that a request came with.
type Caller<'a> = (&'a Subject, Option<&'a BrowserToken>);

/// Logins of one user. Each is an audit record, and a known password costs no hash.
const LOGINS: Rate = Rate {
    per_second: 2,
    burst: Duration::from_secs(50),
};

/// How far a user may run ahead of a quota.
pub(super) const BURST: Duration = Duration::from_secs(1);

/// A browser token that uses more than one of this many parts of its issuer's quota yields to the other tokens.
const TOKEN_PARTS: u64 = 8;

/// The bytes of group members' data that a user may send whatever its other requests have used. The allowance
/// refills at the rate of the user's quota.
const MEMBER_DATA_BYTES: u64 = 1024 * 1024;

impl Quotas {
    /// Takes `bytes` from the user's allowance for the data of group members. False if less is left.
    pub(super) fn take_member_allowance(&self, subject: &Subject, bytes: u64) -> bool {
        let Some(per_second) = subject.limits.bytes_per_second else {
            return true;
        };
        let Some(spare) = MEMBER_DATA_BYTES.checked_sub(bytes) else {
            return false;
        };
        let burst = Duration::from_nanos(spare * 1_000_000_000 / per_second.max(1));
        let (key, rate) = (
            (subject.name.clone(), per_second),
            Rate { per_second, burst },
        );
        let is_left = self.member_data.wait(&key, rate).is_none();
        if is_left {
            self.member_data.charge(&key, rate, bytes);
        }
        is_left
    }

    /// How far a caller may run ahead of the user's quota. A caller with more room goes first, so pages cannot use up
    /// the quota of their back end, nor one page that of the others.
    pub(super) fn burst(&self, subject: &Subject, token: Option<&BrowserToken>) -> Duration {
        let Some(token) = token.filter(|_| subject.limits != Quota::default()) else {
            return BURST;
        };
        let key = self.token_key(subject, token);
        match self.tokens.wait(&key, token_rate(0)) {
            None => BURST / 2,
            Some(_) => BURST / 4,
        }
    }

    fn token_key(&self, Subject { limits, .. }: &Subject, token: &BrowserToken) -> u64 {
        let limits = (limits.requests_per_second, limits.bytes_per_second);
        (self.hasher).hash_one((token.topic_id, &token.key, token.expires_at.0, limits))
    }

    fn count_for_token(&self, (subject, token): Caller<'_>, limit: u64, amount: u64) {
        if let Some(token) = token {
            let key = self.token_key(subject, token);
            self.tokens.charge(&key, token_rate(limit), amount);
        }
    }

    /// Fails if the user is more than `burst` ahead of a limit.
    pub(super) fn check(&self, subject: &Subject, burst: Duration) -> Result<(), AuthError> {
        let Subject { name, limits, .. } = subject;
        for (limiter, limit, unit) in [
            (&self.bytes, limits.bytes_per_second, "bytes"),
            (&self.requests, limits.requests_per_second, "requests"),
        ] {
            if let Some(per_second) = limit
                && let Some(wait) =
                    limiter.wait(&(name.clone(), per_second), Rate { per_second, burst })
            {
                return Err(throttled(name, per_second, unit, wait));
            }
        }
        Ok(())
    }

    /// Counts a request, unless others have used up the user's quota since it was checked.
    pub(super) fn take_request(
        &self,
        caller @ (subject, token): Caller<'_>,
    ) -> Result<(), AuthError> {
        let Some(per_second) = subject.limits.requests_per_second else {
            return Ok(());
        };
        let key = (subject.name.clone(), per_second);
        let burst = self.burst(subject, token);
        if let Some(wait) = self.requests.take(&key, Rate { per_second, burst }) {
            return Err(throttled(&subject.name, per_second, "requests", wait));
        }
        self.count_for_token(caller, per_second, 1);
        Ok(())
    }

    pub(super) fn count(&self, subject: &Subject, requests: u64, bytes: u64) {
        if let Some(per_second) = subject.limits.requests_per_second {
            let (key, burst) = ((subject.name.clone(), per_second), BURST);
            (self.requests).charge(&key, Rate { per_second, burst }, requests);
        }
        self.count_bytes((subject, None), bytes);
    }

    /// Counts bytes, and says how long a stream should pause after them.
    pub(super) fn count_bytes(
        &self,
        caller @ (subject, token): Caller<'_>,
        bytes: u64,
    ) -> Option<Duration> {
        let per_second = subject.limits.bytes_per_second?;
        self.count_for_token(caller, per_second, bytes);
        let key = (subject.name.clone(), per_second);
        let burst = self.burst(subject, token);
        self.bytes.charge(&key, Rate { per_second, burst }, bytes);
        self.bytes.wait(&key, Rate { per_second, burst })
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
}

fn throttled(user: &str, per_second: u64, unit: &str, wait: Duration) -> AuthError {
    let detail = format!("user {user} is limited to {per_second} {unit} per second on this node");
    AuthError::Throttled(detail, wait)
}

fn token_rate(limit: u64) -> Rate {
    Rate {
        per_second: limit.div_ceil(TOKEN_PARTS),
        burst: BURST,
    }
}
