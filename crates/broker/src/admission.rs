//! The only way from a protocol to the features. A listener holds an [`Admission`], never a broker, and exchanges each
//! request for an [`Admitted`].

use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;

use tokio::sync::mpsc;

use crate::budget::Budgets;
use crate::gate::{Gate, Need};
use crate::{
    Brokers, Features, HttpFeatures, KafkaAddress, KafkaBrokers, KafkaFeatures, Logins, Passed,
    SqsFeatures,
};
use pilgrimage_core::auth::AuthError;
use pilgrimage_core::types::{GroupName, Timestamp};
use pilgrimage_node::node::CatalogError;
use pilgrimage_sources::{Hook, SourceError};

/// What a listener has of its node. Its own methods are all that an unknown caller can reach. `F` is what the
/// protocol's admitted requests get.
pub struct Admission<F = HttpFeatures> {
    own: Arc<Features>,
    admitted: Admitted<F>,
}

/// The proof that a request was admitted. It gives the features that its protocol uses.
pub struct Admitted<F = HttpFeatures>(Arc<F>);

/// The writes that other nodes have admitted and forward to this one.
#[derive(Debug)]
pub struct Forwarded(mpsc::Receiver<Passed>, Admitted);

impl<F> Admission<F> {
    fn granting(own: Arc<Features>, features: F) -> Self {
        let admitted = Admitted(Arc::new(features));
        Self { own, admitted }
    }

    /// Whether callers have to authenticate.
    pub fn requires_auth(&self) -> bool {
        self.own.access.requires_auth()
    }

    /// Verifies the credentials of the client at `from`.
    pub fn logins(&self, from: SocketAddr) -> Logins<'_> {
        Logins::new(&self.own.access, from)
    }

    /// The budgets from which connections, requests and responses take their memory.
    pub fn budgets(&self) -> &Budgets {
        &self.own.budgets
    }

    /// Admits the request of an authenticated caller, by its current credentials, rights and quota.
    pub async fn admit(
        &self,
        gate: &mut Gate<'_, impl Fn() -> String>,
        need: Need<'_>,
    ) -> Result<Admitted<F>, AuthError> {
        gate.admit(need).await?;
        Ok(self.admitted.clone())
    }

    /// Lets a queue's report say that a caller with the right to work on it was told to retry later. One that is beyond
    /// its quota was never admitted.
    pub fn note_refused_worker(&self, queue: &GroupName) {
        self.own.queues.note_refused_worker(queue);
    }

    /// Admits a request without credentials, if the node requires none.
    pub fn admit_anonymous(&self) -> Result<Admitted<F>, AuthError> {
        match self.requires_auth() {
            true => Err(AuthError::unauthenticated("this node requires credentials")),
            false => Ok(self.admitted.clone()),
        }
    }
}

impl Admission {
    /// The admission of HTTP requests to these brokers.
    pub fn new(brokers: Brokers) -> Self {
        Self::granting(brokers.own().features.clone(), HttpFeatures(brokers))
    }

    /// The admission of Kafka requests to the node's own broker.
    pub fn for_kafka(&self) -> Admission<KafkaFeatures> {
        Admission::granting(self.own.clone(), KafkaFeatures::of(&self.own))
    }

    /// The admission of SQS calls to the node's own broker.
    pub fn for_sqs(&self) -> Admission<SqsFeatures> {
        Admission::granting(self.own.clone(), SqsFeatures::of(&self.own))
    }

    /// Begins a provider's request to a source. A valid signature admits one write, with the rights of its owner.
    pub async fn hook(&self, source: &str) -> Result<Hook<'_>, SourceError> {
        self.own.sources.hook(source).await
    }

    /// Cluster time.
    pub fn now(&self) -> Timestamp {
        self.own.admin.time().now()
    }

    /// Whether the node is ready for requests.
    pub fn is_ready(&self) -> bool {
        self.own.admin.is_ready()
    }

    /// Why the node's metadata is not current, in words that name no topic or node.
    pub fn contact_problem(&self) -> Option<&'static str> {
        self.own.admin.contact_problem()
    }

    /// Starts to accept forwarded writes.
    pub fn forwarded(&self) -> Forwarded {
        Forwarded(self.own.writer.passed_requests(), self.admitted.clone())
    }
}

impl Admission<KafkaFeatures> {
    /// Whether the node's disk hangs and the cluster has moved on, so that clients must be sent to other nodes.
    pub fn is_abandoned(&self) -> bool {
        self.own.node.contact().is_abandoned()
    }

    /// Records where clients reach this node's Kafka listener of that name.
    pub async fn announce_kafka(
        &self,
        name: Option<&str>,
        address: &KafkaAddress,
    ) -> Result<(), CatalogError> {
        KafkaBrokers::announce(&self.own.admin, name, address).await
    }
}

impl Forwarded {
    /// The next write. Cancel-safe.
    pub async fn recv(&mut self) -> Option<(Passed, Admitted)> {
        Some((self.0.recv().await?, self.1.clone()))
    }
}

impl<F> Deref for Admitted<F> {
    type Target = F;

    fn deref(&self) -> &F {
        &self.0
    }
}

// Deriving these would demand the same traits of `F`.

impl<F> Clone for Admission<F> {
    fn clone(&self) -> Self {
        let (own, admitted) = (self.own.clone(), self.admitted.clone());
        Self { own, admitted }
    }
}

impl<F> Clone for Admitted<F> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<F> std::fmt::Debug for Admission<F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Admission")
    }
}

impl<F> std::fmt::Debug for Admitted<F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Admitted")
    }
}
