//! An authenticated caller: the one check that every protocol calls, and the embedded API behind it.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use foldhash::fast::RandomState;

use super::AuditEvent;
use crate::{
    Broker, ConsumeError, FetchError, Fetched, LookupError, Once, Placed, Produce, ProduceError,
    Produced, TopicDescription, TopicError,
};
use pilgrimage_api::v1::{Identity, IdentityFields};
use pilgrimage_core::auth::{
    AclRule, AuthError, Directory, Operation, Proof, Resource, Scope, Subject,
};
use pilgrimage_core::record::{Record, StoredRecord};
use pilgrimage_core::types::{FetchPosition, Partition, Timestamp, TopicName};
use pilgrimage_schema::SubjectName;

/// Why a method of [`UserBroker`] failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AccessError<E> {
    /// The caller may not do this, or is no longer authenticated. Nothing happened.
    #[error(transparent)]
    Auth(#[from] AuthError),
    /// The error of the same method of [`Broker`].
    #[error(transparent)]
    Broker(E),
}

impl<E> AccessError<E> {
    /// Converts either kind of error.
    #[doc(hidden)]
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

/// A broker that is limited to the rights of one caller; see [`Broker::authenticate`].
///
/// Every call is checked against the current users and ACLs, so revoking a credential or a permission affects
/// handles that exist already. Quotas apply to HTTP requests only.
pub struct UserBroker {
    broker: Broker,
    proof: Arc<Proof>,
    /// The caller at the time of authentication. Decisions use the current roles instead.
    subject: Arc<Subject>,
    address: Option<SocketAddr>,
    pub(super) audit_detail: OnceLock<String>,
    /// What a request has been allowed so far, if it is to be checked again while it runs.
    granted: Option<Mutex<HashSet<(Operation, Resource), RandomState>>>,
}

impl std::fmt::Debug for UserBroker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "UserBroker({})", self.name())
    }
}

impl UserBroker {
    pub(super) fn new(
        broker: &Broker,
        directory: &Directory,
        proof: Arc<Proof>,
        address: Option<SocketAddr>,
    ) -> Result<Self, AuthError> {
        Ok(Self {
            subject: broker.resolve_proof(directory, &proof)?.clone(),
            broker: broker.clone(),
            proof,
            address,
            audit_detail: OnceLock::new(),
            granted: None,
        })
    }

    pub(super) fn broker(&self) -> &Broker {
        &self.broker
    }

    pub(super) fn proof(&self) -> &Arc<Proof> {
        &self.proof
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
        Identity::from(IdentityFields {
            name: self.subject.name.clone(),
            roles: self.subject.roles.clone(),
            method: self.proof.method(),
            expires_at: self.proof.expires_at().map(Timestamp::rfc3339),
        })
    }

