//! Reads a binary datum, to check it or to render it as JSON.

use serde::Serialize;

use super::json::{Shape, too_deep};
use super::logical::{Logical, parse_uuid};
use super::model::{Kind, Model, Record, Type, TypeId, Union};
use super::{encode, violation, within};
use crate::Violation;
use crate::limits::{DATA_DEPTH, DECODED_BYTES};

/// The values allowed in a datum of `len` bytes. Nulls and empty records take no bytes, so a few bytes
/// could otherwise hold any number of them.
pub(super) fn budget(len: usize) -> usize {
    len.saturating_mul(16).saturating_add(4096)
}

pub(super) fn check(model: &Model, payload: &[u8]) -> Result<(), Violation> {
    Decoder::<false>::run(model, payload).map(drop)
}

pub(super) fn to_json(model: &Model, payload: &[u8]) -> Result<String, Violation> {
    let json = Decoder::<true>::run(model, payload)?;
    String::from_utf8(json).map_err(|error| violation(error.to_string()))
}

/// Walks a datum, and writes JSON only if `RENDER` is set.
struct Decoder<'a, const RENDER: bool> {
    model: &'a Model,
    rest: &'a [u8],
    json: Vec<u8>,
    /// How many more values may be read.
    values: usize,
    /// The budget for testing whether the value of a union can stay bare.
    steps: usize,
}

impl<'a, const RENDER: bool> Decoder<'a, RENDER> {
    fn run(model: &'a Model, payload: &'a [u8]) -> Result<Vec<u8>, Violation> {
        let capacity = (2 * payload.len()).min(DECODED_BYTES);
        let mut decoder = Self {
            model,
            rest: payload,
            json: Vec::with_capacity(if RENDER { capacity } else { 0 }),
            values: budget(payload.len()),
            steps: encode::budget(model, 4 * payload.len()),
        };
        decoder.value(model.root, 0)?;
        match decoder.rest.len() {
            0 => Ok(decoder.json),
            1 => Err(violation("1 trailing byte follows the Avro datum")),
            n => Err(violation(format!(
                "{n} trailing bytes follow the Avro datum"
            ))),
        }
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8], Violation> {
        self.rest.split_off(..len).ok_or_else(truncated)
    }

