//! The only way from a protocol to the features. A listener holds an [`Admission`], never a broker, and exchanges each
//! request for an [`Admitted`].

use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;

use tokio::sync::mpsc;

use crate::budget::Budgets;
use crate::gate::{Gate, Need};
use crate::{AnnounceError, Brokers, Features, KafkaAddress, KafkaBrokers, Logins, Passed};
use pilgrimage_core::auth::{AuthError, Resource};
use pilgrimage_core::types::BrokerId;

/// What a listener has of its node.
#[derive(Debug, Clone)]
pub struct Admission(Admitted);

/// The proof that a request was admitted. It gives the features of the node's own broker.
#[derive(Debug, Clone)]
pub struct Admitted(Arc<Brokers>);

/// The writes that other nodes have admitted and forward to this one.
#[derive(Debug)]
pub struct Forwarded(mpsc::Receiver<Passed>, Admitted);

impl Admission {
    /// The admission to these brokers.
    pub fn new(brokers: Brokers) -> Self {
        Self(Admitted(Arc::new(brokers)))
    }

    /// Whether callers have to authenticate.
    pub fn requires_auth(&self) -> bool {
        self.0.access.requires_auth()
    }

    /// Verifies the credentials of the client at `from`.
    pub fn logins(&self, from: SocketAddr) -> Logins<'_> {
        let access = &self.0.access;
        Logins { access, from }
    }

    /// The budgets from which connections, requests and responses take their memory.
    pub fn budgets(&self) -> &Budgets {
        &self.0.budgets
    }

    /// Whether the node's disk hangs and the cluster has moved on, so that clients must be sent to other nodes.
    pub fn is_abandoned(&self) -> bool {
        self.0.node.contact().is_abandoned()
    }

    /// Admits the request of an authenticated caller, by its current credentials, rights and quota.
    pub async fn admit(
        &self,
        gate: &mut Gate<'_, impl Fn() -> String>,
        need: Need<'_>,
    ) -> Result<Admitted, AuthError> {
        gate.admit(need).await?;
        Ok(self.0.clone())
    }

    /// Admits a request without credentials, if the resource is public or the node requires none.
    pub fn admit_anonymous(&self, resource: &Resource) -> Result<Admitted, AuthError> {
        match self.requires_auth() && *resource != Resource::Public {
            true => Err(AuthError::unauthenticated("this node requires credentials")),
            false => Ok(self.0.clone()),
        }
    }

    /// Starts to accept forwarded writes.
    pub fn forwarded(&self) -> Forwarded {
        Forwarded(self.0.writer.passed_requests(), self.0.clone())
    }

    /// Records where clients reach this node's Kafka listener of that name.
    pub async fn announce_kafka(
        &self,
        name: Option<&str>,
        address: &KafkaAddress,
    ) -> Result<(), AnnounceError> {
        KafkaBrokers::announce(&self.0.admin, name, address).await
    }

    /// Checks that the cluster's level allows a Kafka listener of that name.
    pub fn check_kafka_level(&self, name: Option<&str>) -> Result<(), AnnounceError> {
        KafkaBrokers::check_level(&self.0.admin, name)
    }
}

impl Forwarded {
    /// The next write. Cancel-safe.
    pub async fn recv(&mut self) -> Option<(Passed, Admitted)> {
        Some((self.0.recv().await?, self.1.clone()))
    }
}

impl Admitted {
    /// The brokers of this process.
    pub fn brokers(&self) -> &Brokers {
        &self.0
    }

    /// The features that serve the broker `id`: its own if it runs here, or this node's if it is another of the cluster.
    pub fn features_for(&self, id: &BrokerId) -> Option<Arc<Features>> {
        let elsewhere = || self.admin.has_node(id).then(|| self.0.own().clone());
        Some(self.0.get(id).or_else(elsewhere)?.features)
    }
}

impl Deref for Admitted {
    type Target = Features;

    fn deref(&self) -> &Features {
        &self.0.own().features
    }
}