    /// The caller's built-in roles as rules, and the ACLs that apply to the caller.
    #[doc(hidden)]
    pub fn rules(&self) -> Result<Vec<AclRule>, AuthError> {
        let directory = self.broker.directory();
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

    pub(super) fn subject_in<'a>(
        &'a self,
        directory: &'a Directory,
    ) -> Result<&'a Subject, AuthError> {
        self.broker.refuse_if_behind()?;
        Ok(self.broker.resolve_proof(directory, &self.proof)?)
    }

    /// Checks that the caller may do `operation` on `resource` now.
    ///
    /// # Errors
    /// [`AuthError::Forbidden`]; [`AuthError::Unauthenticated`] if the credentials have expired or were revoked.
    pub async fn authorize(
        &self,
        operation: Operation,
        resource: &Resource,
    ) -> Result<(), AuthError> {
        let check = |directory: &Directory| {
            directory
                .rights
                .check(self.subject_in(directory)?, operation, resource)
        };
        if let Err(error) = self.broker.with_directory(check).await {
            return Err(self.audit_refusal(error));
        }
        if let Some(granted) = &self.granted {
            let mut granted = granted.lock().unwrap_or_else(PoisonError::into_inner);
            granted.insert((operation, resource.clone()));
        }
        Ok(())
    }

    fn audit_refusal(&self, error: AuthError) -> AuthError {
        // The HTTP layer records its own refusals, with the request.
        if self.address.is_none() {
            self.broker
                .audit(self.event("denied", error.to_string(), "denied"));
        }
        error
    }

    /// As [`authorize`](Self::authorize), for a subject of the schema registry.
    ///
    /// # Errors
    /// As there, and [`AuthError::Failed`] for a name that no subject can have.
    pub async fn authorize_subject(
        &self,
        operation: Operation,
        subject: &str,
    ) -> Result<(), AuthError> {
        let subject =
            SubjectName::parse(subject).map_err(|error| AuthError::invalid(error.message))?;
        let check =
            |directory: &Directory| self.check_subject(directory, operation, subject.as_str());
        let checked = self.broker.with_directory(check).await;
        checked.map_err(|error| self.audit_refusal(error))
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

    /// Whether the caller may do this. For filtering lists: a refusal is not audited.
    pub fn may(&self, operation: Operation, resource: &Resource) -> bool {
        let directory = self.broker.directory();
        let subject = self.subject_in(&directory);
        subject.is_ok_and(|subject| directory.rights.allows(subject, operation, resource))
    }

    /// Checks `operation` on a topic that using it would create if it does not exist.
    #[doc(hidden)]
    pub async fn authorize_creating(
        &self,
        operation: Operation,
        topic: &TopicName,
    ) -> Result<(), AuthError> {
        self.authorize(operation, &Resource::Topic(topic.clone()))
            .await?;
        self.authorize_creation(&self.broker, topic).await
    }

    /// Checks `create` if producing through `broker` would create `topic`.
    #[doc(hidden)]
    pub async fn authorize_creation(
        &self,
        broker: &Broker,
        topic: &TopicName,
    ) -> Result<(), AuthError> {
        let node = broker.node();
        if node.find_topic(topic).is_some() || !node.options().auto_create_topics {
            return Ok(());
        }
        let resource = Resource::Topic(topic.clone());
        if self.may(Operation::Create, &resource)
            || Box::pin(node.known_topic(topic)).await?.is_some()
        {
            return Ok(());
        }
        let checked = Box::pin(self.authorize(Operation::Create, &resource)).await;
        checked.map_err(|error| match error {
            AuthError::Forbidden(detail) => {
                AuthError::Forbidden(format!("{detail}, which does not exist"))
            }
            error => error,
        })
    }

    /// As [`Broker::create_topic`]; needs `create` on the topic.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn create_topic(
        &self,
        topic: &str,
        partitions: impl Into<Option<u32>>,
    ) -> Result<TopicDescription, AccessError<TopicError>> {
        self.authorize(Operation::Create, &Resource::Topic(name(topic)?))
            .await?;
        let created = self.broker.create_topic(topic, partitions).await;
        self.audit_change(format!("create topic {topic}"), created)
    }

    /// As [`Broker::delete_topic`]; needs `delete` on the topic.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn delete_topic(&self, topic: &TopicName) -> Result<(), AccessError<TopicError>> {
        self.authorize(Operation::Delete, &Resource::Topic(topic.clone()))
            .await?;
        let deleted = self.broker.delete_topic(topic).await;
        self.audit_change(format!("delete topic {topic}"), deleted)
    }

    fn audit_change<T, E>(&self, action: String, done: Result<T, E>) -> Result<T, AccessError<E>> {
        let result = if done.is_ok() { "success" } else { "failure" };
        self.broker.audit(self.event("change", action, result));
        done.map_err(AccessError::Broker)
    }

    /// As [`Broker::publish_with_ack`]; needs `write` on the topic, and `create` if it does not exist.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn send_message(
        &self,
        topic: &str,
        message: impl Into<Record>,
    ) -> Result<Placed, AccessError<ProduceError>> {
        self.authorize_creating(Operation::Write, &name(topic)?)
            .await?;
        self.broker
            .publish_with_ack(topic, message)
            .await
            .map_err(AccessError::Broker)
    }

    /// As [`Broker::produce_once`], with the rights of [`send_message`](Self::send_message). Idempotency keys and
    /// producer ids are the caller's own.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn produce_once(
        &self,
        topic: &TopicName,
        records: Vec<(Option<Partition>, Record)>,
        how: &Produce,
    ) -> Result<Produced, AccessError<ProduceError>> {
        self.authorize_creating(Operation::Write, topic).await?;
        let how = Produce {
            once: Once::within(how.once.clone(), Scope(self.name().as_bytes())),
            ..*how
        };
        self.broker
            .produce_once(topic, records, &how)
            .await
            .map_err(AccessError::Broker)
    }

    /// As [`Broker::receive_message`]; needs `read` on the topic.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn receive_message(
        &self,
        topic: &str,
    ) -> Result<Option<StoredRecord>, AccessError<ConsumeError>> {
        self.authorize(Operation::Read, &Resource::Topic(name(topic)?))
            .await?;
        self.broker
            .receive_message(topic)
            .await
            .map_err(AccessError::Broker)
    }

    /// As [`Broker::fetch`]; needs `read` on the topic.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn fetch(
        &self,
        topic: &TopicName,
        partition: Partition,
        from: impl Into<FetchPosition>,
        max_bytes: usize,
    ) -> Result<Fetched, AccessError<FetchError>> {
        self.authorize(Operation::Read, &Resource::Topic(topic.clone()))
            .await?;
        self.broker
            .fetch(topic, partition, from, max_bytes)
            .await
            .map_err(AccessError::Broker)
    }

    /// As [`Broker::latest_value`]; needs `read` on the topic.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn latest_value(
        &self,
        topic: &TopicName,
        key: &[u8],
        partition: Option<Partition>,
    ) -> Result<Option<(Partition, StoredRecord)>, AccessError<LookupError>> {
        self.authorize(Operation::Read, &Resource::Topic(topic.clone()))
            .await?;
        self.broker
            .latest_value(topic, key, partition)
            .await
            .map_err(AccessError::Broker)
    }
}

