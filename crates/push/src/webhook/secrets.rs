//! The secret parts of a subscription, and the rotation of its signing secret.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::conditions::{Conditions, EventTypes};
use pilgrimage_api::v1::SubscriptionFilter;
use pilgrimage_core::types::{Code, Secret, Timestamp};
use pilgrimage_messaging::definitions::Refused;
use pilgrimage_messaging::queues::routing::FilterHistory;

/// Most replaced secrets that sign at once. Each adds a signature to every request.
const OVERLAPS: usize = 8;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Secrets {
    pub url: Secret,
    pub headers: BTreeMap<String, Secret>,
    #[serde(default, skip_serializing_if = "is_empty")]
    pub filter: SubscriptionFilter,
    #[serde(default, skip_serializing_if = "EventTypes::is_default")]
    pub event_types: EventTypes,
    /// The replaced filters and event types that may still apply to pending records.
    #[serde(default, skip_serializing_if = "FilterHistory::is_empty")]
    pub(crate) earlier_filters: FilterHistory<Conditions>,
    pub signing: Secret,
    /// The secret before the last rotation. The definition has its expiry.
    previous_signing: Option<Secret>,
    /// Those before it, each with its expiry.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    earlier_signing: Vec<(Secret, Timestamp)>,
}

pub(crate) fn is_empty(filter: &SubscriptionFilter) -> bool {
    *filter == SubscriptionFilter::default()
}

impl Secrets {
    pub(crate) fn new(signing: Secret) -> Self {
        Self {
            url: "".into(),
            headers: BTreeMap::new(),
            filter: SubscriptionFilter::default(),
            event_types: EventTypes::default(),
            earlier_filters: FilterHistory::default(),
            signing,
            previous_signing: None,
            earlier_signing: Vec::new(),
        }
    }

    pub(crate) fn conditions(&self) -> Conditions {
        Conditions {
            filter: self.filter.clone(),
            event_types: self.event_types.clone(),
        }
    }

    /// The replaced signing secrets with their expiries, newest first.
    pub(crate) fn replaced(&self, previous_expiry: Option<Timestamp>) -> Vec<(Secret, Timestamp)> {
        let previous = self.previous_signing.clone().zip(previous_expiry);
        previous
            .into_iter()
            .chain(self.earlier_signing.clone())
            .collect()
    }

    /// Replaces the signing secret. Earlier overlaps go on.
    pub(crate) fn rotate(
        &mut self,
        secret: Secret,
        previous_expiry: Option<Timestamp>,
        now: Timestamp,
    ) -> Result<(), Refused> {
        let mut earlier = self.replaced(previous_expiry);
        earlier.retain(|(_, expiry)| now < *expiry);
        let first_expiry = earlier.iter().map(|(_, expiry)| *expiry).min();
        if let Some(expiry) = first_expiry.filter(|_| OVERLAPS <= earlier.len()) {
            let detail = format!(
                "at most {OVERLAPS} replaced secrets can sign: rotate after {}, or with an overlap of 0s, which ends all overlaps",
                expiry.rfc3339()
            );
            return Err(Refused::new("overlap", Code::Conflict, detail));
        }
        self.earlier_signing = earlier;
        self.previous_signing = Some(std::mem::replace(&mut self.signing, secret));
        Ok(())
    }

    /// Replaces the signing secret, and ends all overlaps.
    pub(crate) fn revoke(&mut self, secret: Secret) {
        (self.signing, self.previous_signing) = (secret, None);
        self.earlier_signing.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rotate(secrets: &mut Secrets, secret: &str, expiry: i64, now: i64) -> bool {
        let rotated = secrets.rotate(secret.into(), Some(Timestamp(expiry)), Timestamp(now));
        rotated.is_ok()
    }

    #[test]
    fn each_replaced_secret_keeps_its_own_expiry_and_their_number_is_bounded() {
        let mut secrets = Secrets::new("a".into());
        assert!(rotate(&mut secrets, "b", 0, 0));
        assert!(rotate(&mut secrets, "c", 100, 1));
        assert!(rotate(&mut secrets, "d", 5, 5));
        assert_eq!(
            secrets.replaced(Some(Timestamp(50))),
            [("c".into(), Timestamp(50)), ("a".into(), Timestamp(100))]
        );
        let more = (0..OVERLAPS).filter(|_| rotate(&mut secrets, "e", 50, 6));
        assert_eq!(more.count(), OVERLAPS - 2);
        secrets.revoke("f".into());
        assert!(secrets.replaced(Some(Timestamp(50))).is_empty());
    }
}
