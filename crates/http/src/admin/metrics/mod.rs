//! `GET /metrics`. An unknown value has no series, a counter counts only events, and a cap says what it left out.

mod consumers;
mod mirrors;
mod node;
mod queues;
mod scrape;
mod tasks;
mod topics;
mod total;

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::http::header;
use axum::response::IntoResponse;
use tokio::time::timeout;

use self::scrape::Scrape;
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use pilgrimage_core::auth::Resource;
use pilgrimage_core::tuning;

/// How long a scrape waits for coordinators and leaders. What is late has no series.
const TIMEOUT: Duration = Duration::from_secs(2);

/// What a node remembers from one scrape to the next. It covers all objects, whatever the caller may see.
#[derive(Default)]
pub(crate) struct Totals {
    brokers: Mutex<node::BrokerTotals>,
    topics: Mutex<topics::TopicTotals>,
    queues: Mutex<queues::Deaths>,
    subscriptions: Mutex<queues::Deaths>,
}

fn lock<T>(totals: &Mutex<T>) -> MutexGuard<'_, T> {
    totals.lock().unwrap_or_else(PoisonError::into_inner)
}

/// All metrics in the Prometheus text format.
#[utoipa::path(get, path = "/metrics", tag = "Node", responses(
    (status = 200, body = String, content_type = "text/plain"),
))]
pub(crate) async fn metrics(app: AdmittedApp, caller: Caller) -> impl IntoResponse {
    let mut scrape = Scrape::default();
    if caller.sees(Resource::Cluster) {
        node::put(&mut scrape, &app).await;
    }
    topics::put(&mut scrape, &app, &caller);
    mirrors::put(&mut scrape, &app, &caller);
    consumers::put_health(&mut scrape, &app, &caller);
    consumers::put_waits(&mut scrape, &app, &caller);
    queues::put_wait_times(&mut scrape, &app, &caller);
    tasks::put(&mut scrape, &app, &caller);
    let (lags, queues, subscriptions) = tokio::join!(
        timeout(tuning::deadline(TIMEOUT), app.consumers.known_lags()),
        timeout(tuning::deadline(TIMEOUT), app.consumers.queues_here()),
        timeout(
            tuning::deadline(TIMEOUT),
            app.subscriptions.subscriptions_here()
        )
    );
    if let Ok(lags) = lags {
        consumers::put_lags(&mut scrape, &caller, lags);
    }
    if let Ok(queues) = queues {
        queues::put(&mut scrape, &app, &caller, &queues);
    }
    if let Ok(subscriptions) = subscriptions {
        consumers::put_subscriptions(&mut scrape, &app, &caller, subscriptions);
    }
    let content_type = "text/plain; version=0.0.4; charset=utf-8";
    ([(header::CONTENT_TYPE, content_type)], scrape.finish())
}
