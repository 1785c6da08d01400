//! The `Accept` header (RFC 9110, section 12.5.1).

use std::cmp::Reverse;

use axum::http::{HeaderMap, header};

/// How much a client wants a media type; greater is better. The order is by quality, then by how
/// specific the matching range is, then by its place in the header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Preference {
    /// In thousandths.
    quality: u16,
    specificity: u8,
    place: Reverse<usize>,
}

const EXACT: u8 = 2;

/// The preference for a media type, by the most specific range that matches; none if it is not acceptable.
pub(crate) fn preference(headers: &HeaderMap, media_type: &str) -> Option<Preference> {
    let values = headers.get_all(header::ACCEPT).iter();
    let ranges = values.flat_map(|value| value.to_str().unwrap_or("?").split(','));
    let mut ranges = ranges.filter(|range| !range.trim().is_empty()).peekable();
    let anything = ranges.peek().is_none().then_some("*/*");
    let matching = ranges
        .chain(anything)
        .enumerate()
        .filter_map(|(place, range)| {
            let range = range.to_ascii_lowercase();
            let mut parts = range.split(';').map(str::trim);
            let specificity = match parts.next()? {
                "*/*" => 0,
                name if name == media_type => EXACT,
                name => {
                    let (kind, _) = media_type.split_once('/')?;
                    (name.strip_suffix("/*")? == kind).then_some(1)?
                }
            };
            let quality = parts.find_map(|part| part.strip_prefix("q="));
            let quality: f32 = quality.map_or(1.0, |quality| quality.parse().unwrap_or(0.0));
            Some(Preference {
                quality: (quality.clamp(0.0, 1.0) * 1000.0).round() as u16,
                specificity,
                place: Reverse(place),
            })
        });
    let decisive = matching.max_by_key(|found| (found.specificity, found.place));
    decisive.filter(|found| found.quality != 0)
}

/// Whether a client asks for this type by name, and wants JSON no more than that.
pub(crate) fn prefers_to_json(headers: &HeaderMap, media_type: &str) -> bool {
    let json = preference(headers, "application/json").map_or(0, |json| json.quality);
    preference(headers, media_type).is_some_and(|it| it.specificity == EXACT && json <= it.quality)
}
