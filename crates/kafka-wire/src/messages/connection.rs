//! ApiVersions, SaslHandshake and SaslAuthenticate.

use bytes::Bytes;

use crate::declare::messages;
use crate::{ApiKey, ErrorCode};

messages! {
    /// Asks which APIs and versions the server supports.
    ApiVersionsRequest {
        client_software_name: String [3..],
        client_software_version: String [3..],
    }
    /// The supported APIs.
    ApiVersionsResponse {
        error_code: ErrorCode,
        api_keys: Vec<ApiVersion>,
        throttle_time_ms: i32 [1..],
    }
    /// The supported versions of one API.
    ApiVersion {
        api_key: i16,
        min_version: i16,
        max_version: i16,
    }

    /// Chooses a SASL mechanism. After version 0, the tokens follow as bare frames instead of SaslAuthenticate.
    SaslHandshakeRequest {
        mechanism: String,
    }
    /// The offered mechanisms.
    SaslHandshakeResponse {
        error_code: ErrorCode,
        mechanisms: Vec<String>,
    }

    /// A SASL token from the client. `Debug` prints it, so do not log this request.
    SaslAuthenticateRequest {
        auth_bytes: Bytes,
    }
    /// A SASL token from the server.
    SaslAuthenticateResponse {
        error_code: ErrorCode,
        error_message: Option<String>,
        auth_bytes: Bytes,
        session_lifetime_ms: i64 [1..],
    }
}

impl ApiVersionsResponse {
    /// Lists every [`ApiKey`] with its versions.
    pub fn supported() -> Self {
        let versions = |api: &ApiKey| ApiVersion {
            api_key: api.key(),
            min_version: *api.versions().start(),
            max_version: *api.versions().end(),
        };
        Self {
            api_keys: ApiKey::ALL.iter().map(versions).collect(),
            ..Self::default()
        }
    }
}
