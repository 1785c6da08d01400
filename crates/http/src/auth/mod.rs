//! Authentication over HTTP: the check in front of every route, and the routes for logins, users, keys and ACLs.

pub(super) mod accounts;
pub(super) mod caller;
pub(super) mod credentials;
pub(super) mod gate;
pub(super) mod session;
pub(super) mod tokens;
pub(super) mod watched;
