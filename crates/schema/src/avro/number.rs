//! Decimal numbers as they are written, without a float in between.

/// The number `digits` × 10^`exponent`.
#[derive(PartialEq, Eq)]
pub(crate) struct Number {
    pub(super) is_negative: bool,
    /// Without zeros at either end, so zero has none.
    digits: String,
    exponent: i64,
}

impl Number {
    /// Parses digits with an optional sign, point and exponent.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = [whole, fraction].concat();
        if all.is_empty() || !all.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let significant = all.trim_end_matches('0');
        let shift = significant.len() as i64 - whole.len() as i64;
        let exponent = i64::from(exponent.parse::<i32>().ok()?) - shift;
        let digits = significant.trim_start_matches('0').to_owned();
        Some(Self {
            is_negative: text.starts_with('-'),
            exponent: if digits.is_empty() { 0 } else { exponent },
            digits,
        })
    }

    /// The same JSON for all spellings of the number. It has an exponent only in place of more than 40 zeros.
    pub(crate) fn to_json(&self) -> String {
        let (digits, exponent) = (&self.digits, self.exponent);
        if digits.is_empty() {
            return "0".into();
        }
        let sign = if self.is_negative { "-" } else { "" };
        let zeros = |count: i64| "0".repeat(count.unsigned_abs() as usize);
        match (exponent, digits.len() as i64 + exponent) {
            (0..=40, _) => format!("{sign}{digits}{}", zeros(exponent)),
            (..0, whole @ 1..) => {
                let (whole, fraction) = digits.split_at(whole as usize);
                format!("{sign}{whole}.{fraction}")
            }
            (_, whole @ -40..=0) => format!("{sign}0.{}{digits}", zeros(whole)),
            _ => format!("{sign}{digits}e{exponent}"),
        }
    }

    /// Whether it has more than `scale` decimal places.
    pub(super) fn is_finer_than(&self, scale: usize) -> bool {
        self.exponent + (scale as i64) < 0
    }

    /// The digits of its magnitude × 10^`scale`. None unless that is an integer of at most `precision` digits.
    pub(super) fn unscaled(&self, scale: usize, precision: usize) -> Option<String> {
        let zeros = usize::try_from(self.exponent + scale as i64).ok()?;
        let fits = self.digits.is_empty() || self.digits.len() + zeros <= precision;
        fits.then(|| format!("{}{}", self.digits, "0".repeat(zeros)))
    }

    /// None unless it is an integer of at most 20 digits.
    pub(super) fn to_integer(&self) -> Option<i128> {
        let sign = if self.is_negative { "-" } else { "" };
        format!("{sign}0{}", self.unscaled(0, 20)?).parse().ok()
    }
}
