//! Who may do what (layer 2, pure): the decision on every operation, and the guard against web
//! pages that reach for a node on the reader's own machine.

mod acl;
mod credential;
mod decision;
pub mod guard;
mod quota;

pub use acl::{AclOperation, AclResource, AclRule, Effect};
pub use credential::{AuthMethod, Credentials};
pub use decision::{
    AnonymousAccess, Decision, Denied, Operation, Policy, Principal, Resource, decide,
};
pub use quota::Quota;
