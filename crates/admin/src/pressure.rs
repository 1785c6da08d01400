//! Watches the resident memory of the process, which catches what the node's account misses.
//!
//! Stored objects and messages open even if they exceed their budgets, and no refusal would free their memory. So the
//! limit grows by their excess, as far as the container allows.

use std::sync::Weak;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

use pilgrimage_core::types::memory::Pressure;
use pilgrimage_messaging::Messaging;
use pilgrimage_storage::platform::{anonymous_memory, cgroup_memory_limit};

/// The time between two measurements while at least half of the limit is in use.
const BUSY_INTERVAL: Duration = Duration::from_millis(50);
const IDLE_INTERVAL: Duration = Duration::from_millis(250);
/// Reads go on under pressure, and fill the caches again.
const DROP_INTERVAL: Duration = Duration::from_secs(10);

/// Runs until it is cancelled, or the features are gone.
pub(crate) async fn run(messaging: Weak<Messaging>, limit: u64) {
    let pressure = watch::Sender::new(Pressure::Normal);
    tokio::select! {
        _ = measure(&messaging, limit, &pressure) => {}
        _ = drop_caches(&messaging, pressure.subscribe()) => {}
    }
}

async fn measure(
    messaging: &Weak<Messaging>,
    configured: u64,
    pressure: &watch::Sender<Pressure>,
) -> Option<()> {
    let ceiling = cgroup_memory_limit().unwrap_or(u64::MAX).max(configured);
    loop {
        // A quarter more, because pressure begins and ends below the limit.
        let excess = messaging.upgrade()?.stored_excess() as u64;
        let limit = ceiling.min(configured.saturating_add(excess + excess / 4));
        let (resident, before) = (anonymous_memory(), *pressure.borrow());
        let now = before.after(resident, limit);
        if now != before {
            messaging.upgrade()?.set_pressure(now);
            pressure.send_replace(now);
            match now {
                Pressure::High => {
                    tracing::warn!(resident, limit, "near the memory limit: taking no new work")
                }
                Pressure::Normal => tracing::info!(
                    resident,
                    limit,
                    "memory has recovered: taking new work again"
                ),
            }
        }
        let is_busy = limit / 2 <= resident;
        sleep(if is_busy {
            BUSY_INTERVAL
        } else {
            IDLE_INTERVAL
        })
        .await;
    }
}

async fn drop_caches(
    messaging: &Weak<Messaging>,
    mut pressure: watch::Receiver<Pressure>,
) -> Option<()> {
    loop {
        drop(pressure.wait_for(|it| *it == Pressure::High).await.ok()?);
        messaging.upgrade()?.drop_caches();
        sleep(DROP_INTERVAL).await;
    }
}
