//! An authenticated caller, and the checks of its rights.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use foldhash::fast::RandomState;

use super::gate::Current;
use super::{Access, AuditEvent};
use crate::topics::Topics;
use pilgrimage_api::v1::Identity;
use pilgrimage_core::auth::{
    AclRule, AuthError, BrowserToken, Directory, KafkaOperation, Operation, Proof, Resource,
    Subject,
};
use pilgrimage_core::types::{Timestamp, TopicName};
use pilgrimage_schema::SubjectName;

/// Why a method of `UserBroker` failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AccessError<E> {
    /// The caller may not do this, or is no longer authenticated. Nothing happened.
    #[error(transparent)]
    Auth(#[from] AuthError),
    /// The error of the same method of `Broker`.
    #[error(transparent)]
    Broker(E),
}

impl<E> AccessError<E> {
    /// Converts either kind of error.
    pub fn map_either<T>(
        self,
        auth: impl FnOnce(AuthError) -> T,
        broker: impl FnOnce(E) -> T,
    ) -> T {
        match self {
            Self::Auth(error) => auth(error),
            Self::Broker(error) => broker(error),
        }
    }
}

/// A caller whose credentials were verified. Every check uses the current users and ACLs.
pub struct Authenticated {
    pub(super) access: Arc<Access>,
    proof: Arc<Proof>,
    /// The caller at the time of authentication. Decisions use the current roles instead.
    subject: Arc<Subject>,
    /// Present if the caller is a web page. `proof` and `subject` are then those of the token's issuer.
    browser_token: Option<Box<BrowserToken>>,
    address: Option<SocketAddr>,
    pub(super) audit_detail: OnceLock<String>,
    /// Bytes of a body that were counted, and that no written record has used up.
    prepaid: AtomicU64,
    /// The topic of results in which this request reads only those of jobs whose own topics it checks.
    job_results: OnceLock<TopicName>,
    /// What a request has been allowed so far, if it is to be checked again while it runs.
    granted: Option<Mutex<HashSet<(Operation, Resource), RandomState>>>,
}

impl std::fmt::Debug for Authenticated {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Authenticated({})", self.name())
    }
}

impl Authenticated {
    pub(super) fn new(
        access: &Arc<Access>,
        directory: &Directory,
        proof: Arc<Proof>,
        address: Option<SocketAddr>,
    ) -> Result<Self, AuthError> {
        Ok(Self {
            subject: access.resolve_proof(directory, &proof)?.clone(),
            access: access.clone(),
            proof,
            browser_token: None,
            address,
            audit_detail: OnceLock::new(),
            job_results: OnceLock::new(),
            granted: None,
            prepaid: AtomicU64::new(0),
        })
    }

    pub(super) fn limited_to(mut self, token: BrowserToken) -> Self {
        self.browser_token = Some(token.into());
        self
    }

    /// The browser token that the request came with, if it did.
    pub fn browser_token(&self) -> Option<&BrowserToken> {
        self.browser_token.as_deref()
    }

    pub(super) fn proof(&self) -> &Arc<Proof> {
        &self.proof
    }

    pub(super) fn expires_at(&self) -> Option<Timestamp> {
        self.access.directory().expiry_of(&self.proof)
    }

    pub(super) fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// The caller's name.
    pub fn name(&self) -> &str {
        &self.subject.name
    }

    /// Who the caller was when it was authenticated.
    pub fn identity(&self) -> Identity {
        let profile = self.proof.profile().cloned().unwrap_or_default();
        Identity {
            name: self.subject.name.clone(),
            roles: self.subject.roles.clone(),
            method: self.proof.method(),
            display_name: profile.display_name,
            missing_claim: profile.missing_claim,
            expires_at: self.expires_at().map(Timestamp::rfc3339),
        }
    }

    /// The caller's built-in roles as rules, and the ACLs that apply to the caller.
    pub fn rules(&self) -> Result<Vec<AclRule>, AuthError> {
        let directory = self.access.directory();
        Ok(directory.rules_of(self.subject_in(&directory)?))
    }

    pub(crate) fn event(
        &self,
        event: &'static str,
        action: String,
        result: &'static str,
    ) -> AuditEvent {
        AuditEvent {
            event,
            principal: Some(self.name().to_owned()),
            address: self.address,
            action,
            result,
            detail: None,
        }
    }

    pub(crate) fn current(&self) -> Result<Current, AuthError> {
        let directory = self.access.directory();
        let subject = self.subject_in(&directory)?.clone();
        Ok(Current { directory, subject })
    }

