//! `SendMessage` and its batch.

use super::{Call, reply_for_each};
use crate::protocol::error::{Kind, Result, invalid};
use crate::protocol::message::Prepared;
use crate::protocol::queue_attributes::{MESSAGE_BYTES, Queue};
use crate::protocol::requests::{Entries, Outgoing};
use crate::service::Reply;
use pilgrimage_broker::ProduceError;

/// How long ids of the former `DeduplicationScope` may be known: their five minutes, and one for the change to spread.
const RESCOPING_MS: i64 = 6 * 60_000;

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
        if ids.is_some() {
            items.iter().try_for_each(|it| it.check_in_batch(queue))?;
        }
        let mut messages = Vec::from_iter(items.into_iter().map(|it| it.prepare(queue)));
        if let Some(at) = queue.profile.rescoped_at
            && self.features.topics.sqs().ago(RESCOPING_MS) < at
        {
            Box::pin(self.find_in_former_scope(queue, &mut messages)).await?;
        }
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
        reply_for_each(ids, results.collect(), None)
    }

    /// Gives a duplicate the identity under which its original was sent.
    async fn find_in_former_scope(
        &self,
        queue: &Queue,
        messages: &mut [Result<Prepared>],
    ) -> Result<()> {
        let writer = &self.features.writer;
        for message in messages {
            if let Ok(message) = message
                && writer
                    .knows_sqs(&queue.name.topic, &message.other_identity)
                    .await?
            {
                std::mem::swap(&mut message.identity, &mut message.other_identity);
            }
        }
        Ok(())
    }
}
