//! Finding out what changes would stop or destroy.

use reqwest::Method;

use super::{Client, ClientError};
use pilgrimage_api::v1::{Impact, PlannedChanges};

impl Client {
    /// Returns what these changes would do to the objects that remain. It changes nothing.
    ///
    /// # Errors
    /// `forbidden` unless the caller may describe the changed objects; any [`ClientError`].
    pub async fn impact(&self, changes: &PlannedChanges) -> Result<Impact, ClientError> {
        let call = self
            .request(Method::POST, "/v1/dry-run/impact")
            .repeatable(true);
        call.with(|request| request.json(changes)).json().await
    }
}
