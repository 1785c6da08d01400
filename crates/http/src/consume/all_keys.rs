//! Keeps a pause or a resume that is meant for one key from applying to all.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{FromRequest, Request};
use serde::de::IgnoredAny;

use crate::App;
use crate::codec::text;
use crate::error::ApiError;
use crate::extract::read_small;

/// A request whose body names no key. The rest of the body is ignored, because programs may rely on that.
pub(crate) struct AllKeys;

impl FromRequest<Arc<App>> for AllKeys {
    type Rejection = ApiError;

    async fn from_request(request: Request, app: &Arc<App>) -> Result<Self, ApiError> {
        let (parts, body) = request.into_parts();
        let body = read_small(&parts, body, app).await?;
        if text::as_utf8(body).is_ok_and(|it| names_key(&it)) {
            return Err(ApiError::invalid(
                "a single key cannot be paused or resumed: leave the key out to apply this to all keys",
            ));
        }
        Ok(Self)
    }
}

/// Reads JSON or a form. The content type is no guide, because `curl -d` sends both as a form.
fn names_key(body: &[u8]) -> bool {
    let is_key = |name: &str| {
        ["key", "keys", "key_base64"]
            .iter()
            .any(|it| name.eq_ignore_ascii_case(it))
    };
    match serde_json::from_slice::<BTreeMap<String, Option<IgnoredAny>>>(body) {
        Ok(fields) => fields
            .iter()
            .any(|(name, value)| is_key(name) && value.is_some()),
        Err(_) => String::from_utf8_lossy(body)
            .split('&')
            .filter_map(|it| it.split_once('='))
            .any(|(name, _)| is_key(name)),
    }
}
