//! `SendMessage` and its batch.

use super::{Call, reply_for_each};
use crate::protocol::error::{Kind, Result, invalid};
use crate::protocol::queue_attributes::{MESSAGE_BYTES, Queue};
use crate::protocol::requests::{Entries, Outgoing};
use crate::service::Reply;
use pilgrimage_broker::ProduceError;

impl Call<'_> {
    pub(super) async fn send(
        &self,
        queue: &Queue,
        Entries { ids, items }: Entries<Outgoing>,
    ) -> Result<Reply> {
        let bytes: usize = items.iter().map(Outgoing::size).sum();
        if ids.is_some() && (MESSAGE_BYTES as usize) < bytes {
            return Err(Kind::BatchRequestTooLong.because(format!(
                "a batch has at most {MESSAGE_BYTES} bytes, not {bytes}"
            )));
        }
        let mut messages = Vec::from_iter(items.into_iter().map(|it| it.prepare(queue)));
        let mut places = loop {
            let valid = || messages.iter().flatten();
            let records = valid().map(|it| it.record.clone()).collect();
            let identities = queue
                .profile
                .is_fifo
                .then(|| Vec::from_iter(valid().map(|it| it.identity.as_str())));
            match self
                .features
                .writer
                .produce_sqs(&queue.name.topic, records, identities)
                .await
            {
                // The topic's schema or limit refuses one, and nothing was appended.
                Err(ProduceError::Record { index, source }) => {
                    let error = invalid(source.to_string());
                    let refused = messages.iter_mut().filter(|it| it.is_ok()).nth(index);
                    *refused.ok_or(error)? = Err(error.clone());
                }
                placed => break placed?.into_iter(),
            }
        };
        let results = messages.into_iter().map(|message| {
            let unplaced = || Kind::InternalFailure.because("the message's position is unknown");
            Ok(message?.placed(queue, places.next().ok_or_else(unplaced)?))
        });
        reply_for_each(ids, results.collect())
    }
}
