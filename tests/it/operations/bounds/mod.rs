//! At a bound, the user who fills it waits or is refused. Other users go on, and no promise weakens.
//!
//! Each row starts a node on which one part of the account is small. One user fills that part, and a bystander works
//! meanwhile. A part may have several rows. `PILGRIMAGE_PART=NAME` runs only the rows of one part.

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
use std::panic::AssertUnwindSafe;

use futures_util::future::LocalBoxFuture;
use futures_util::{FutureExt, StreamExt, stream};

use self::Evidence::{Reported, Shortage, UsedPercent};
use self::bystander::Bystander;
use self::site::{Setup, Site};
use crate::support::{eventually, require};

const KIB: u64 = 1024;
const CONCURRENT_ROWS: usize = 2;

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
    traffic_name: &'static str,
    /// It runs until it returns, or the bystander has finished.
    traffic: fn(&Site) -> LocalBoxFuture<'_, ()>,
    evidence: Evidence,
    setups: &'static [Setup],
}

/// Each row is `PART = SIZE, TRAFFIC, EVIDENCE;`. `by NAME` may follow the part, and setups may follow the evidence.
macro_rules! rows {
    ($($part:ident $(by $tuning:ident)? = $size:expr, $traffic:path, $evidence:expr $(, $setup:path)*;)*) => {
        &[$(Row {
            part: stringify!($part),
            size: $size,
            tuning: [$(stringify!($tuning),)? stringify!($part)][0],
            traffic_name: stringify!($traffic),
            traffic: |site| Box::pin($traffic(site)),
            evidence: $evidence,
            setups: &[$($setup),*],
        }),*]
    };
}

const ROWS: &[Row] = rows! {
    responses = 1024 * KIB, reading::unread_responses, Shortage;
    reads = 2048 * KIB, reading::concurrent_reads, Shortage;
    waiting_reads = 2048 * KIB, reading::cold_reads, Shortage, site::with_object_store;
    connections = 32, reading::idle_connections, UsedPercent(100);
    streams = 32, reading::long_polls, Shortage;
    token_readers = 1024 * KIB, reading::web_pages, Shortage;
    key_readers = 16 * KIB, reading::bursts_for_one_key, Shortage;
    key_readers = 16 * KIB, jobs::waiting_callers, Reported;
    key_indexes = 16 * KIB, reading::key_lookups, Shortage;
    fetch_sessions = 8 * KIB, reading::fetch_sessions, Shortage;
    converted_batches = 32 * KIB, reading::recompressed_fetches, UsedPercent(75);
    read_cache = 256 * KIB, reading::parts_of_batches, UsedPercent(75);
    split_batches = 2 * KIB, reading::scattered_jobs, Shortage;
    // The other half is for the markers of transactions.
    sealed_indexes by caches = 4 * KIB, reading::many_segments, UsedPercent(45);

    requests = 1024 * KIB, writing::unfinished_uploads, Shortage;
    source_bodies = 1024 * KIB, writing::unfinished_webhooks, Shortage;
    decoded = 256 * KIB, writing::long_lists, Shortage;
    decompression = 1024 * KIB, writing::compressed_batches, Shortage;
    zstd_windows = 1024 * KIB, writing::unfinished_zstd_streams, Shortage;
    active_indexes = KIB, writing::one_long_segment, Reported;
    move_tasks = 1024 * KIB, writing::move_tasks, Shortage;

    objects = 2048 * KIB, tables::topics, Reported;
    // The last sixteenth is for deliveries.
    waiting_messages = 64 * KIB, tables::delayed_messages, UsedPercent(93);
    waiting_messages = 64 * KIB, fairness::backlog_of_one_key, Reported;
    waiting_messages = 64 * KIB, jobs::errors_and_a_resting_key, Reported;
    key_rates = 8 * KIB, fairness::one_job_for_each_key, Reported;
    outcomes = 4 * KIB, tables::rejected_messages, Reported;
    transactional_ids = 256 * KIB, tables::transactional_ids, UsedPercent(90);
    deduplication by deduplication_bytes = 64 * KIB, tables::keys_in_many_partitions, Reported;
    deduplication by deduplication_bytes = 32 * KIB, tables::keyed_transactions, UsedPercent(100);
    recent_keys = 32, tables::keyed_writes, UsedPercent(90);
    overtaken_keys = 32, tables::keyed_writes_after_growth, UsedPercent(90);
    producer_snapshots = KIB, tables::new_replicas, Shortage, site::with_one_replica;

    push_connections = 64, deliveries::hanging_endpoint, Reported;
    push_buffers = 2048 * KIB, deliveries::hanging_endpoint, Reported;
    push_loans = 256 * KIB, deliveries::endpoint_that_starts_to_hang, Shortage;
    push_lookups = 1, deliveries::named_endpoint, Shortage;
    push_requests = 64 * KIB, deliveries::large_records, Shortage;
    push_responses = 256 * KIB, deliveries::endless_responses, Shortage;
    // Endpoints that are not prompt approach half of it.
    push_records = 64 * KIB, deliveries::several_hanging_endpoints, UsedPercent(35);
    push_history = 4 * KIB, deliveries::failing_endpoint, Shortage;
};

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
async fn a_bystander_goes_on_while_another_user_fills_any_part_of_the_account() {
    let reported = Site::start("", &[]).await.account().await;
    let listed = BTreeSet::from_iter(ROWS.iter().map(|row| row.part));

    let only = std::env::var("PILGRIMAGE_PART").ok();
    assert!(only.as_deref().is_none_or(|part| listed.contains(part)));
    let rows = ROWS
        .iter()
        .filter(|row| only.as_deref().is_none_or(|part| part == row.part));
    let checks = stream::iter(rows).map(async |row| {
        let began = std::time::Instant::now();
        let has_failed = AssertUnwindSafe(check(row).boxed_local())
            .catch_unwind()
            .await
            .is_err();
        let name = format!("{} with {}", row.part, row.traffic_name);
        let verdict = if has_failed { "failed" } else { "passed" };
        eprintln!("{name} {verdict} after {:.1?}", began.elapsed());
        has_failed.then_some(name)
    });
    let results: Vec<_> = checks.buffer_unordered(CONCURRENT_ROWS).collect().await;
    assert_eq!(Vec::from_iter(results.into_iter().flatten()), [""; 0]);
    assert_eq!(
        BTreeSet::from_iter(reported.keys().map(String::as_str)),
        listed,
        "each part needs a row"
    );
}
