//! Browser tokens.

use reqwest::Method;

use super::{Client, ClientError};
use pilgrimage_api::v1::{IssuedToken, NewToken};

impl Client {
    /// Issues a short-lived token with which a web page reads one key of a topic, or the whole topic.
    ///
    /// # Errors
    /// `forbidden` unless the caller may read the topic; `conflict` from a node without authentication; any
    /// [`ClientError`].
    pub async fn create_token(&self, new: &NewToken) -> Result<IssuedToken, ClientError> {
        let call = self.request(Method::POST, "/v1/tokens").repeatable(true);
        call.with(|request| request.json(new)).secret_json().await
    }
}
