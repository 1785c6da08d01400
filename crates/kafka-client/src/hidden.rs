//! Finds out whether Kafka's lists are complete for this login.

use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::{MetadataRequest, MetadataRequestTopic};
use std::collections::BTreeSet;

use crate::{Admin, Error};

/// A topic that is unlikely to exist, and the end of such names.
const PROBE: &str = "pilgrimage-probe";
const TOPIC: i8 = 2;
const PREFIXED: i8 = 4;

/// What Kafka may leave out of its lists for this login, without saying so.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Hidden {
    /// Topics, and with them the offsets that groups have there.
    pub topics: bool,
    /// Groups.
    pub groups: bool,
}

impl Admin {
    /// Kafka refuses to describe a topic that it would hide, whether that exists or not. So this asks for a name that
    /// no ACL mentions, and for one under each ACL.
    pub async fn hidden(&mut self) -> Result<Hidden, Error> {
        let acls = match self.acls().await {
            // Listing every group needs the same right, and without the ACLs no name can be ruled out.
            Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
                let (topics, groups) = (true, true);
                return Ok(Hidden { topics, groups });
            }
            Err(Error::Unsupported { .. }) => Vec::new(),
            acls => acls?.unwrap_or_default(),
        };
        let of_topics = acls
            .into_iter()
            .filter(|it| it.resource_type == TOPIC && it.resource_name != "*");
        let names = of_topics.map(|it| match it.resource_pattern_type {
            PREFIXED => it.resource_name + PROBE,
            _ => it.resource_name,
        });
        let names = BTreeSet::from_iter(names.chain([PROBE.into()]));
        let topics = names.into_iter().map(|name| MetadataRequestTopic {
            name: Some(name),
            ..Default::default()
        });
        let request = MetadataRequest {
            topics: Some(topics.collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let (_, response) = self.call_any(&request, |_| true).await?;
        let mut codes = response.topics.iter().map(|it| it.error_code);
        Ok(Hidden {
            topics: codes.any(|it| it == ErrorCode::TOPIC_AUTHORIZATION_FAILED),
            groups: false,
        })
    }
}
