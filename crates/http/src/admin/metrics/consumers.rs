//! The metrics of health, groups and subscriptions.

use std::cmp::Reverse;

use super::lock;
use super::queues::has_all_ends;
use super::scrape::Scrape;
use crate::AdmittedApp;
use crate::admin::consumer_health::is_visible;
use crate::auth::caller::Caller;
use crate::subscriptions::wire;
use pilgrimage_broker::Lags;
use pilgrimage_broker::subscriptions::SubscriptionStatus;
use pilgrimage_core::auth::Resource;
use pilgrimage_core::telemetry::{
    CONSUMER_BLOCKED, CONSUMER_HEALTH, GROUP_LAG, QUEUE_OLDEST_LOCK, SUBSCRIPTION_BACKLOG,
    SUBSCRIPTION_DEAD_LETTERS, SUBSCRIPTION_DELIVERED, SUBSCRIPTION_FAILED, SUBSCRIPTION_STATE,
};

/// The most consumers in each metric of health and lag.
const CONSUMERS: usize = 10_000;

pub(super) fn put_health(scrape: &mut Scrape, app: &AdmittedApp, caller: &Caller) {
    let mut all = app.admin.consumer_health_here();
    all.retain(|it| is_visible(caller, it));
    let worst = scrape.cap("consumer_health", CONSUMERS, all, |it| Reverse(it.state));
    let series = worst.iter().flat_map(|health| {
        let (kind, name) = (health.kind.as_str(), health.name.as_str());
        let others = health
            .problems
            .iter()
            .skip(1)
            .map(|it| (it.state, it.duration_ms));
        let states = others.chain([(health.state, health.duration_ms)]);
        states.map(move |(state, ms)| ([kind, name, state.as_str()], ms / 1000))
    });
    scrape.put(CONSUMER_HEALTH, series);
}

pub(super) fn put_waits(scrape: &mut Scrape, app: &AdmittedApp, caller: &Caller) {
    let mut all = app.admin.consumer_waits_here();
    all.retain(|it| caller.sees(Resource::Group(it.name.clone())));
    let blocked = all
        .iter()
        .filter_map(|it| Some(([it.kind.as_str(), it.name.as_str()], it.blocked_ms? / 1000)));
    let blocked = scrape.cap("blocked_consumers", CONSUMERS, blocked, |it| it.1);
    scrape.put(CONSUMER_BLOCKED, blocked);
    let locks = all
        .iter()
        .filter_map(|it| Some(([it.name.as_str()], it.oldest_lock_ms? / 1000)));
    let locks = scrape.cap("queue_locks", CONSUMERS, locks, |it| it.1);
    scrape.put(QUEUE_OLDEST_LOCK, locks);
}

pub(super) fn put_lags(scrape: &mut Scrape, caller: &Caller, mut lags: Lags) {
    lags.retain(|(group, topic), _| {
        caller.sees(Resource::Group(group.clone())) && caller.sees(Resource::Topic(topic.clone()))
    });
    let series = lags
        .iter()
        .map(|((group, topic), lag)| ([group.as_str(), topic.as_str()], *lag));
    let series = scrape.cap("group_lags", CONSUMERS, series, |it| it.1);
    scrape.put(GROUP_LAG, series);
}

pub(super) fn put_subscriptions(
    scrape: &mut Scrape,
    app: &AdmittedApp,
    caller: &Caller,
    mut statuses: Vec<SubscriptionStatus>,
) {
    let mut deaths = lock(&app.shared.metric_totals.subscriptions);
    deaths.advance(statuses.iter().filter_map(|it| it.queue.as_ref()));
    statuses.retain(|it| caller.sees(Resource::Group(it.definition.name.clone())));
    let dead = statuses
        .iter()
        .filter_map(|it| Some(([it.definition.name.as_str()], deaths.of(it.queue.as_ref()?))));
    scrape.put(SUBSCRIPTION_DEAD_LETTERS, dead);
    drop(deaths);

    let all = Vec::from_iter(statuses.into_iter().map(|mut status| {
        status.queue = status.queue.filter(has_all_ends);
        wire(status, None)
    }));
    let each = || all.iter().map(|it| (it.name.as_str(), it));
    scrape.put(
        SUBSCRIPTION_BACKLOG,
        each().filter_map(|(name, it)| Some(([name], it.backlog?))),
    );
    scrape.put(
        SUBSCRIPTION_DELIVERED,
        each().map(|(name, it)| ([name], it.delivered)),
    );
    scrape.put(
        SUBSCRIPTION_FAILED,
        each().map(|(name, it)| ([name], it.failed)),
    );
    scrape.put(
        SUBSCRIPTION_STATE,
        each().map(|(name, it)| ([name, it.state.as_str()], 1)),
    );
}
