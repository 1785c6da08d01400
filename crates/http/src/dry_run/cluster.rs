//! Dry runs for the cluster, its nodes, and the replicas and leaders of partitions.

use serde::Deserialize;

use super::{Trial, Tried};
use crate::error::ApiError;
use crate::extract::parse;
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::{BrokerId, NodeId, Partition};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Reassignment {
    partition: u32,
    nodes: Vec<BrokerId>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Election {
    partition: u32,
    node: BrokerId,
    #[serde(default)]
    unclean: bool,
}

impl Trial<'_> {
    pub(super) async fn require_cluster(&self) -> Tried {
        self.caller
            .require(Operation::Admin, Resource::Cluster)
            .await?;
        Ok(())
    }

    async fn node(&self, name: &str) -> Result<NodeId, ApiError> {
        self.require_cluster().await?;
        let name = BrokerId::try_from(name.to_owned())?;
        Ok(self.app.admin.node_named(&name)?)
    }

    pub(super) async fn drain(&mut self, name: &str) -> Tried {
        let (node, admin) = (self.node(name).await?, &self.app.admin);
        self.result.losses.extend(admin.loss_of_drain(node));
        self.unforced = admin.check_drain(node).err().map(Into::into);
        Ok(())
    }

    pub(super) async fn replace(&mut self, name: &str) -> Tried {
        let node = self.node(name).await?;
        self.result.losses = self.app.admin.losses_of_replacement(node);
        Ok(())
    }

    pub(super) async fn reassign(&mut self, name: &str, body: &[u8]) -> Tried {
        let topic = self.topic(Operation::Admin, name).await?;
        let Reassignment { partition, nodes } = parse(body)?;
        let admin = &self.app.admin;
        self.result.losses = admin.losses_of_reassignment(&topic, Partition(partition), &nodes)?;
        Ok(())
    }

    pub(super) async fn elect(&mut self, name: &str, body: &[u8]) -> Tried {
        let topic = self.topic(Operation::Admin, name).await?;
        let Election {
            partition,
            node,
            unclean,
        } = parse(body)?;
        let admin = &self.app.admin;
        let loss = admin.loss_of_election(&topic, Partition(partition), &node, unclean);
        self.result.losses.extend(loss.await?);
        Ok(())
    }

    pub(super) async fn resume_retention(&mut self) -> Tried {
        self.require_cluster().await?;
        self.result.losses = self.app.losses_of_retention().await?;
        Ok(())
    }

    pub(super) async fn finalize(&mut self) -> Tried {
        self.require_cluster().await?;
        let loss = self.app.admin.loss_of_finalizing().await?;
        self.result.losses.extend(loss);
        Ok(())
    }
}
