//! Dry runs for nodes.

use super::{Trial, Tried};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::BrokerId;

impl Trial<'_> {
    /// A drain and a replacement both take all replicas from the node.
    pub(super) async fn empty_node(&mut self, name: &str) -> Tried {
        self.caller
            .require(Operation::Admin, Resource::Cluster)
            .await?;
        let name = BrokerId::try_from(name.to_owned())?;
        self.result.losses = self.app.losses_of_node(self.app.admin.node_named(&name)?);
        Ok(())
    }
}
