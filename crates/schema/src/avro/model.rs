//! The types of a schema, as a graph that is indexed for encoding and decoding.

use std::collections::HashMap;
use std::ops::Index;
use std::sync::Arc;

use super::json::{Json, Shape};
use super::logical::Logical;

/// A position in [`Model::types`].
pub(super) type TypeId = usize;

/// All types of a schema and its references.
pub(super) struct Model {
    pub(super) types: Vec<Type>,
    pub(super) root: TypeId,
    /// The number of fields and union branches, to which work budgets are scaled.
    pub(super) size: usize,
    /// The invalid names of the schema itself, as sorted messages. Other registries hold such schemas.
    pub(super) flaws: Vec<String>,
}

impl Index<TypeId> for Model {
    type Output = Type;

    fn index(&self, id: TypeId) -> &Type {
        &self.types[id]
    }
}

pub(super) struct Type {
    pub(super) kind: Kind,
    pub(super) logical: Option<Logical>,
    /// Set for records, enums and fixed types.
    pub(super) name: Option<Name>,
}

pub(super) enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Fixed(usize),
    Enum(Box<Enum>),
    Record(Box<Record>),
    Array(TypeId),
    Map(TypeId),
    Union(Box<Union>),
}

pub(super) struct Name {
    pub(super) full: Arc<str>,
    /// As written, with or without a namespace.
    pub(super) aliases: Vec<String>,
}

pub(super) struct Enum {
    pub(super) symbols: Vec<String>,
    pub(super) positions: HashMap<String, usize>,
    pub(super) has_default: bool,
}

#[derive(Default)]
pub(super) struct Record {
    pub(super) fields: Vec<Field>,
    pub(super) positions: HashMap<String, usize>,
}

pub(super) struct Field {
    pub(super) name: String,
    pub(super) aliases: Vec<String>,
    pub(super) type_id: TypeId,
    /// Checked only when it is used: other registries hold schemas with invalid defaults.
    pub(super) default: Option<Json<'static>>,
}

pub(super) struct Union {
    pub(super) branches: Vec<TypeId>,
    /// The position of each branch by its [`Type::label`].
    pub(super) positions: HashMap<Arc<str>, usize>,
    candidates: [Vec<usize>; Shape::ALL.len()],
}

impl Kind {
    pub(super) fn primitive(name: &str) -> Option<Self> {
        Some(match name {
            "null" => Self::Null,
            "boolean" => Self::Boolean,
            "int" => Self::Int,
            "long" => Self::Long,
            "float" => Self::Float,
            "double" => Self::Double,
            "bytes" => Self::Bytes,
            "string" => Self::String,
            _ => return None,
        })
    }

    pub(super) fn keyword(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
            Self::Fixed(_) => "fixed",
            Self::Enum(_) => "enum",
            Self::Record(_) => "record",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
        }
    }
}

impl Type {
    /// What identifies the type in a union: its full name, or else its keyword.
    pub(super) fn label(&self) -> &str {
        match &self.name {
            Some(name) => &name.full,
            None => self.kind.keyword(),
        }
    }

    /// How well the type suits bare JSON of a shape, lowest first. `None` if it never takes that shape.
    fn rank(&self, shape: Shape) -> Option<u8> {
        use {Kind as K, Shape as S};
        Some(match (shape, &self.kind, self.logical) {
            (S::Null, K::Null, _)
            | (S::Boolean, K::Boolean, _)
            | (S::Integer, K::Int | K::Long, _)
            | (S::String, K::Enum(_), _)
            | (S::Array, K::Array(_), _)
            | (S::Object, K::Record(_), _) => 0,
            (S::Integer | S::Fraction, K::Double, _)
            | (S::String, K::String, _)
            | (S::Object, K::Map(_), _) => 1,
            (S::Integer | S::Fraction, _, Some(Logical::Decimal(_))) | (S::String, _, Some(_)) => 2,
            (S::Integer | S::Fraction, K::Float, _) | (S::String, K::Bytes | K::Fixed(_), _) => 3,
            // `1.0` as an integer, and "NaN".
            (S::Fraction, K::Int | K::Long, _) | (S::String, K::Float | K::Double, _) => 4,
            _ => return None,
        })
    }
}

impl Union {
    pub(super) fn new(
        branches: Vec<TypeId>,
        positions: HashMap<Arc<str>, usize>,
        types: &[Type],
    ) -> Self {
        let candidates = Shape::ALL.map(|shape| {
            let rank = |&position: &usize| types[branches[position]].rank(shape);
            let mut found: Vec<_> = (0..branches.len()).filter(|p| rank(p).is_some()).collect();
            found.sort_by_key(rank);
            found
        });
        Self {
            branches,
            positions,
            candidates,
        }
    }

    /// The positions of the branches to try for a bare value, in order.
    pub(super) fn candidates(&self, shape: Shape) -> &[usize] {
        &self.candidates[shape as usize]
    }
}

/// The namespace and the last part of a full name.
pub(super) fn split_name(full: &str) -> (&str, &str) {
    full.rsplit_once('.').unwrap_or(("", full))
}
