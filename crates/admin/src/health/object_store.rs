//! Findings about the object store.

use std::time::Duration;

use super::text::{plural, some, span, verb};
use super::{Finding, critical, notice, warning};
use crate::ObjectStoreStatus;

/// A restore point is too old after this many upload intervals, but not before [`MIN_AGE_MS`].
const MAX_INTERVALS: u64 = 3;
const MIN_AGE_MS: u64 = 60_000;

/// What is wrong with the store, whose latest restore point has this `age`.
pub(crate) fn findings(store: &ObjectStoreStatus, age: Option<Duration>) -> Vec<Finding> {
    let url = &store.url;
    let mut findings = Vec::from_iter(uploads(store, age));
    let corrupt = store.corrupt_objects.len();
    if 0 < corrupt {
        findings.push(Finding {
            hint: Some(
                "their records cannot be read from the store or restored; put back an earlier version or a copy \
                 of them, or trim the partition up to its local start"
                    .into(),
            ),
            ..critical(format!(
                "{} in the object store {url} {} corrupt or missing: {}",
                plural(corrupt, "object"),
                verb(corrupt, "is", "are"),
                some(&store.corrupt_objects)
            ))
        });
    }
    findings
}

/// Why recent records could not be restored.
fn uploads(store: &ObjectStoreStatus, age: Option<Duration>) -> Option<Finding> {
    let url = &store.url;
    let cause = store.error.as_ref().map(|error| format!(": {error}"));
    let cause = cause.unwrap_or_default();
    let limit = MIN_AGE_MS.max(store.upload_interval_ms.saturating_mul(MAX_INTERVALS));
    let age = age.map(|age| age.as_millis() as u64);
    let take_back = format!(
        "move the clients to the restored cluster, and stop this one. Or stop that one and give up its records: \
         restart a node of this cluster with --reclaim-generation {}",
        store.generation
    );
    let (finding, hint) = if store.taken_over {
        (
            critical(format!(
                "another cluster has taken over the object store {url}: this one uploads nothing, and records that \
                 have left its disks may become unreadable"
            )),
            take_back.as_str(),
        )
    } else if !store.in_use {
        (
            warning(format!("the object store {url} is not in use yet{cause}")),
            "start every node with the same --object-store",
        )
    } else if let Some(age) = age.filter(|age| limit < *age) {
        (
            warning(format!(
                "the latest restore point in the object store {url} is {} old{cause}",
                span(age)
            )),
            "newer records are only on the nodes' disks; check the store, and that every partition has a leader",
        )
    } else if store.error.is_some() {
        (
            warning(format!(
                "the last upload to the object store {url} failed{cause}"
            )),
            "it is retried; records stay on disk until they are uploaded",
        )
    } else {
        let first = format!("the object store {url} has no restore point yet");
        return age.is_none().then(|| notice(first));
    };
    let hint = Some(hint.into());
    Some(Finding { hint, ..finding })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Severity::{self, Critical, Notice, Warning};

    fn found(age: Option<u64>, change: fn(&mut ObjectStoreStatus)) -> Vec<(Severity, String)> {
        let mut store = ObjectStoreStatus {
            url: "s3://b".into(),
            in_use: true,
            taken_over: false,
            restorable_at: None,
            upload_interval_ms: 60_000,
            remote_bytes: 0,
            error: None,
            corrupt_objects: Vec::new(),
            generation: 1,
        };
        change(&mut store);
        let findings = findings(&store, age.map(Duration::from_secs)).into_iter();
        findings.map(|it| (it.severity, it.text)).collect()
    }

    #[test]
    fn a_restore_point_is_too_old_after_three_intervals_and_a_minute() {
        let old = |age| {
            let text = format!("the latest restore point in the object store s3://b is {age} old");
            [(Warning, text)]
        };
        assert_eq!(found(Some(180), |_| {}), []);
        assert_eq!(found(Some(181), |_| {}), old("3 min"));
        assert_eq!(found(Some(60), |it| it.upload_interval_ms = 1000), []);
        assert_eq!(
            found(Some(61), |it| it.upload_interval_ms = 1000),
            old("61 s")
        );
        let none = "the object store s3://b has no restore point yet";
        assert_eq!(found(None, |_| {}), [(Notice, none.into())]);
    }

    #[test]
    fn one_finding_gives_the_reason_why_nothing_is_uploaded() {
        let is_one = |found: Vec<(Severity, String)>, severity, part: &str| {
            let is_it = matches!(&found[..], [it] if it.0 == severity && it.1.contains(part));
            assert!(is_it, "{found:?}");
        };
        let fail = |it: &mut ObjectStoreStatus| it.error = Some("why".into());
        is_one(found(Some(1), fail), Warning, "failed: why");
        is_one(found(Some(600), fail), Warning, "10 min old: why");
        let waits = found(None, |it| {
            (it.in_use, it.error) = (false, Some("why".into()))
        });
        is_one(waits, Warning, "not in use yet: why");
        let taken = found(Some(600), |it| it.taken_over = true);
        is_one(taken, Critical, "has taken over");
        let corrupt = found(Some(1), |it| it.corrupt_objects = vec!["a.data".into()]);
        is_one(corrupt, Critical, "is corrupt or missing: a.data");
    }
}
