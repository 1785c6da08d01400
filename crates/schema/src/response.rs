//! A registry error as an HTTP response.

use axum_core::response::{IntoResponse, Response};
use http::{StatusCode, header};

use crate::{RegistryError, SCHEMA_REGISTRY};

impl IntoResponse for RegistryError {
    fn into_response(self) -> Response {
        let status =
            StatusCode::from_u16(self.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let body = serde_json::to_vec(&self).unwrap_or_default();
        (status, [(header::CONTENT_TYPE, SCHEMA_REGISTRY)], body).into_response()
    }
}
