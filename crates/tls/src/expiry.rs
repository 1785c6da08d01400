//! Warnings and a metric for the listener's certificates that expire.

use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::pki_types::{CertificateDer, UnixTime};

use crate::Certificate;
use pilgrimage_core::telemetry::TLS_CERTIFICATE_EXPIRY;
use pilgrimage_core::types::Timestamp;

const DAY_MS: i64 = 24 * 3600 * 1000;
/// How long before the expiry the warnings begin.
const NOTICE_MS: i64 = 14 * DAY_MS;

/// The period in which all certificates of a file are valid.
#[derive(Debug)]
pub(super) struct Validity {
    setting: &'static str,
    from: Timestamp,
    until: Timestamp,
}

impl Validity {
    pub(super) fn of(setting: &'static str, certificates: &[CertificateDer<'_>]) -> Option<Self> {
        let all: Vec<_> = certificates
            .iter()
            .filter_map(|one| Certificate::parse(one))
            .collect();
        Some(Self {
            setting,
            from: all.iter().map(Certificate::not_before).max()?,
            until: all.iter().map(Certificate::not_after).min()?,
        })
    }

    fn warning(&self, now: Timestamp) -> Option<String> {
        let (what, at, advice) = if self.until < now {
            ("expired at", self.until, "renew it")
        } else if now < self.from {
            ("is not valid before", self.from, "check the clock")
        } else if self.until.0 - now.0 <= NOTICE_MS {
            ("expires soon, at", self.until, "renew it")
        } else {
            return None;
        };
        let (setting, at) = (self.setting, at.rfc3339());
        Some(format!("a certificate in {setting} {what} {at}; {advice}"))
    }
}

/// The validity of the certificates in use, and what was last logged about it.
#[derive(Debug)]
pub(super) struct Expiry {
    validities: ArcSwap<Vec<Validity>>,
    /// The day and the warnings.
    logged: ArcSwap<(i64, Vec<String>)>,
}

impl Expiry {
    pub(super) fn new(validities: Vec<Validity>) -> Self {
        Self {
            validities: ArcSwap::from_pointee(validities),
            logged: ArcSwap::default(),
        }
    }

    pub(super) fn replace(&self, validities: Vec<Validity>) {
        self.validities.store(Arc::new(validities));
    }

    /// Sets the metric, and logs the warnings when they change and once a day.
    pub(super) fn report(&self) {
        #[expect(clippy::disallowed_methods, reason = "handshakes use it too")]
        let now = Timestamp(UnixTime::now().as_secs() as i64 * 1000);
        let mut warnings = Vec::new();
        for validity in self.validities.load().iter() {
            metrics::gauge!(TLS_CERTIFICATE_EXPIRY, "setting" => validity.setting)
                .set((validity.until.0 / 1000) as f64);
            warnings.extend(validity.warning(now));
        }
        let current = Arc::new((now.0 / DAY_MS, warnings));
        if self.logged.swap(current.clone()) != current {
            for warning in &current.1 {
                tracing::warn!("{warning}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_is_due_outside_the_validity_and_in_its_last_two_weeks() {
        let validity = Validity {
            setting: "tls_cert",
            from: Timestamp(DAY_MS),
            until: Timestamp(30 * DAY_MS),
        };
        for (day, expected) in [
            (
                0,
                Some("is not valid before 1970-01-02T00:00:00Z; check the clock"),
            ),
            (15, None),
            (16, Some("expires soon, at 1970-01-31T00:00:00Z; renew it")),
            (31, Some("expired at 1970-01-31T00:00:00Z; renew it")),
        ] {
            let expected = expected.map(|end| format!("a certificate in tls_cert {end}"));
            assert_eq!(validity.warning(Timestamp(day * DAY_MS)), expected);
        }
    }
}
