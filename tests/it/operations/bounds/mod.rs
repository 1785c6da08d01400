//! At a bound, the user who fills it waits or is refused. Other users go on, and no promise weakens.
//!
//! Each row starts a node on which one part of the account is small. One user fills that part, and a bystander works
//! meanwhile. A part may have several rows. Each is a test with the name `PART::TRAFFIC`.

mod bystander;
mod deliveries;
mod fairness;
mod jobs;
mod reading;
mod site;
mod tables;
mod writing;

use std::collections::BTreeSet;
use std::future::pending;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;

use self::Evidence::{Reported, Shortage, UsedPercent};
use self::bystander::Bystander;
use self::site::{Setup, Site};
use crate::support::{eventually, require};

const KIB: u64 = 1024;

/// What shows that a part is full.
#[derive(Debug, Clone, Copy)]
enum Evidence {
    /// The node has counted a share that did not fit.
    Shortage,
    /// The account shows at least so much of it in use.
    UsedPercent(u64),
    /// The traffic has seen the effect of the bound, such as a refusal, and has called [`Site::report_full`].
    Reported,
}

struct Row {
    part: &'static str,
    size: u64,
    /// The name under which `TEST_TUNING` sets that size.
    tuning: &'static str,
    /// It runs until it returns, or the bystander has finished.
    traffic: fn(&Site) -> LocalBoxFuture<'_, ()>,
    evidence: Evidence,
    setups: &'static [Setup],
}

/// Each entry is `PART { ROW... }`, and `by NAME` may follow the part. Each row is `SIZE, TRAFFIC, EVIDENCE;`, and setups
/// may follow the evidence.
macro_rules! rows {
    ($($part:ident $(by $tuning:ident)? {
        $($size:expr, $module:ident::$traffic:ident, $evidence:expr $(, $setup:path)*;)+
    })*) => {
        const PARTS: &[&str] = &[$(stringify!($part)),*];

        $(mod $part {
            use super::*;

            const TUNING: &str = [$(stringify!($tuning),)? stringify!($part)][0];

            $(#[tokio::test(flavor = "multi_thread")]
            async fn $traffic() {
                const ROW: Row = Row {
                    part: stringify!($part),
                    size: $size,
                    tuning: TUNING,
                    traffic: |site| Box::pin($module::$traffic(site)),
                    evidence: $evidence,
                    setups: &[$($setup),*],
                };
                check(&ROW).boxed_local().await;
            })+
        })*
    };
}

rows! {
    responses { 1024 * KIB, reading::unread_responses, Shortage; }
    reads { 2048 * KIB, reading::concurrent_reads, Shortage; }
    waiting_reads { 2048 * KIB, reading::cold_reads, Shortage, site::with_object_store; }
    connections { 32, reading::idle_connections, UsedPercent(100); }
    streams { 32, reading::long_polls, Shortage; }
    token_readers { 1024 * KIB, reading::web_pages, Shortage; }
    key_readers {
        16 * KIB, reading::bursts_for_one_key, Shortage;
        16 * KIB, jobs::waiting_callers, Reported;
    }
    key_indexes { 16 * KIB, reading::key_lookups, Shortage; }
    fetch_sessions { 8 * KIB, reading::fetch_sessions, Shortage; }
    converted_batches { 32 * KIB, reading::recompressed_fetches, UsedPercent(75); }
    read_cache { 256 * KIB, reading::parts_of_batches, UsedPercent(75); }
    split_batches { 2 * KIB, reading::scattered_jobs, Shortage; }
    // The other half is for the markers of transactions.
    sealed_indexes by caches { 4 * KIB, reading::many_segments, UsedPercent(45); }

    requests { 1024 * KIB, writing::unfinished_uploads, Shortage; }
    source_bodies { 1024 * KIB, writing::unfinished_webhooks, Shortage; }
    decoded { 256 * KIB, writing::long_lists, Shortage; }
    decompression { 1024 * KIB, writing::compressed_batches, Shortage; }
    zstd_windows { 1024 * KIB, writing::unfinished_zstd_streams, Shortage; }
    active_indexes { KIB, writing::one_long_segment, Reported; }
    move_tasks { 1024 * KIB, writing::move_tasks, Shortage; }

    objects { 2048 * KIB, tables::topics, Reported; }
    // The last sixteenth is for deliveries.
    waiting_messages {
        64 * KIB, tables::delayed_messages, UsedPercent(93);
        64 * KIB, fairness::backlog_of_one_key, Reported;
        64 * KIB, jobs::errors_and_a_resting_key, Reported;
    }
    key_rates { 8 * KIB, fairness::one_job_for_each_key, Reported; }
    outcomes { 4 * KIB, tables::rejected_messages, Reported; }
    transactional_ids { 256 * KIB, tables::transactional_ids, UsedPercent(90); }
    deduplication by deduplication_bytes {
        64 * KIB, tables::keys_in_many_partitions, Reported;
        32 * KIB, tables::keyed_transactions, UsedPercent(100);
    }
    recent_keys { 32, tables::keyed_writes, UsedPercent(90); }
    overtaken_keys { 32, tables::keyed_writes_after_growth, UsedPercent(90); }
    producer_snapshots { KIB, tables::new_replicas, Shortage, site::with_one_replica; }

    push_connections { 64, deliveries::hanging_endpoint, Reported; }
    push_buffers { 2048 * KIB, deliveries::hanging_endpoint, Reported; }
    push_loans { 256 * KIB, deliveries::endpoint_that_starts_to_hang, Shortage; }
    push_lookups { 1, deliveries::named_endpoint, Shortage; }
    push_requests { 64 * KIB, deliveries::large_records, Shortage; }
    push_responses { 256 * KIB, deliveries::endless_responses, Shortage; }
    // Endpoints that are not prompt approach half of it.
    push_records { 64 * KIB, deliveries::several_hanging_endpoints, UsedPercent(35); }
    push_history { 4 * KIB, deliveries::failing_endpoint, Shortage; }
}

async fn check(row: &Row) {
    let site = &Site::start(&format!("{}={}", row.tuning, row.size), row.setups).await;
    let bystander = Bystander::begin(site).await;
    let shortages = site.shortages(row.part).await;
    let traffic = (row.traffic)(site).then(|()| pending::<()>());
    let meanwhile = async {
        eventually(&format!("{} to be full", row.part), async || {
            let (used, size) = site.account().await[row.part];
            let is_full = match row.evidence {
                Shortage => shortages < site.shortages(row.part).await,
                UsedPercent(percent) => size * percent <= used * 100,
                Reported => site.is_reported_full(),
            };
            require(is_full, format!("{used} of {size}"))
        })
        .await;
        bystander.go_on(site).await;
    };
    tokio::select! {
        () = traffic => {}
        () = meanwhile => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_part_of_the_account_has_a_row() {
    let reported = Site::start("", &[]).await.account().await;
    assert_eq!(
        BTreeSet::from_iter(reported.keys().map(String::as_str)),
        BTreeSet::from_iter(PARTS.iter().copied()),
        "each part needs a row"
    );
}
