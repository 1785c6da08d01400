//! The metrics that name no topic, group or queue.

use std::collections::BTreeMap;

use super::lock;
use super::scrape::{Scrape, seconds};
use super::total::{Origin, Total};
use crate::AdmittedApp;
use crate::admin::memory::shown_users;
use pilgrimage_api::v1::NodeMemory;
use pilgrimage_core::telemetry::{
    BUDGET_SHORTAGES, BUDGET_SIZE, BUDGET_USED, BUDGET_USER_USED, DEDUPLICATION_WINDOW, DISK_FREE,
    DISK_TOTAL, HELD_BYTES, HELD_LIMIT, MEMORY_LIMIT, MEMORY_PRESSURE, MEMORY_RESIDENT,
    RESTORE_POINT_AGE,
};
use pilgrimage_core::types::{BrokerId, Timestamp};

/// Each counter over the brokers of this process, which may stop and start again.
pub(super) type BrokerTotals = BTreeMap<&'static str, Total<(BrokerId, Timestamp)>>;

pub(super) async fn put(scrape: &mut Scrape, app: &AdmittedApp) {
    let memory = app.admin.node_memory(&shown_users(app)).await;
    if let Some(recorder) = &app.shared.prometheus {
        scrape.put_recorded(&recorder.render());
    }
    put_counters(scrape, app);
    put_memory(scrape, app, &memory);
    let status = app.admin.status();
    let is_measured = status.disk_total != 0;
    scrape.put_one(DISK_FREE, is_measured.then_some(status.disk_free));
    scrape.put_one(DISK_TOTAL, is_measured.then_some(status.disk_total));
    let held = app.admin.held();
    scrape.put_one(HELD_BYTES, Some(held.bytes));
    scrape.put_one(HELD_LIMIT, is_measured.then_some(held.limit));
    let age = app.object_storage.loss_window();
    scrape.put_one(
        RESTORE_POINT_AGE,
        age.map(|it| seconds(it.as_millis() as u64)),
    );
}

fn put_counters(scrape: &mut Scrape, app: &AdmittedApp) {
    let mut totals = lock(&app.shared.metric_totals.brokers);
    let brokers = Vec::from_iter(app.broker_ids().into_iter().filter_map(|id| {
        let broker = app.features_here(&id)?;
        Some((
            (id, broker.admin.status().started_at),
            broker.stats().counters(),
        ))
    }));
    for (index, (name, _)) in app.stats().counters().into_iter().enumerate() {
        let parts = brokers
            .iter()
            .map(|(run, counters)| (run.clone(), counters[index].1, Origin::Here));
        scrape.put_one(name, Some(totals.entry(name).or_default().advance(parts)));
    }
}

fn put_memory(scrape: &mut Scrape, app: &AdmittedApp, memory: &NodeMemory) {
    let windows = app.admin.shortened_windows().into_iter();
    scrape.put(
        DEDUPLICATION_WINDOW,
        windows.map(|(kind, (real, _))| ([kind], real.as_secs())),
    );
    scrape.put_one(MEMORY_RESIDENT, Some(memory.resident).filter(|it| *it != 0));
    scrape.put_one(MEMORY_LIMIT, memory.limit);
    scrape.put_one(MEMORY_PRESSURE, Some(u8::from(memory.under_pressure)));
    let parts = || {
        memory
            .parts
            .iter()
            .map(|it| ([it.name.as_str(), it.unit.as_str()], it))
    };
    scrape.put(BUDGET_SIZE, parts().map(|(labels, it)| (labels, it.size)));
    scrape.put(BUDGET_USED, parts().map(|(labels, it)| (labels, it.used)));
    let users = parts().flat_map(|([name, unit], part)| {
        part.users
            .iter()
            .map(move |it| ([name, unit, it.user.as_str()], it.used))
    });
    scrape.put(BUDGET_USER_USED, users);
    let shortages = app.budgets.account.shortages().into_iter();
    scrape.put(
        BUDGET_SHORTAGES,
        shortages.map(|(part, count)| ([part], count)),
    );
}
