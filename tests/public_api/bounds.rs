//! The traits that `impls!` lists use, with short names for the common sets.

pub(crate) use std::error::Error;
pub(crate) use std::fmt::{Debug, Display};
pub(crate) use std::hash::Hash;
pub(crate) use std::panic::{RefUnwindSafe, UnwindSafe};
pub(crate) use std::str::FromStr;

pub(crate) use serde::Serialize;
pub(crate) use serde::de::DeserializeOwned;
pub(crate) use utoipa::ToSchema;

/// Every stable auto trait. A private field can take one away without a visible change.
pub(crate) trait Auto: Shared + UnwindSafe + RefUnwindSafe {}
impl<T: Shared + UnwindSafe + RefUnwindSafe> Auto for T {}

/// The auto traits of a type that is not unwind safe.
pub(crate) trait Shared: Send + Sync + Unpin {}
impl<T: Send + Sync + Unpin> Shared for T {}

/// The usual derives of plain data.
pub(crate) trait Value: Debug + Clone + Eq {}
impl<T: Debug + Clone + Eq> Value for T {}

/// Serialization in both directions.
pub(crate) trait Serde: Serialize + DeserializeOwned {}
impl<T: Serialize + DeserializeOwned> Serde for T {}
