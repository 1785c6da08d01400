//! Who may do what (layer 2, pure): users, tokens, roles and ACLs; the decision for callers without credentials;
//! and the guard against web pages that reach for a node on the reader's own machine.

mod acl;
mod credential;
mod decision;
pub(crate) mod directory;
mod error;
pub mod guard;
mod jwt_crypto;
pub(crate) mod names;
mod quota;
mod rights;
mod scope;
pub(crate) mod token;

pub use acl::{AclOperation, AclResource, AclRule, Effect};
pub(crate) use credential::Proof;
pub use credential::{AuthMethod, Credentials};
pub use decision::{
    AnonymousAccess, Decision, Denied, Operation, Policy, Principal, Resource, decide,
};
pub(crate) use directory::Directory;
pub use error::AuthError;
pub use quota::Quota;
pub(crate) use quota::Rate;
pub(crate) use rights::{ADMIN, AUDIT_TOPIC, Subject};
pub(crate) use scope::Scope;
pub use token::OidcOptions;
