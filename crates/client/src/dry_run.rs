//! Trying a change without making it.

use reqwest::Method;

use super::{Client, ClientError};
use pilgrimage_api::v1::{ComparisonResults, Comparisons, DryRun, DryRunResult};

impl Client {
    /// A client for the one change whose dry run has returned this `preview`. The node refuses the change with
    /// `conflict` if it would now give up more. It shares this client's connections.
    #[must_use]
    pub fn with_preview(&self, preview: &str) -> Self {
        Self {
            preview: Some(preview.into()),
            ..self.clone()
        }
    }

    /// Checks a change and counts what it would give up, or compares secrets with the stored ones. It changes
    /// nothing.
    ///
    /// # Errors
    /// `forbidden` unless the caller may make the change; any [`ClientError`]. A refusal of the change is part of the result.
    pub async fn dry_run(&self, dry_run: &DryRun) -> Result<DryRunResult, ClientError> {
        let call = self.request(Method::POST, "/v1/dry-run").repeatable(true);
        call.with(|request| request.json(dry_run)).json().await
    }

    /// Compares the values of several objects with the stored ones, in one request.
    ///
    /// # Errors
    /// `forbidden` unless the caller may make every comparison; any [`ClientError`].
    pub async fn compare_objects(
        &self,
        all: &Comparisons,
    ) -> Result<ComparisonResults, ClientError> {
        let call = self
            .request(Method::POST, "/v1/dry-run/compare")
            .repeatable(true);
        call.with(|request| request.json(all)).json().await
    }
}
