//! Seeded sample values, shared by the tests of messages and batches.
#![allow(clippy::unwrap_used, clippy::panic)]

mod batches;
mod framing;
mod messages;

use bytes::Bytes;
use uuid::Uuid;

use crate::{ErrorCode, Float};
pub(crate) use messages::Case;

/// Where sample values come from.
pub(crate) struct Source {
    /// Of a xorshift generator; zero for the golden values.
    state: u64,
    pub(crate) version: i16,
    /// Whether the current field may be null.
    pub(crate) nullable: bool,
}

impl Source {
    fn seeded(seed: u64, version: i16) -> Self {
        Self {
            state: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1,
            ..Self::golden(version)
        }
    }

    /// Derives each value from the CRC-32 of its field's name, so that two swapped fields change the bytes. Nothing is
    /// null, and arrays have one element.
    fn golden(version: i16) -> Self {
        Self {
            state: 0,
            version,
            nullable: true,
        }
    }

    fn is_golden(&self) -> bool {
        self.state == 0
    }

    fn number(&mut self, field: &str) -> u64 {
        if self.is_golden() {
            let mut crc = flate2::Crc::new();
            crc.update(field.as_bytes());
            return crc.sum().into();
        }
        self.state ^= self.state << 13;
        self.state ^= self.state >> 7;
        self.state ^= self.state << 17;
        self.state
    }

    fn below(&mut self, bound: usize) -> usize {
        (self.number("") >> 8) as usize % bound
    }

    /// Mostly short; else near the step of a varint, or long enough to be shared by a frame.
    fn length(&mut self) -> usize {
        match self.below(32) {
            0 => 4090 + self.below(12),
            1 | 2 => 60 + self.below(70),
            _ => self.below(6),
        }
    }

    /// Overwrites, inserts or removes a few bytes, preferring those that make extreme lengths.
    fn mutate(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut bytes = bytes.to_vec();
        for _ in 0..=self.below(3) {
            let at = self.below(bytes.len() + 1);
            let byte = [0, 1, 0x7f, 0x80, 0xff, self.below(256) as u8][self.below(6)];
            let end = bytes.len().min(at + self.below(3));
            let count = self.below(5);
            match self.below(3) {
                0 => drop(bytes.splice(at..end, vec![byte; count])),
                _ => bytes[at..end].fill(byte),
            }
        }
        bytes
    }
}

/// A type of which tests can make values.
pub(crate) trait Sample {
    fn sample(source: &mut Source, field: &str) -> Self;
}

macro_rules! samples {
    ($($type:ty: $from:expr,)*) => {$(
        impl Sample for $type {
            fn sample(source: &mut Source, field: &str) -> Self {
                let from: fn(u64) -> Self = $from;
                from(source.number(field))
            }
        }
    )*};
}
samples! {
    bool: |n| n & 1 == 1,
    i8: |n| n as i8,
    i16: |n| n as i16,
    i32: |n| n as i32,
    i64: |n| n as i64,
    Float: |n| Float::new(n as f64),
    ErrorCode: |n| ErrorCode(n as i16),
    Uuid: |n| Uuid::from_u128(n.into()),
}

impl Sample for String {
    fn sample(source: &mut Source, field: &str) -> Self {
        if source.is_golden() {
            return format!("{}{:02x}", &field[..1], source.number(field) as u8);
        }
        ["a", "é", "\0"][source.below(3)].repeat(source.length())
    }
}

impl Sample for Bytes {
    fn sample(source: &mut Source, field: &str) -> Self {
        let word = i32::sample(source, field).to_be_bytes();
        let length = if source.is_golden() {
            4
        } else {
            source.length()
        };
        word.into_iter().cycle().take(length).collect()
    }
}

impl Sample for crate::Chunks {
    fn sample(source: &mut Source, field: &str) -> Self {
        Bytes::sample(source, field).into()
    }
}

impl<T: Sample> Sample for Vec<T> {
    fn sample(source: &mut Source, field: &str) -> Self {
        let count = if source.is_golden() {
            1
        } else {
            source.below(4)
        };
        (0..count).map(|_| T::sample(source, field)).collect()
    }
}

impl<T: Sample> Sample for Option<T> {
    fn sample(source: &mut Source, field: &str) -> Self {
        let is_null = source.nullable && !source.is_golden() && source.below(3) == 0;
        (!is_null).then(|| T::sample(source, field))
    }
}

fn hex(text: &str) -> Bytes {
    let text = text.replace(' ', "");
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
    (0..text.len()).step_by(2).map(byte).collect()
}

/// The rest of the line of a golden file that starts with these words.
fn golden_line<'a>(file: &'a str, start: &str) -> &'a str {
    let rest = |line: &'a str| line.strip_prefix(start)?.strip_prefix(' ');
    let found = file.lines().find_map(rest);
    found.unwrap_or_else(|| panic!("no golden bytes for {start}"))
}
