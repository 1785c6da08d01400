//! The metrics of mirrors. They come from the metadata, so every node has them.

use super::scrape::{Scrape, seconds};
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use pilgrimage_api::v1::MirrorState;
use pilgrimage_core::auth::Resource;
use pilgrimage_core::telemetry::{MIRROR_IDLE_SECONDS, MIRROR_LAG, MIRROR_STATE};

/// The most mirrors with series of their own, and the most partitions.
const SERIES: usize = 1_000;

pub(super) fn put(scrape: &mut Scrape, app: &AdmittedApp, caller: &Caller) {
    let reports = (app.mirrors).known_reports(&|topic| caller.sees(Resource::Topic(topic.clone())));
    let states = reports
        .iter()
        .filter_map(|it| Some((it.topic.as_str(), it.state?)));
    let states = scrape.cap("mirrors", SERIES, states, |it| it.1);
    scrape.put(
        MIRROR_STATE,
        states
            .iter()
            .map(|(topic, state)| ([*topic, state.as_str()], 1)),
    );

    let partitions = reports.iter().flat_map(|report| {
        let each = report.partitions.iter().enumerate();
        each.map(|(index, it)| (report.topic.as_str(), index.to_string(), it))
    });
    let partitions = scrape.cap("mirror_partitions", SERIES, partitions, |it| {
        (it.2.state, it.2.lag)
    });
    let each = || (partitions.iter()).map(|(topic, index, it)| ([*topic, index.as_str()], it));
    // In the other states, Kafka's end is not watched.
    let copied = each().filter(|it| it.1.state == MirrorState::Copying);
    scrape.put(
        MIRROR_LAG,
        copied.filter_map(|(labels, it)| Some((labels, it.lag?))),
    );
    scrape.put(
        MIRROR_IDLE_SECONDS,
        each().filter_map(|(labels, it)| Some((labels, seconds(it.idle_ms?)))),
    );
}
