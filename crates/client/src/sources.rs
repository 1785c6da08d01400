//! Sources: public URLs that verify a provider's webhooks and append them to a topic.

use reqwest::Method;

use super::{Client, ClientError};
use pilgrimage_api::v1::{Source, SourceList, SourceSettings};
use pilgrimage_core::types::GroupName;

fn path(name: &GroupName) -> String {
    format!("/v1/sources/{name}")
}

impl Client {
    /// Creates a source, or changes the given settings. The caller becomes its owner.
    ///
    /// # Errors
    /// Status 400 for a missing or invalid setting; any [`ClientError`].
    pub async fn put_source(
        &self,
        name: &GroupName,
        settings: &SourceSettings,
    ) -> Result<Source, ClientError> {
        let call = self.request(Method::PUT, &path(name));
        let call = call.with(|request| request.json(settings));
        call.repeatable(true).json().await
    }

    /// All sources, by name, without their recent refusals.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn sources(&self) -> Result<SourceList, ClientError> {
        let mut all: SourceList = self.page("/v1/sources", None).await?;
        while let Some(token) = all.next_page_token {
            let page: SourceList = self.page("/v1/sources", Some(token)).await?;
            all.sources.extend(page.sources);
            all.next_page_token = page.next_page_token;
        }
        Ok(all)
    }

    /// A source's settings, counts and recent refusals.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn source(&self, name: &GroupName) -> Result<Source, ClientError> {
        self.request(Method::GET, &path(name)).json().await
    }

    /// Deletes a source. Its topic and its records are kept.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn delete_source(&self, name: &GroupName) -> Result<(), ClientError> {
        let call = self.request(Method::DELETE, &path(name));
        call.answer().await.map(drop)
    }
}
