//! Appends what workers need in order to finish their messages, also while a full disk refuses new ones (PROTOCOL D3).

use std::sync::Arc;

use futures_util::future::join_all;

use super::{Once, Prepared, Produce, Writer, batching, outcome, owned};
use crate::ProduceError;
use pilgrimage_core::record::Record;
use pilgrimage_core::types::{Acks, Partition, TopicName};
use pilgrimage_node::node::{Claim, Topic};
use pilgrimage_node::partition::AppendRequest;

impl Writer {
    /// Appends the progress of a running job.
    pub(crate) async fn produce_progress(
        &self,
        topic: &TopicName,
        records: Vec<(Option<Partition>, Record)>,
        once: Once,
    ) -> Result<(), ProduceError> {
        let mut checked = self.check_well_formed(topic, records).await?;
        let how = Produce {
            once,
            ..Produce::default()
        };
        let Prepared {
            topic,
            marking,
            retry,
            now,
        } = self
            .prepare(topic, &mut checked, &how, None, Claim::Finishing)
            .await?;
        let built = batching::batches(&topic, &checked.records, now, &marking)?;
        let requests = Vec::from_iter(built.into_iter().map(|(partition, batch, _)| {
            let (batches, expected) = (vec![owned(batch)], retry.expected(None));
            (partition, AppendRequest { batches, expected })
        }));
        let appended = retry.conclude(self.append_finishing(&topic, requests).await);
        self.note_key(
            &topic,
            marking.extension.key.as_ref(),
            appended.as_ref().err(),
        );
        appended
    }

    pub(super) async fn append_finishing(
        &self,
        topic: &Arc<Topic>,
        requests: Vec<(Partition, AppendRequest)>,
    ) -> Result<(), ProduceError> {
        let appends = requests.into_iter().map(|(partition, request)| async move {
            let appending =
                self.append_routed(topic, partition, request, Acks::All, Claim::Finishing);
            (partition, appending.await)
        });
        outcome(join_all(appends).await).map(drop)
    }
}