    pub(super) fn subject_in<'a>(
        &'a self,
        directory: &'a Directory,
    ) -> Result<&'a Arc<Subject>, AuthError> {
        self.access.refuse_if_behind()?;
        if let Some(token) = &self.browser_token {
            self.access.check_browser_token(token)?;
        }
        self.access.resolve_proof(directory, &self.proof)
    }

    /// Checks that the caller may do `operation` on `resource` now.
    pub async fn authorize(
        &self,
        operation: Operation,
        resource: &Resource,
    ) -> Result<(), AuthError> {
        if let Some(token) = &self.browser_token {
            token.check(operation, resource)?;
        }
        self.authorize_issuer(operation, resource).await
    }

    /// As [`authorize`](Self::authorize), but a browser token has all the rights of its issuer.
    pub async fn authorize_issuer(
        &self,
        operation: Operation,
        resource: &Resource,
    ) -> Result<(), AuthError> {
        let check = |directory: &Directory| {
            self.check_right(directory, self.subject_in(directory)?, operation, resource)
        };
        if let Err(error) = self.access.with_directory(check).await {
            return Err(self.audit_refusal(error));
        }
        self.remember(operation, resource);
        Ok(())
    }

    /// Declares that this HTTP request reads `results` only for single jobs, and checks `read` on their topics. A deny
    /// on the topic of other jobs then does not refuse it.
    pub fn reads_single_jobs(&self, results: &TopicName) {
        self.job_results.get_or_init(|| results.clone());
    }

    fn check_right(
        &self,
        directory: &Directory,
        subject: &Subject,
        operation: Operation,
        resource: &Resource,
    ) -> Result<(), AuthError> {
        match (operation, resource, self.job_results.get()) {
            (Operation::Read, Resource::Topic(topic), Some(results))
                if topic == results && directory.rights.reads_but_for_sources(subject, topic) =>
            {
                Ok(())
            }
            _ => directory.rights.check(subject, operation, resource),
        }
    }

    /// Notes a right that the request has used, for [`recheck`](Self::recheck).
    pub(super) fn remember(&self, operation: Operation, resource: &Resource) {
        if let Some(granted) = &self.granted {
            let mut granted = granted.lock().unwrap_or_else(PoisonError::into_inner);
            granted.insert((operation, resource.clone()));
        }
    }

    fn audit_refusal(&self, error: AuthError) -> AuthError {
        // The HTTP layer records its own refusals, with the request.
        if self.address.is_none() {
            self.access
                .audit(self.event("denied", error.to_string(), "denied"));
        }
        error
    }

    /// As [`authorize`](Self::authorize), for a subject of the schema registry.
    pub async fn authorize_subject(
        &self,
        operation: Operation,
        subject: &str,
    ) -> Result<(), AuthError> {
        let subject =
            SubjectName::parse(subject).map_err(|error| AuthError::invalid(error.message))?;
        let check =
            |directory: &Directory| self.check_subject(directory, operation, subject.as_str());
        let checked = self.access.with_directory(check).await;
        checked.map_err(|error| self.audit_refusal(error))
    }

    /// The same for a transactional id.
    ///
    /// # Errors
    /// As [`authorize`](Self::authorize).
    pub async fn authorize_transactional_id(
        &self,
        operation: Operation,
        id: &str,
    ) -> Result<(), AuthError> {
        let check = |directory: &Directory| {
            directory
                .rights
                .check_transactional_id(self.subject_in(directory)?, operation, id)
        };
        self.access
            .with_directory(check)
            .await
            .map_err(|error| self.audit_refusal(error))
    }

    /// Whether a list may show this transactional id.
    pub fn sees_transactional_id(&self, id: &str) -> bool {
        self.current().is_ok_and(|it| {
            it.directory
                .rights
                .check_transactional_id(&it.subject, Operation::Describe, id)
                .is_ok()
        })
    }

    fn check_subject(
        &self,
        directory: &Directory,
        operation: Operation,
        subject: &str,
    ) -> Result<(), AuthError> {
        let caller = self.subject_in(directory)?;
        directory
            .rights
            .check_schema_subject(caller, operation, subject)
    }

    /// Whether the caller may do this.
    pub fn may(&self, operation: Operation, resource: &Resource) -> bool {
        let directory = self.access.directory();
        let subject = self.subject_in(&directory);
        subject.is_ok_and(|subject| directory.rights.allows(subject, operation, resource))
    }

    /// As [`may`](Self::may), for the part of an operation that one of Kafka's ACLs allows.
    pub fn may_in_part(&self, part: (Operation, KafkaOperation), resource: &Resource) -> bool {
        self.current()
            .is_ok_and(|it| it.directory.rights.allows_part(&it.subject, part, resource))
    }

    /// Whether an ACL denies the caller this.
    pub fn is_denied(&self, operation: Operation, resource: &Resource) -> bool {
        self.current()
            .is_ok_and(|it| it.directory.rights.denies(&it.subject, operation, resource))
    }

    /// Checks `operation` on a topic that using it would create if it does not exist.
    pub async fn authorize_creating(
        &self,
        operation: Operation,
        topic: &TopicName,
    ) -> Result<(), AuthError> {
        self.authorize(operation, &Resource::Topic(topic.clone()))
            .await?;
        self.authorize_creation(&self.access.topics, topic).await
    }

    /// Checks `create` if producing through `topics` would create `topic`.
    pub async fn authorize_creation(
        &self,
        topics: &Topics,
        topic: &TopicName,
    ) -> Result<(), AuthError> {
        if !topics.would_create(topic).await? {
            return Ok(());
        }
        let resource = Resource::Topic(topic.clone());
        let checked = Box::pin(self.authorize(Operation::Create, &resource)).await;
        checked.map_err(|error| match error {
            AuthError::Forbidden(detail) => {
                AuthError::Forbidden(format!("{detail}, which does not exist"))
            }
            error => error,
        })
    }

    /// Audits a change that the user has made through the embedded API.
    pub fn audit_change<T, E>(
        &self,
        action: String,
        done: Result<T, E>,
    ) -> Result<T, AccessError<E>> {
        let result = if done.is_ok() { "success" } else { "failure" };
        self.access.audit(self.event("change", action, result));
        done.map_err(AccessError::Broker)
    }
}

