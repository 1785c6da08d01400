//! The envelope in which nodes send each other some errors.

use serde::{Deserialize, Serialize};

/// An error as nodes of level 9 expect it.
#[derive(Debug, Serialize, Deserialize)]
pub enum PeerError<E> {
    Typed(E),
}

impl<E> PeerError<E> {
    pub fn into_error(self) -> E {
        let Self::Typed(error) = self;
        error
    }
}