    fn take_array<const N: usize>(&mut self) -> Result<[u8; N], Violation> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or_else(truncated)?;
        self.rest = rest;
        Ok(*bytes)
    }

    /// A zigzag varint of at most `bits` bits.
    fn varint(&mut self, bits: u32) -> Result<i64, Violation> {
        let (mut zigzag, mut shift) = (0u64, 0);
        loop {
            let [byte] = self.take_array()?;
            if bits - shift < 7 && byte >> (bits - shift) != 0 {
                return Err(violation(format!("an integer has more than {bits} bits")));
            }
            zigzag |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64));
            }
            shift += 7;
        }
    }

    fn length(&mut self) -> Result<usize, Violation> {
        usize::try_from(self.varint(64)?).map_err(|_| violation("a length is negative"))
    }

    fn position(&mut self, count: usize, what: &str) -> Result<usize, Violation> {
        let index = self.varint(32)?;
        let position = usize::try_from(index).ok().filter(|&p| p < count);
        position.ok_or_else(|| violation(format!("there is no {what} with index {index}")))
    }

    fn string(&mut self) -> Result<&'a str, Violation> {
        let len = self.length()?;
        str::from_utf8(self.take(len)?).map_err(|_| violation("a string is not valid UTF-8"))
    }

    fn write(&mut self, text: &str) {
        if RENDER {
            self.json.extend_from_slice(text.as_bytes());
        }
    }

    fn write_json(&mut self, value: impl Serialize) -> Result<(), Violation> {
        if RENDER {
            serde_json::to_writer(&mut self.json, &value).map_err(|e| violation(e.to_string()))?;
        }
        Ok(())
    }

    fn value(&mut self, id: TypeId, depth: usize) -> Result<(), Violation> {
        let too_many = || violation("the datum has too many values that take no bytes");
        self.values = self.values.checked_sub(1).ok_or_else(too_many)?;
        let ty = &self.model[id];
        match &ty.kind {
            Kind::Record(_) | Kind::Array(_) | Kind::Map(_) if depth == DATA_DEPTH => {
                return Err(violation(too_deep()));
            }
            Kind::Record(record) => self.record(record, depth + 1)?,
            Kind::Array(items) => self.array(*items, depth + 1)?,
            Kind::Map(values) => self.map(*values, depth + 1)?,
            Kind::Union(union) => self.union(union, depth)?,
            Kind::Null => self.write("null"),
            Kind::Boolean => match self.take_array()? {
                [0] => self.write("false"),
                [1] => self.write("true"),
                _ => return Err(violation("a boolean is neither 0 nor 1")),
            },
            Kind::Int => self.varint(32).and_then(|n| self.write_json(n))?,
            Kind::Long => self.varint(64).and_then(|n| self.write_json(n))?,
            Kind::Float => {
                let number = f32::from_le_bytes(self.take_array()?);
                self.float(number)?;
            }
            Kind::Double => {
                let number = f64::from_le_bytes(self.take_array()?);
                self.float(number)?;
            }
            Kind::String => {
                let text = self.string()?;
                if let Some(Logical::Uuid) = ty.logical {
                    parse_uuid(text).map_err(violation)?;
                }
                self.write_json(text)?;
            }
            Kind::Bytes => self.length().and_then(|len| self.bytes(ty, len))?,
            Kind::Fixed(size) => self.bytes(ty, *size)?,
            Kind::Enum(enumeration) => {
                let position = self.position(enumeration.symbols.len(), "enum symbol")?;
                self.write_json(&enumeration.symbols[position])?;
            }
        }
        if RENDER && self.json.len() > DECODED_BYTES {
            return Err(violation(format!(
                "its JSON would be longer than {DECODED_BYTES} bytes"
            )));
        }
        Ok(())
    }

    fn float(&mut self, number: impl Serialize + Into<f64> + Copy) -> Result<(), Violation> {
        match number.into() {
            f64::INFINITY => self.write_json("Infinity"),
            f64::NEG_INFINITY => self.write_json("-Infinity"),
            wide if wide.is_nan() => self.write_json("NaN"),
            _ => self.write_json(number),
        }
    }

    fn bytes(&mut self, ty: &Type, len: usize) -> Result<(), Violation> {
        if let Some(Logical::Uuid) = ty.logical {
            let uuid = uuid::Uuid::from_bytes(self.take_array()?);
            return self.write_json(uuid);
        }
        let bytes = self.take(len)?;
        match ty.logical {
            Some(Logical::Decimal(decimal)) if RENDER => {
                self.write_json(decimal.to_text(bytes).map_err(violation)?)
            }
            Some(Logical::Decimal(decimal)) => decimal.check(bytes).map_err(violation),
            _ if RENDER => self.write_json(String::from_iter(bytes.iter().map(|&b| char::from(b)))),
            _ => Ok(()),
        }
    }

    fn record(&mut self, record: &Record, depth: usize) -> Result<(), Violation> {
        self.write("{");
        for (position, field) in record.fields.iter().enumerate() {
            self.write(if position == 0 { "" } else { "," });
            self.write_json(&field.name)?;
            self.write(":");
            self.value(field.type_id, depth)
                .map_err(|e| within(&field.name, e))?;
        }
        self.write("}");
        Ok(())
    }

    fn array(&mut self, items: TypeId, depth: usize) -> Result<(), Violation> {
        self.write("[");
        self.blocks(|this, index| this.value(items, depth).map_err(|e| within(index, e)))?;
        self.write("]");
        Ok(())
    }

    fn map(&mut self, values: TypeId, depth: usize) -> Result<(), Violation> {
        self.write("{");
        self.blocks(|this, _| {
            let key = this.string()?;
            this.write_json(key)?;
            this.write(":");
            this.value(values, depth).map_err(|e| within(key, e))
        })?;
        self.write("}");
        Ok(())
    }

    /// Calls `item` with the index of each item of an array or map.
    fn blocks(
        &mut self,
        mut item: impl FnMut(&mut Self, usize) -> Result<(), Violation>,
    ) -> Result<(), Violation> {
        let mut index = 0;
        loop {
            // A negative count is followed by the block's size, by which readers may skip it.
            let (count, size) = match self.varint(64)? {
                0 => return Ok(()),
                count @ ..0 => (count, Some(self.length()?)),
                count => (count, None),
            };
            let before = self.rest.len();
            for _ in 0..count.unsigned_abs() {
                if index > 0 {
                    self.write(",");
                }
                item(self, index)?;
                index += 1;
            }
            if size.is_some_and(|size| size != before - self.rest.len()) {
                return Err(violation("a block has another size than it declares"));
            }
        }
    }

    fn union(&mut self, union: &Union, depth: usize) -> Result<(), Violation> {
        let position = self.position(union.branches.len(), "union branch")?;
        let (id, start) = (union.branches[position], self.json.len());
        self.value(id, depth)?;
        if RENDER && !self.reads_back(union, position, start) {
            let label = format!("{{{}:", serde_json::Value::from(self.model[id].label()));
            self.json.splice(start..start, label.into_bytes());
            self.write("}");
        }
        Ok(())
    }

    /// Whether encoding the JSON from `start` on would choose the branch at `position`.
    fn reads_back(&mut self, union: &Union, position: usize, start: usize) -> bool {
        let json = &self.json[start..];
        let first_key = json.strip_prefix(b"{\"").and_then(|rest| {
            let key = rest.split(|&byte| byte == b'"').next()?;
            str::from_utf8(key).ok()
        });
        let looks_labelled = first_key.is_some_and(|key| union.positions.contains_key(key));
        if !looks_labelled && union.candidates(Shape::of_text(json)).first() == Some(&position) {
            return true;
        }
        encode::branch_of(self.model, union, json, &mut self.steps) == Some(position)
    }
}

fn truncated() -> Violation {
    violation("the Avro datum ends too early")
}
