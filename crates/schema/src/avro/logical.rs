//! Logical types: decimals, UUIDs, dates and times.

use jiff::civil::{Date, DateTime, Time};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Map, Value};

use super::json::Json;
use super::model::Kind;

/// The greatest precision of a decimal. Conversion takes time quadratic in it.
const DECIMAL_DIGITS: u64 = 1000;
/// The decimal digits that always survive parsing as `f64`.
const EXACT_DIGITS: usize = 15;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
const MICROSECOND: i64 = 1000;
const MILLISECOND: i64 = 1_000_000;
const DAY: i64 = 86_400_000 * MILLISECOND;

#[derive(Clone, Copy)]
pub(super) enum Logical {
    Decimal(Decimal),
    Uuid,
    Temporal(Temporal),
}

#[derive(Clone, Copy)]
pub(super) struct Decimal {
    pub(super) precision: usize,
    pub(super) scale: usize,
}

/// A count of time units from the epoch or from midnight.
#[derive(Clone, Copy)]
pub(super) struct Temporal {
    notation: Notation,
    unit_nanos: i64,
}

#[derive(Clone, Copy)]
enum Notation {
    Date,
    Time,
    Timestamp,
    LocalTimestamp,
}

impl Logical {
    /// The logical type that `attributes` give `kind`. The specification says to ignore unknown and invalid ones.
    pub(super) fn of(kind: &Kind, attributes: &Map<String, Value>) -> Option<Self> {
        let (notation, unit_nanos) = match (attributes.get("logicalType")?.as_str()?, kind) {
            ("decimal", _) => return Decimal::of(kind, attributes).map(Self::Decimal),
            ("uuid", Kind::String | Kind::Fixed(16)) => return Some(Self::Uuid),
            ("date", Kind::Int) => (Notation::Date, DAY),
            ("time-millis", Kind::Int) => (Notation::Time, MILLISECOND),
            ("time-micros", Kind::Long) => (Notation::Time, MICROSECOND),
            ("timestamp-millis", Kind::Long) => (Notation::Timestamp, MILLISECOND),
            ("timestamp-micros", Kind::Long) => (Notation::Timestamp, MICROSECOND),
            ("timestamp-nanos", Kind::Long) => (Notation::Timestamp, 1),
            ("local-timestamp-millis", Kind::Long) => (Notation::LocalTimestamp, MILLISECOND),
            ("local-timestamp-micros", Kind::Long) => (Notation::LocalTimestamp, MICROSECOND),
            ("local-timestamp-nanos", Kind::Long) => (Notation::LocalTimestamp, 1),
            _ => return None,
        };
        Some(Self::Temporal(Temporal {
            notation,
            unit_nanos,
        }))
    }
}

pub(super) fn parse_uuid(text: &str) -> Result<uuid::Uuid, &'static str> {
    uuid::Uuid::try_parse(text).map_err(|_| "the string is not a UUID")
}

impl Temporal {
    /// The number of units that ISO 8601 text stands for.
    pub(super) fn parse(self, text: &str) -> Result<i128, String> {
        let Some(elapsed) = self.elapsed(text) else {
            let example = match self.notation {
                Notation::Date => "2024-05-31",
                Notation::Time => "13:45:00",
                Notation::Timestamp => "2024-05-31T13:45:00Z",
                Notation::LocalTimestamp => "2024-05-31T13:45:00",
            };
            return Err(format!("expected an integer or text like \"{example}\""));
        };
        let (nanos, unit) = (elapsed.as_nanos(), i128::from(self.unit_nanos));
        if nanos % unit != 0 {
            return Err("the seconds have more decimal places than the type stores".into());
        }
        Ok(nanos / unit)
    }

    /// The guards refuse text of which `jiff` would ignore a part, such as an offset.
    fn elapsed(self, text: &str) -> Option<SignedDuration> {
        let has_only = |marks: &str| {
            text.chars()
                .all(|c| c.is_ascii_digit() || marks.contains(c))
        };
        let timestamp = || text.parse::<Timestamp>().ok();
        Some(match self.notation {
            Notation::Date if has_only("-") && text.contains('-') => {
                text.parse::<Date>().ok()?.duration_since(EPOCH.date())
            }
            Notation::Time if has_only(":.") && text.contains(':') => {
                text.parse::<Time>().ok()?.duration_since(Time::midnight())
            }
            Notation::Timestamp => timestamp()?.as_duration(),
            Notation::LocalTimestamp if has_only("-:.Tt ") && timestamp().is_none() => {
                text.parse::<DateTime>().ok()?.duration_since(EPOCH)
            }
            _ => return None,
        })
    }
}

