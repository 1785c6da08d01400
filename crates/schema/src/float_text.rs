//! The one spelling of a floating-point number in stored schemas, whose text identifies them.

use std::fmt::{Display, LowerExp};

/// The shortest digits that read back as `value`: with a fraction from 0.0001 to below 1e16, and otherwise with an
/// exponent.
pub(crate) fn float_text(value: impl Display + LowerExp) -> String {
    let scientific = format!("{value:e}");
    let exponent = scientific
        .split_once('e')
        .and_then(|(_, it)| it.parse().ok());
    if !exponent.is_some_and(|exponent: i32| (-4..16).contains(&exponent)) {
        return scientific;
    }
    let decimal = value.to_string();
    match decimal.contains('.') {
        true => decimal,
        false => decimal + ".0",
    }
}
