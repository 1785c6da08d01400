//! Admits each request of a connection. A quota delays a client, but never for so long that a heartbeat behind the
//! request comes too late, unless the request is a write, an admin call, or has more member data than its user may send.

use std::time::Duration;

use tokio::time::sleep;

use crate::handlers::Session;
use pilgrimage_broker::gate::{Gate, Metering, Need};
use pilgrimage_broker::{Admitted, AuthError, KafkaFeatures};
use pilgrimage_core::auth::Operation;
use pilgrimage_kafka_wire::ApiKey;

/// The longest delay of a consumer's request, and how often a longer one looks at the quota again.
pub(crate) const BRIEF_DELAY: Duration = Duration::from_secs(1);
/// The delay after which a connection is closed. Clients have timed out by then, and one that has left cannot be
/// noticed behind its unread requests.
const LONGEST_DELAY: Duration = Duration::from_secs(30);
/// Commits, joins and syncs up to this size are not delayed, unless they exceed the allowance for members' data.
const SMALL_REQUEST_BYTES: usize = 4096;
/// A heartbeat or a commit up to this size holds too little data to count towards that allowance.
const ROUTINE_REQUEST_BYTES: usize = 512;

/// An admitted request.
pub(crate) struct Entry {
    pub(crate) features: Admitted<KafkaFeatures>,
    /// For how long the client is told to pause.
    pub(crate) throttle: Duration,
    /// The user is still beyond a quota, so a fetch returns no records.
    pub(crate) is_over_quota: bool,
}

/// How the quota applies to a request, and for how long it may delay it.
fn rule(api: Option<ApiKey>, len: usize) -> (Metering, Duration) {
    use ApiKey::*;
    let is_small = len <= SMALL_REQUEST_BYTES;
    match api {
        Some(SaslHandshake | SaslAuthenticate) => (Metering::Exempt, Duration::ZERO),
        Some(ApiVersions | Heartbeat | ConsumerGroupHeartbeat | LeaveGroup) if is_small => {
            (Metering::Exempt, Duration::ZERO)
        }
        // Readers wait for the end of a transaction, and a delayed EndTxn could end the next one.
        Some(JoinGroup | SyncGroup | OffsetCommit | AddOffsetsToTxn | TxnOffsetCommit | EndTxn)
            if is_small =>
        {
            (Metering::Lenient, Duration::ZERO)
        }
        Some(
            ConsumerGroupHeartbeat
            | LeaveGroup
            | JoinGroup
            | SyncGroup
            | OffsetCommit
            | OffsetFetch
            | FindCoordinator
            | Metadata
            | ListOffsets
            | OffsetForLeaderEpoch
            | Fetch,
        ) => (Metering::Lenient, BRIEF_DELAY),
        _ => (Metering::Enforced, LONGEST_DELAY),
    }
}

/// Whether the request brings data that a coordinator keeps for a member or its group.
fn has_member_data(api: Option<ApiKey>, len: usize) -> bool {
    match api {
        Some(ApiKey::JoinGroup | ApiKey::SyncGroup) => true,
        Some(ApiKey::ConsumerGroupHeartbeat | ApiKey::OffsetCommit | ApiKey::TxnOffsetCommit) => {
            ROUTINE_REQUEST_BYTES < len
        }
        _ => false,
    }
}

/// Checks the credentials, and waits for the quota. The handler checks the rights to what the request names.
pub(crate) async fn admit(
    session: &Session<'_>,
    api: Option<ApiKey>,
    len: usize,
) -> Result<Entry, AuthError> {
    let user = session.user.as_ref().filter(|_| has_member_data(api, len));
    let rule = match user {
        Some(user) if !user.take_member_allowance(len as u64) => {
            (Metering::Enforced, LONGEST_DELAY)
        }
        _ => rule(api, len),
    };
    admit_by(rule, session, api, len).await
}

/// Admits a produce request with `acks=0` that has waited in vain. Its client would not notice a refusal.
pub(crate) async fn admit_unacknowledged(
    session: &Session<'_>,
    len: usize,
) -> Result<Entry, AuthError> {
    admit_by(
        (Metering::Lenient, Duration::ZERO),
        session,
        Some(ApiKey::Produce),
        len,
    )
    .await
}

async fn admit_by(
    (metering, longest): (Metering, Duration),
    session: &Session<'_>,
    api: Option<ApiKey>,
    len: usize,
) -> Result<Entry, AuthError> {
    let (admission, mut delayed) = (&session.shared.admission, Duration::ZERO);
    let Some(user) = &session.user else {
        return Ok(Entry {
            features: admission.admit_anonymous()?,
            throttle: delayed,
            is_over_quota: false,
        });
    };

    let need = Need {
        operation: Operation::Describe,
        resource: None,
        is_read_only: true,
        metering,
    };
    let (features, is_over_quota) = loop {
        let mut gate = Gate::new(user, String::new);
        match (admission.admit(&mut gate, need).await, gate.overrun()) {
            (Err(AuthError::Throttled(_, wait)), _) | (_, Some(AuthError::Throttled(_, wait)))
                if delayed < longest =>
            {
                let wait = wait.min(BRIEF_DELAY).min(longest - delayed);
                sleep(wait).await;
                delayed += wait;
            }
            (admitted, overrun) => break (admitted?, overrun.is_some()),
        }
    };
    // A consumer repeats its reads for as long as it is throttled, and would never pay them off.
    let stores = matches!(
        api,
        Some(
            ApiKey::Produce
                | ApiKey::JoinGroup
                | ApiKey::SyncGroup
                | ApiKey::OffsetCommit
                | ApiKey::TxnOffsetCommit
                | ApiKey::ConsumerGroupHeartbeat
        )
    );
    let counts = metering != Metering::Exempt && (stores || !is_over_quota);
    let pause = counts.then(|| user.count_bytes(len as u64)).flatten();
    // Clients send nothing on the connection meanwhile.
    let throttle = match metering {
        Metering::Enforced => delayed.max(pause.unwrap_or_default()),
        Metering::Lenient | Metering::Exempt => delayed,
    };
    Ok(Entry {
        features,
        throttle,
        is_over_quota,
    })
}
