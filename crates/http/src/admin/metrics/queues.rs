//! The metrics of queues.

use std::collections::BTreeMap;

use super::lock;
use super::scrape::{Scrape, seconds};
use super::total::{Origin, Total};
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::consume::queues::counts_of;
use pilgrimage_api::v1::QueueCounts;
use pilgrimage_broker::ListedQueue;
use pilgrimage_core::auth::Resource;
use pilgrimage_core::health::QueueMetrics;
use pilgrimage_core::telemetry::{
    QUEUE_DIED, QUEUE_FINISHED, QUEUE_HELD_BACK, QUEUE_MESSAGES, QUEUE_OLDEST_DUE,
    QUEUE_PENDING_DEAD_LETTERS, QUEUE_RETRIES, QUEUE_RUN_SECONDS, QUEUE_RUNNABLE,
    QUEUE_WAIT_SECONDS, QUEUE_WORKERS,
};
use pilgrimage_core::types::{GroupName, Partition, TopicId};

/// The most queues with gauges and counters.
const QUEUES: usize = 3_333;

/// The dead messages of the queues that have any, including those of topics that they no longer consume.
#[derive(Default)]
pub(super) struct Deaths(BTreeMap<GroupName, Total<(TopicId, Partition)>>);

impl Deaths {
    pub(super) fn advance<'a>(&mut self, queues: impl IntoIterator<Item = &'a ListedQueue>) {
        let mut before = std::mem::take(&mut self.0);
        for queue in queues {
            let standings = queue.partitions.iter().map(|it| &it.standing);
            let parts =
                standings.map(|it| ((it.topic, it.partition), it.counts.dead, Origin::Here));
            let mut total = before.remove(&queue.name).unwrap_or_default();
            // The queue was deleted and created again.
            if parts
                .clone()
                .any(|(key, dead, _)| total.has_fallen(&key, dead))
            {
                total = Total::default();
            }
            if total.advance(parts.filter(|it| it.1 != 0)) != 0 {
                self.0.insert(queue.name.clone(), total);
            }
        }
    }

    pub(super) fn of(&self, queue: &ListedQueue) -> u64 {
        self.0.get(&queue.name).map_or(0, |it| it.value)
    }
}

/// Whether every partition's leader has responded. Otherwise the backlog is unknown.
pub(super) fn has_all_ends(queue: &ListedQueue) -> bool {
    queue.partitions.iter().all(|it| it.end.is_some())
}

struct Row<'a> {
    name: &'a str,
    counts: QueueCounts,
    has_all_ends: bool,
    died: u64,
    /// None until the queue's first health sample on this node.
    sample: Option<&'a QueueMetrics>,
}

impl Row<'_> {
    /// What needs attention comes first, then what has been used most.
    fn rank(&self) -> (u64, u64) {
        let letters = self.sample.and_then(|it| it.pending_dead_letters);
        let done = self.sample.map_or(0, |it| it.totals.done);
        let open = self.counts.ready + self.counts.in_flight + letters.unwrap_or(0);
        (open, done + self.died + self.counts.delayed)
    }

    fn messages(&self) -> impl Iterator<Item = ([&str; 2], u64)> {
        let states = [
            ("ready", self.has_all_ends.then_some(self.counts.ready)),
            ("in_flight", Some(self.counts.in_flight)),
            ("delayed", self.has_all_ends.then_some(self.counts.delayed)),
        ];
        states
            .into_iter()
            .filter_map(|(state, count)| Some(([self.name, state], count?)))
    }
}

/// Writes the queues that this node coordinates now. The last sample may still have others.
pub(super) fn put(scrape: &mut Scrape, app: &AdmittedApp, caller: &Caller, queues: &[ListedQueue]) {
    let samples = BTreeMap::from_iter(app.admin.queue_metrics_here());
    let mut deaths = lock(&app.shared.metric_totals.queues);
    deaths.advance(queues);
    let visible = queues
        .iter()
        .filter(|it| caller.sees(Resource::Group(it.name.clone())));
    let rows = Vec::from_iter(visible.map(|queue| Row {
        name: queue.name.as_str(),
        counts: counts_of(queue),
        has_all_ends: has_all_ends(queue),
        died: deaths.of(queue),
        sample: samples.get(&queue.name),
    }));
    drop(deaths);

    let run_times = rows
        .iter()
        .filter_map(|it| Some(([it.name], &it.sample?.totals.running)));
    scrape.put_histograms(QUEUE_RUN_SECONDS, "queue_run_times", run_times);
    let rows = scrape.cap("queues", QUEUES, rows, Row::rank);
    scrape.put(QUEUE_MESSAGES, rows.iter().flat_map(Row::messages));
    scrape.put(QUEUE_DIED, rows.iter().map(|it| ([it.name], it.died)));
    put_reports(scrape, &rows);
    put_totals(scrape, &rows);
}

fn put_reports(scrape: &mut Scrape, rows: &[Row]) {
    let known = rows.iter().filter(|it| it.has_all_ends);
    let reports = known
        .clone()
        .filter_map(|it| Some((it.name, it.sample?.report.as_ref()?)));
    let each = || reports.clone();
    let ages = each().filter_map(|(name, it)| Some(([name], seconds(it.oldest_due_ms?))));
    scrape.put(QUEUE_OLDEST_DUE, ages);
    scrape.put(
        QUEUE_RUNNABLE,
        each().map(|(name, it)| ([name], it.runnable)),
    );
    let workers = each().flat_map(|(name, it)| {
        [
            ([name, "busy"], it.busy_workers),
            ([name, "idle"], it.idle_workers),
        ]
    });
    scrape.put(QUEUE_WORKERS, workers);
    let causes = known.filter_map(|row| {
        // Dead letters have their own alert.
        let sample = row.sample.filter(|it| !it.has_only_letters)?;
        Some(([row.name, sample.report.as_ref()?.held_by?.as_str()], 1))
    });
    scrape.put(QUEUE_HELD_BACK, causes);
}

fn put_totals(scrape: &mut Scrape, rows: &[Row]) {
    let each = || rows.iter().filter_map(|it| Some((it.name, it.sample?)));
    let letters = each().filter_map(|(name, it)| Some(([name], it.pending_dead_letters?)));
    scrape.put(QUEUE_PENDING_DEAD_LETTERS, letters);
    let finished = each().flat_map(|(name, it)| {
        [
            ([name, "done"], it.totals.done),
            ([name, "dead"], it.totals.dead),
            ([name, "cancelled"], it.totals.cancelled),
            ([name, "expired"], it.totals.expired),
        ]
    });
    scrape.put(QUEUE_FINISHED, finished);
    scrape.put(
        QUEUE_RETRIES,
        each().map(|(name, it)| ([name], it.totals.retries)),
    );
}

/// Writes the waits of the messages that this node has delivered, wherever their queues are coordinated.
pub(super) fn put_wait_times(scrape: &mut Scrape, app: &AdmittedApp, caller: &Caller) {
    let mut all = app.queues.message_reader.wait_times.all();
    all.retain(|(name, _)| {
        name.subscription().is_none() && caller.sees(Resource::Group(name.clone()))
    });
    let all = all
        .iter()
        .map(|(name, durations)| ([name.as_str()], durations));
    scrape.put_histograms(QUEUE_WAIT_SECONDS, "queue_wait_times", all);
}
