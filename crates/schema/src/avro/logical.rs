//! Logical types: decimals, UUIDs, dates and times.

use jiff::civil::{DateTime, Time};
use jiff::fmt::temporal::Pieces;
use serde_json::{Map, Value};

use super::json::Json;
use super::model::Kind;
use super::number::Number;

/// The greatest precision of a decimal. Conversion takes time quadratic in it.
const DECIMAL_DIGITS: u64 = 1000;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
const MICROSECOND: i64 = 1000;
const MILLISECOND: i64 = 1_000_000;
const DAY: i64 = 86_400_000 * MILLISECOND;
/// The days of 400 years, after which the calendar repeats.
const CYCLE_DAYS: i128 = 146_097;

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
        let Some(nanos) = self.nanos(text) else {
            let example = match self.notation {
                Notation::Date => "2024-05-31",
                Notation::Time => "13:45:00",
                Notation::Timestamp => "2024-05-31T13:45:00Z",
                Notation::LocalTimestamp => "2024-05-31T13:45:00",
            };
            return Err(format!("expected an integer or text like \"{example}\""));
        };
        let unit = i128::from(self.unit_nanos);
        if nanos % unit != 0 {
            return Err("the seconds have more decimal places than the type stores".into());
        }
        Ok(nanos / unit)
    }

    /// Refuses text of which a part would be ignored, such as the offset of a local time.
    fn nanos(self, text: &str) -> Option<i128> {
        let has_only = |marks: &str| {
            text.chars()
                .all(|c| c.is_ascii_digit() || marks.contains(c))
        };
        if let Notation::Time = self.notation {
            let time = text.parse::<Time>().ok();
            let time = time.filter(|_| has_only(":.") && text.contains(':'))?;
            return Some(time.duration_since(Time::midnight()).as_nanos());
        }
        // `jiff` has no years beyond 9999, and its `Timestamp` ends a day before that year does.
        let (cycles, shifted) = without_cycles(text).unwrap_or_else(|| (0, text.to_owned()));
        let pieces = Pieces::parse(&shifted).ok()?;
        let (time, offset) = match (self.notation, pieces.time(), pieces.to_numeric_offset()) {
            (Notation::Date, None, None) if has_only("+-") && text.contains('-') => (None, 0),
            (Notation::Timestamp, Some(time), Some(offset)) => (Some(time), offset.seconds()),
            (Notation::LocalTimestamp, time, None) if has_only("+-:.Tt ") => (time, 0),
            _ => return None,
        };
        let local = pieces.date().to_datetime(time.unwrap_or(Time::midnight()));
        let nanos = local.duration_since(EPOCH).as_nanos() - i128::from(offset) * 1_000_000_000;
        Some(nanos + cycles * CYCLE_DAYS * i128::from(DAY))
    }
}

/// Moves a year that is written with a sign, such as `+10000`, by whole cycles of the calendar to 2000 or soon after.
/// Returns the cycles that it has taken away, and the new text.
fn without_cycles(text: &str) -> Option<(i128, String)> {
    let digits = text.strip_prefix(['+', '-'])?.find('-')?;
    let (year, rest) = text.split_at(1 + digits);
    let years = i128::from(year.parse::<i32>().ok().filter(|_| 4 <= digits)?) - 2000;
    let shifted = format!("{}{rest}", 2000 + years.rem_euclid(400));
    Some((years.div_euclid(400), shifted))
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
        let number = match value {
            Json::String(text) | Json::Fraction(_, text) => Number::parse(text),
            Json::Integer(number) => Number::parse(&number.to_string()),
            other => return Err(format!("expected a decimal, found {other}")),
        };
        let number = number.ok_or("expected a decimal like \"-12.5\"")?;
        let scale = self.scale;
        if number.is_finer_than(scale) {
            return Err(format!("it has more than {scale} decimal places"));
        }
        let unscaled = number.unscaled(scale, self.precision);
        let unscaled = unscaled.ok_or_else(|| self.too_many_digits())?;

        // Little-endian, and the last byte stays zero to leave room for the sign.
        let mut bytes = vec![0u8];
        for digits in unscaled.as_bytes().chunks(9) {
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
        if number.is_negative {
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