/// For requests that last, and for quotas.
impl Authenticated {
    /// As [`may`](Self::may), for a subject of the schema registry.
    pub fn may_on_subject(&self, operation: Operation, subject: &str) -> bool {
        self.check_subject(&self.access.directory(), operation, subject)
            .is_ok()
    }

    /// Remembers what is authorized from now on, for [`recheck`](Self::recheck).
    pub fn remember_grants(&mut self) {
        self.granted = Some(Default::default());
    }

    /// Checks that the credentials, and everything that was remembered, still hold.
    pub fn recheck(&self) -> Result<(), AuthError> {
        let directory = self.access.directory();
        let subject = self.subject_in(&directory)?;
        let Some(granted) = &self.granted else {
            return Ok(());
        };
        let granted = granted.lock().unwrap_or_else(PoisonError::into_inner);
        let node = &self.access.node;
        granted.iter().try_for_each(|(operation, resource)| {
            self.check_right(&directory, subject, *operation, resource)?;
            match (operation, resource) {
                // The rest of an upload would create a deleted topic again.
                (Operation::Write, Resource::Topic(topic))
                    if node.options().auto_create_topics && node.find_topic(topic).is_none() =>
                {
                    directory.rights.check(subject, Operation::Create, resource)
                }
                _ => Ok(()),
            }
        })
    }

    /// Counts bytes against the caller's current quota, and says how long a stream should pause after them.
    pub fn count_bytes(&self, bytes: u64) -> Option<Duration> {
        let directory = self.access.directory();
        let subject = self.subject_in(&directory).unwrap_or(&self.subject);
        let caller = (&**subject, self.browser_token());
        self.access.quotas.count_bytes(caller, bytes)
    }

    /// Whether a request with so many bytes of a group member's data may pass beyond the caller's quota. A consumer
    /// that is paying off a large fetch must be able to rejoin its group, but not to fill the node's memory.
    pub fn take_member_allowance(&self, bytes: u64) -> bool {
        let directory = self.access.directory();
        let subject = self.subject_in(&directory).unwrap_or(&self.subject);
        self.access.quotas.take_member_allowance(subject, bytes)
    }

    /// As [`count_bytes`](Self::count_bytes), for a part of a request's body.
    pub fn count_received(&self, bytes: u64) {
        self.prepaid.fetch_add(bytes, Ordering::Relaxed);
        self.count_bytes(bytes);
    }

    /// Counts records that a request writes, as far as they are larger than its body: they may have been compressed, share
    /// headers, or come from the node itself.
    pub fn count_written(&self, bytes: usize) {
        let bytes = bytes as u64;
        let spend = |prepaid: u64| Some(prepaid.saturating_sub(bytes));
        let (Ok(prepaid) | Err(prepaid)) =
            self.prepaid
                .try_update(Ordering::Relaxed, Ordering::Relaxed, spend);
        if prepaid < bytes {
            self.count_bytes(bytes - prepaid);
        }
    }

    /// Whether the caller had a limit on bytes when it was authenticated.
    pub fn has_byte_quota(&self) -> bool {
        self.subject.limits.bytes_per_second.is_some()
    }
}
