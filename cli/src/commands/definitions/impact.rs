//! Has the cluster find out what a plan would stop or destroy.

use pilgrimage::api::v1::{Impact, PlannedChanges};
use pilgrimage::client::Client;
use pilgrimage_broker::impact::Inventory;

use crate::failure::Failure;

/// The impact of a plan. One that can take nothing away needs no request.
pub(super) async fn find(client: &Client, plan: &PlannedChanges) -> Result<Impact, Failure> {
    if Inventory::kinds_needed(&plan.changes).is_empty() {
        return Ok(Impact::default());
    }
    client
        .impact(plan)
        .await
        .map_err(|error| match error.status() {
            Some(413) => Failure::from(error)
                .hint("the plan is too large to check: apply it in parts, as with --scope"),
            _ => error.into(),
        })
}
