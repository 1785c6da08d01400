//! Trying a change without making it.

use reqwest::Method;

use super::{Client, ClientError};
use pilgrimage_api::v1::{DryRun, DryRunResult};

impl Client {
    /// Checks a change, or compares secrets with the stored ones. It changes nothing, on a node of any version.
    ///
    /// # Errors
    /// `forbidden` unless the caller may make the change; `route_not_found` from version 0.5.0 or earlier; any
    /// [`ClientError`]. A refusal of the change is part of the result.
    pub async fn dry_run(&self, dry_run: &DryRun) -> Result<DryRunResult, ClientError> {
        let call = self.request(Method::POST, "/v1/dry-run").repeatable(true);
        call.with(|request| request.json(dry_run)).json().await
    }
}
