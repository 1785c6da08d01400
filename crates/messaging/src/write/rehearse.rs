//! Checks a write without appending it.

use super::batching::{self, Spread};
use super::{Once, Writer, validate};
use crate::ProduceError;
use pilgrimage_api::v1::Addressed;
use pilgrimage_core::types::TopicName;

impl Writer {
    /// Checks that the topic would take the records now. If `creates`, a missing topic is created as by a write.
    pub async fn rehearse(
        &self,
        name: &TopicName,
        records: Vec<Addressed>,
        encode: bool,
        creates: bool,
    ) -> Result<(), ProduceError> {
        let now = self.node.now();
        let checked = self
            .enforcement
            .check_records(name, records, encode)
            .await?;
        if let Some(refusal) = checked.refusal {
            return Err(refusal);
        }
        if checked.was_missing && creates {
            let defaults = &self.node.options().defaults;
            validate::for_new_topic(name, defaults, &checked.records, now)?;
        }
        let topic = match creates {
            true => self.topics.topic_for_produce(name).await?,
            false => self.node.existing_topic(name).await?,
        };
        let marking = Once::No.marking(&checked.records, now, Spread::of(&topic));
        batching::batches(&topic, &checked.records, now, &marking).map(drop)
    }
}