/// For requests that last, and for quotas.
impl UserBroker {
    /// As [`may`](Self::may), for a subject of the schema registry.
    #[doc(hidden)]
    pub fn may_on_subject(&self, operation: Operation, subject: &str) -> bool {
        self.check_subject(&self.broker.directory(), operation, subject)
            .is_ok()
    }

    /// Remembers what is authorized from now on, for [`recheck`](Self::recheck).
    #[doc(hidden)]
    pub fn remember_grants(&mut self) {
        self.granted = Some(Default::default());
    }

    /// Checks that the credentials, and everything that was remembered, still hold.
    #[doc(hidden)]
    pub fn recheck(&self) -> Result<(), AuthError> {
        let directory = self.broker.directory();
        let subject = self.subject_in(&directory)?;
        let Some(granted) = &self.granted else {
            return Ok(());
        };
        let granted = granted.lock().unwrap_or_else(PoisonError::into_inner);
        let node = self.broker.node();
        granted.iter().try_for_each(|(operation, resource)| {
            directory.rights.check(subject, *operation, resource)?;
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

    /// Counts a request against the caller's quota.
    pub(crate) fn admit(&self) -> Result<(), AuthError> {
        self.broker.parts.auth.quotas.admit(&self.subject)
    }

    /// Counts bytes against the caller's quota, and says how long a stream should pause after them.
    #[doc(hidden)]
    pub fn count_bytes(&self, bytes: u64) -> Option<Duration> {
        self.broker
            .parts
            .auth
            .quotas
            .count_bytes(&self.subject, bytes)
    }
}

fn name(topic: &str) -> Result<TopicName, AuthError> {
    Ok(TopicName::try_from(topic).map_err(TopicError::from)?)
}
