//! The autoscaler's gauges. Every node exports them once a policy has been set.

use std::convert::Infallible;

use metrics::gauge;

use super::Autoscaling;
use super::control::IDLE_POLL_INTERVAL;
use pilgrimage_core::telemetry;

pub(super) async fn publish(autoscaling: &Autoscaling) -> Infallible {
    loop {
        tokio::time::sleep(IDLE_POLL_INTERVAL).await;
        let Some(state) = autoscaling.autoscaler_state() else {
            continue;
        };
        let status = autoscaling.describe_autoscaler(state);
        let failures = status.failure.map_or(0, |failure| failure.attempts);
        gauge!(telemetry::AUTOSCALER_ENABLED).set(f64::from(status.policy.enabled));
        gauge!(telemetry::AUTOSCALER_NODES).set(status.nodes);
        gauge!(telemetry::AUTOSCALER_DESIRED_NODES).set(status.desired);
        gauge!(telemetry::AUTOSCALER_FAILED_ATTEMPTS).set(failures);
        let (load, target) = (status.load, status.policy.target);
        let bytes = target.bytes_in_per_second.map(|bytes| bytes as f64);
        for (resource, load, target) in [
            ("cpu", load.map(|it| it.cpu), target.cpu),
            (
                "bytes_in_per_second",
                load.map(|it| it.bytes_in_per_second),
                bytes,
            ),
            ("disk", load.map(|it| it.disk), target.disk),
        ] {
            // NaN has no series.
            let [load, target] = [load, target].map(|it| it.unwrap_or(f64::NAN));
            gauge!(telemetry::AUTOSCALER_LOAD, "resource" => resource).set(load);
            gauge!(telemetry::AUTOSCALER_TARGET, "resource" => resource).set(target);
        }
    }
}
