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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floats_have_their_released_spelling() {
        let doubles = [
            0.0,
            -0.0,
            1.0,
            0.1,
            1e-4,
            9.9e-5,
            1e15,
            1e16,
            -1.5e300,
            f64::NEG_INFINITY,
            f64::NAN,
        ];
        assert_eq!(
            doubles.map(float_text).join(" "),
            "0.0 -0.0 1.0 0.1 0.0001 9.9e-5 1000000000000000.0 1e16 -1.5e300 -inf NaN"
        );
        assert_eq!(
            [0.1_f32, 1e-4, 1e16].map(float_text),
            ["0.1", "0.0001", "1e16"]
        );
    }
}
