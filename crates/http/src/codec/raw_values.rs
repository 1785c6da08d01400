//! JSON whose binary values are raw bytes instead of base64: see [`RAW_VALUES`].

use std::ffi::CStr;

use axum::http::HeaderMap;
use bytes::{Buf, Bytes};

use super::accept::prefers_to_json;
use super::json_in::too_many;
use super::text::as_utf8;
use crate::error::ApiError;
use crate::extract::media_type;
use pilgrimage_api::v1::RAW_VALUES;
use pilgrimage_core::record::well_formed_json;
use pilgrimage_core::types::{Code, limits};
use pilgrimage_render::json_out::{Layout, put};

/// The layout that a read, a poll or an acquire asks for.
pub(crate) fn layout_of(headers: &HeaderMap) -> Layout {
    match prefers_to_json(headers, RAW_VALUES) {
        true => Layout::RawValues,
        false => Layout::of_page(headers),
    }
}

/// Whether a request's body has this format.
pub(crate) fn has_raw_values(headers: &HeaderMap) -> bool {
    media_type(headers).is_some_and(|kind| kind == RAW_VALUES)
}

/// The JSON text of a request's body, and its raw values. The text has the index of each in its place.
pub(crate) fn json_and_values(
    headers: &HeaderMap,
    body: Bytes,
) -> Result<(Bytes, Vec<Bytes>), ApiError> {
    if !has_raw_values(headers) {
        return Ok((as_utf8(body)?, Vec::new()));
    }
    let (json, values) = split(body).map_err(|why| ApiError::new(Code::InvalidBody, why))?;
    Ok((well_formed_json(json), values))
}

fn split(mut rest: Bytes) -> Result<(Bytes, Vec<Bytes>), String> {
    let (mut json, mut values) = (Vec::new(), Vec::new());
    // JSON has no zero byte of its own.
    while let Ok(length) = CStr::from_bytes_until_nul(&rest).map(CStr::count_bytes) {
        if values.len() == limits::JSON_RECORDS {
            return Err(too_many());
        }
        json.extend_from_slice(&rest[..length]);
        put(&mut json, &values.len());
        rest.advance(length + 1);
        match rest.try_get_u32_le().map(|length| length as usize) {
            Ok(length) if length <= rest.len() => values.push(rest.split_to(length)),
            _ => return Err(format!("the body ends within raw value {}", values.len())),
        }
        // A gateway that takes the body for text changes the value's length, and its last bytes could pass for JSON.
        if !matches!(rest.first(), Some(b',' | b'}')) {
            let index = values.len() - 1;
            return Err(format!(
                "raw value {index} is not followed at once by a comma or a brace"
            ));
        }
    }
    json.extend_from_slice(&rest);
    Ok((json.into(), values))
}
