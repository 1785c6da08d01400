//! `pilgrimage mirror acls`: Kafka's ACLs as a definitions file.

mod export;
#[cfg(test)]
mod tests;

pub use export::{AclExport, UserName};

use pilgrimage_kafka_client::Admin;
use pilgrimage_kafka_wire::ErrorCode;

use crate::{Error, Sides};

impl Sides {
    /// Reads Kafka's ACLs, and translates them. It sends no request to the cluster.
    ///
    /// # Errors
    /// Kafka has no ACLs or does not list them, or `names` do not fit them.
    pub async fn export_acls(&self, names: &[UserName]) -> Result<AclExport, Error> {
        match Admin::new(self.kafka.clone()).acls().await {
            Ok(Some(acls)) => export::export(&acls, names).map_err(Error::Refused),
            Ok(None) => Err(Error::Refused(
                "Kafka has no authorizer, so it has no ACLs to export".into(),
            )),
            Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => Err(
                Error::Refused(format!("{error}; the login needs Describe on the cluster")),
            ),
            Err(error) => Err(error.into()),
        }
    }
}
