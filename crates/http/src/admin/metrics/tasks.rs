//! The metrics of the tasks that this node has served, wherever their queues are coordinated.

use super::scrape::Scrape;
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use pilgrimage_core::auth::Resource;
use pilgrimage_core::telemetry::{
    TASK_FINISHED, TASK_RETRIES, TASK_RUN_SECONDS, TASK_WAIT_SECONDS,
};

pub(super) fn put(scrape: &mut Scrape, app: &AdmittedApp, caller: &Caller) {
    let mut all = app.queues.message_reader.task_metrics.all();
    all.retain(|(queue, ..)| caller.sees(Resource::Group(queue.clone())));
    let each = || (all.iter()).map(|(queue, task, totals)| ([queue.as_str(), &**task], totals));
    let finished = each().flat_map(|([queue, task], it)| {
        [
            ([queue, task, "done"], it.done),
            ([queue, task, "dead"], it.dead),
        ]
    });
    scrape.put(TASK_FINISHED, finished);
    scrape.put(TASK_RETRIES, each().map(|(task, it)| (task, it.retries)));
    let waits = each().map(|(task, it)| (task, &it.waiting));
    scrape.put_histograms(TASK_WAIT_SECONDS, "task_wait_times", waits);
    let runs = each().map(|(task, it)| (task, &it.running));
    scrape.put_histograms(TASK_RUN_SECONDS, "task_run_times", runs);
}
