//! Typed message attributes: their rules, their MD5 sum, and the headers that store them.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};

use super::error::{Result, invalid};
use super::requests::{Strings, check_values};
use pilgrimage_core::record::{RedrivenCopy, says_when};

const MOST: usize = 10;
const NAME_BYTES: usize = 256;
// SQS reserves the prefix `aws.`, so no attribute has one of these names.
const TYPES: &str = "aws.types";
const ESCAPED: &str = "aws.escaped.";

pub(crate) type Attributes = BTreeMap<String, Attribute>;
pub(crate) type Headers = Vec<(String, Bytes)>;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub(crate) struct Attribute {
    data_type: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    string_value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    binary_value: Option<String>,
    #[serde(skip_serializing)]
    string_list_values: Option<Vec<String>>,
    #[serde(skip_serializing)]
    binary_list_values: Option<Vec<String>>,
}

/// SQS allows the characters of XML.
pub(crate) fn is_text(text: &str) -> bool {
    text.chars()
        .all(|it| matches!(it, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..))
}

pub(crate) fn as_text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|it| is_text(it))
}

fn is_name(name: &str) -> bool {
    let is_part = |part: &str| {
        !part.is_empty()
            && part
                .chars()
                .all(|it| it.is_alphanumeric() || "-_".contains(it))
    };
    let is_reserved = name.split_once('.').is_some_and(|(first, _)| {
        ["aws", "amazon"]
            .iter()
            .any(|it| first.eq_ignore_ascii_case(it))
    });
    name.len() <= NAME_BYTES && !is_reserved && name.split('.').all(is_part)
}

/// Whether queues act on a header of this name.
fn is_interpreted(name: &str) -> bool {
    says_when(name) || name.starts_with("dead-letter-") || RedrivenCopy::is_header(name)
}

/// A type without its custom label, as in `Number.float`.
fn base_type(data_type: &str) -> &str {
    data_type.split('.').next().unwrap_or_default()
}

impl Attribute {
    /// Without a type, or with one that does not fit, the value decides.
    pub(crate) fn new(value: &[u8], data_type: Option<&str>) -> Self {
        let binary_type = data_type.filter(|it| base_type(it) == "Binary");
        match as_text(value).filter(|_| binary_type.is_none()) {
            Some(text) => Self {
                data_type: data_type.unwrap_or("String").into(),
                string_value: Some(text.into()),
                ..Self::default()
            },
            None => Self {
                data_type: binary_type.unwrap_or("Binary").into(),
                binary_value: Some(BASE64_STANDARD.encode(value)),
                ..Self::default()
            },
        }
    }

    /// Empty if it is missing or malformed.
    pub(crate) fn value(&self) -> Vec<u8> {
        match &self.binary_value {
            Some(encoded) => BASE64_STANDARD.decode(encoded).unwrap_or_default(),
            None => self.string_value.clone().unwrap_or_default().into_bytes(),
        }
    }

    pub(crate) fn is_string(&self) -> bool {
        self.data_type == "String" && self.check().is_ok()
    }

    fn check(&self) -> Result<(), &'static str> {
        if self
            .string_list_values
            .iter()
            .chain(&self.binary_list_values)
            .any(|it| !it.is_empty())
        {
            return Err("cannot have StringListValues or BinaryListValues");
        }
        if NAME_BYTES < self.data_type.len() || !is_text(&self.data_type) {
            return Err("needs a DataType of at most 256 characters");
        }
        match (
            base_type(&self.data_type),
            &self.string_value,
            &self.binary_value,
        ) {
            ("String", Some(text), None) if !text.is_empty() && is_text(text) => Ok(()),
            ("Number", Some(text), None) if text.parse().is_ok_and(|it: f64| it.abs() <= 1e126) => {
                Ok(())
            }
            ("Binary", None, Some(_)) if !self.value().is_empty() => Ok(()),
            ("String", ..) => {
                Err("needs only a StringValue, which is not empty and has no control characters")
            }
            ("Number", ..) => Err("needs only a StringValue, which is a number"),
            ("Binary", ..) => Err("needs only a BinaryValue, which is Base64 and not empty"),
            _ => Err("needs the DataType String, Number or Binary"),
        }
    }
}

/// What they add to the size of a message.
pub(crate) fn size(attributes: &Attributes) -> usize {
    attributes
        .iter()
        .map(|(name, it)| name.len() + it.data_type.len() + it.value().len())
        .sum()
}

pub(crate) fn md5(bytes: &[u8]) -> String {
    format!("{:032x}", u128::from_be_bytes(Md5::digest(bytes).into()))
}

/// The sum that SDKs verify; none without attributes.
pub(crate) fn md5_of(attributes: &Attributes) -> Option<String> {
    let sized = |bytes: &[u8]| [&(bytes.len() as u32).to_be_bytes(), bytes].concat();
    let mut encoded = Vec::new();
    for (name, it) in attributes {
        encoded.extend(sized(name.as_bytes()));
        encoded.extend(sized(it.data_type.as_bytes()));
        encoded.push(if it.binary_value.is_some() { 2 } else { 1 });
        encoded.extend(sized(&it.value()));
    }
    (!encoded.is_empty()).then(|| md5(&encoded))
}

pub(crate) fn to_headers(attributes: &Attributes) -> Result<Headers> {
    if MOST < attributes.len() {
        return Err(invalid(format!(
            "a message has at most {MOST} attributes, not {}",
            attributes.len()
        )));
    }
    let (mut headers, mut types) = (Headers::new(), serde_json::Map::new());
    for (name, it) in attributes {
        if !is_name(name) {
            let rule = "has up to 256 letters, digits, hyphens, underscores and single inner periods, and no prefix AWS. or Amazon.";
            return Err(invalid(format!(
                "the name of a message attribute {rule}: {name:?}"
            )));
        }
        it.check()
            .map_err(|why| invalid(format!("the message attribute {name} {why}")))?;
        let prefix = if is_interpreted(name) { ESCAPED } else { "" };
        headers.push((format!("{prefix}{name}"), it.value().into()));
        if it.data_type != "String" {
            types.insert(name.clone(), it.data_type.clone().into());
        }
    }
    if !types.is_empty() {
        headers.push((
            TYPES.into(),
            serde_json::Value::from(types).to_string().into(),
        ));
    }
    Ok(headers)
}

/// The attributes that `wanted` selects: by name, with a prefix as in `order.*`, or all.
pub(crate) fn from_headers(headers: &Headers, wanted: &[String]) -> Attributes {
    let is_wanted = |name: &str| {
        wanted.iter().any(|it| {
            [name, "All", "*"].contains(&it.as_str())
                || it
                    .strip_suffix(".*")
                    .is_some_and(|prefix| name.starts_with(prefix))
        })
    };
    let types = headers
        .iter()
        .find(|(name, json)| name == TYPES && check_values(json).is_ok());
    let types: Strings = types
        .and_then(|(_, json)| serde_json::from_slice(json).ok())
        .unwrap_or_default();
    let plain = headers
        .iter()
        .filter(|(name, value)| !is_interpreted(name) && !value.is_empty());
    plain
        .map(|(name, value)| (name.strip_prefix(ESCAPED).unwrap_or(name), value))
        .filter(|(name, _)| is_name(name) && is_wanted(name))
        .map(|(name, value)| {
            (
                name.to_owned(),
                Attribute::new(value, types.get(name).map(String::as_str)),
            )
        })
        .collect()
}