impl Decimal {
    fn of(kind: &Kind, attributes: &Map<String, Value>) -> Option<Self> {
        let capacity = match kind {
            Kind::Bytes => DECIMAL_DIGITS,
            Kind::Fixed(size) => ((*size as f64 * 8.0 - 1.0) * std::f64::consts::LOG10_2) as u64,
            _ => return None,
        };
        let precision = attributes.get("precision")?.as_u64()?;
        let scale = attributes.get("scale").map_or(Some(0), Value::as_u64)?;
        let valid = (1..=capacity.min(DECIMAL_DIGITS)).contains(&precision) && scale <= precision;
        valid.then_some(Self {
            precision: precision as usize,
            scale: scale as usize,
        })
    }

    /// A JSON number or string as the shortest big-endian two's complement of its unscaled value.
    pub(super) fn to_bytes(self, value: &Json<'_>) -> Result<Vec<u8>, String> {
        let text = match value {
            Json::String(text) => text.to_string(),
            Json::Integer(number) => number.to_string(),
            Json::Fraction(number) => number.to_string(),
            other => return Err(format!("expected a decimal, found {other}")),
        };
        let negative = text.starts_with('-');
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(&text);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, "0"));
        let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
        if !is_digits(whole) || !is_digits(fraction) {
            return Err("expected a decimal like \"-12.5\"".into());
        }
        let (whole, fraction) = (
            whole.trim_start_matches('0'),
            fraction.trim_end_matches('0'),
        );
        let scale = self.scale;
        if fraction.len() > scale {
            return Err(format!("it has more than {scale} decimal places"));
        }
        if whole.len() + scale > self.precision {
            return Err(self.too_many_digits());
        }
        // Parsing may have rounded such a number, even to one that looks short.
        if matches!(value, Json::Fraction(_)) && whole.len() + fraction.len() > EXACT_DIGITS {
            return Err(format!(
                "write a decimal of more than {EXACT_DIGITS} digits as a string"
            ));
        }

        // Little-endian, and the last byte stays zero to leave room for the sign.
        let mut bytes = vec![0u8];
        for digits in format!("{whole}{fraction:0<scale$}").as_bytes().chunks(9) {
            let factor = 10u64.pow(digits.len() as u32);
            let mut carry = digits.iter().fold(0, |n, d| n * 10 + u64::from(d - b'0'));
            bytes.extend([0; 4]);
            for byte in &mut bytes {
                carry += u64::from(*byte) * factor;
                *byte = carry as u8;
                carry >>= 8;
            }
        }
        bytes.reverse();
        if negative {
            negate(&mut bytes);
        }
        Ok(without_padding(&bytes).to_vec())
    }

    /// Checks that big-endian two's complement is within the precision.
    pub(super) fn check(self, bytes: &[u8]) -> Result<(), String> {
        // A byte holds fewer than 2.5 digits.
        if bytes.len() * 5 <= self.precision * 2 {
            return Ok(());
        }
        self.digits(bytes).map(drop)
    }

    /// Big-endian two's complement as text with `scale` decimal places.
    pub(super) fn to_text(self, bytes: &[u8]) -> Result<String, String> {
        let (digits, width) = (self.digits(bytes)?, self.scale + 1);
        let mut text = format!(
            "{}{digits:0>width$}",
            if is_negative(bytes) { "-" } else { "" }
        );
        if self.scale > 0 {
            text.insert(text.len() - self.scale, '.');
        }
        Ok(text)
    }

    /// The digits of the magnitude, without leading zeros.
    fn digits(self, bytes: &[u8]) -> Result<String, String> {
        const BASE: u64 = 10u64.pow(16);
        let bytes = without_padding(bytes);
        if bytes.len() > self.precision {
            return Err(self.too_many_digits());
        }
        let mut magnitude = bytes.to_vec();
        if is_negative(bytes) {
            negate(&mut magnitude);
        }
        // Little-endian.
        let mut limbs: Vec<u64> = Vec::new();
        for byte in magnitude {
            let mut carry = u64::from(byte);
            for limb in &mut limbs {
                carry += *limb << 8;
                (*limb, carry) = (carry % BASE, carry / BASE);
            }
            if carry > 0 {
                limbs.push(carry);
            }
        }
        let mut digits = limbs.pop().map(|top| top.to_string()).unwrap_or_default();
        digits.extend(limbs.iter().rev().map(|limb| format!("{limb:016}")));
        if digits.len() > self.precision {
            return Err(self.too_many_digits());
        }
        Ok(digits)
    }

    fn too_many_digits(self) -> String {
        let Self { precision, scale } = self;
        format!("it does not fit a decimal of precision {precision} and scale {scale}")
    }
}

pub(super) fn is_negative(bytes: &[u8]) -> bool {
    bytes.first().is_some_and(|first| first & 0x80 != 0)
}

fn negate(bytes: &mut [u8]) {
    let mut carry = true;
    for byte in bytes.iter_mut().rev() {
        (*byte, carry) = (!*byte).overflowing_add(u8::from(carry));
    }
}

/// Removes leading bytes that only repeat the sign.
fn without_padding(mut bytes: &[u8]) -> &[u8] {
    while let [0x00, ..0x80, ..] | [0xff, 0x80..=0xff, ..] = bytes {
        bytes = &bytes[1..];
    }
    bytes
}
