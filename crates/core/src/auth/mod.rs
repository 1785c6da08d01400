//! Who may do what (pure): users, tokens, roles and ACLs; the decision for callers without credentials;
//! and the guard against web pages that reach for a node on the reader's own machine.

mod acl;
pub mod browser_token;
mod claims;
mod credential;
mod decision;
pub mod directory;
mod ed25519;
mod error;
pub mod guard;
mod jwt_crypto;
mod kafka_operation;
mod key_record;
mod letter_sources;
pub mod names;
mod quota;
mod rights;
mod scope;
pub mod scram;
pub mod sign_on;
pub mod token;

pub use acl::{AclOperation, AclResource, AclRule, Effect};
pub use browser_token::BrowserToken;
pub use credential::Proof;
pub use credential::{AuthMethod, Credentials};
pub use decision::{
    AnonymousAccess, Decision, Denied, Operation, Policy, Principal, Resource, decide,
};
pub use directory::Directory;
pub use error::AuthError;
pub use kafka_operation::KafkaOperation;
pub use letter_sources::LetterSources;
pub use quota::KafkaRates;
pub use quota::Quota;
pub use quota::Rate;
pub use rights::ADMIN;
pub use rights::Rights;
pub use rights::Subject;
pub use rights::role_rules;
pub use rights::{ATTEMPTS_TOPIC, AUDIT_TOPIC, EVENT_IDS_TOPIC};
pub use scope::Scope;
pub use token::OidcOptions;
