//! Decides whether a write goes alone, or gathers with others behind the request in flight.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::timeout;

use super::batch::{Reply, Write};
use super::period::Period;
use super::spread::Travel;
use super::{GATHER_TIMEOUT, Lane, record};
use crate::{ClientError, Idempotency, LATE, ProduceOptions, Publish};
use pilgrimage_api::v1::Published;

/// The node lists the stored records of a failed write up to this number.
const BATCH_RECORDS: usize = 1_000;
const BATCH_BYTES: usize = 1024 * 1024;
/// A request that takes longer may be waiting for one partition.
const STALL_TIMEOUT: Duration = Duration::from_millis(500);
/// How long calls go alone after a stall or a failure.
const ISOLATION_PERIOD: Duration = Duration::from_secs(2);
/// More concurrent calls than this share requests even then, because each would need a connection.
const CROWD: usize = 1_000;

pub(super) struct Gathering {
    /// The request in flight holds its one permit.
    turn: Semaphore,
    newest: Mutex<Option<OpenBatch>>,
    /// While it runs, calls go alone, so that a bad partition holds up no calls but its own.
    isolation: Period,
}

/// It takes calls until its task closes the channel.
struct OpenBatch {
    calls: mpsc::Sender<Write>,
    bytes: usize,
}

impl Default for Gathering {
    fn default() -> Self {
        Self {
            turn: Semaphore::new(1),
            newest: Default::default(),
            isolation: Period::default(),
        }
    }
}

impl Lane {
    /// Writes one record under a key of the client's choice.
    pub(crate) async fn write(
        self: &Arc<Self>,
        publish: &Publish,
    ) -> Result<Published, ClientError> {
        let turn = self.gathering.turn.try_acquire();
        let is_apart = || self.gathering.isolation.is_running() && Arc::strong_count(self) <= CROWD;
        if turn.is_err()
            && !is_apart()
            && let Some(mut record) = record::encode(publish)
            && let travel @ (Travel::Shared(_) | Travel::First { .. }) = self.travel(publish).await
        {
            if let Travel::Shared(Some(partition)) = travel {
                record.splice(..1, format!("{{\"partition\":{partition},").into_bytes());
            }
            let what = || format!("write to topic {}", self.to.topic);
            let reply = self.client.noting_late(LATE, what, self.gather(record));
            match reply.await {
                Ok(Reply::Stored(published)) => return Ok(published),
                Ok(Reply::Failed(error)) => return Err(error),
                Ok(Reply::Refused) => {}
                Err(_) => {
                    let why = "the runtime that sent it has ended".to_owned();
                    return Err(ClientError::Transport { what: what(), why });
                }
            }
        }
        let writing = self.write_alone(publish, Idempotency::Own).boxed();
        let written = self.noting_stall(writing).await;
        written.inspect_err(|error| self.note_failure(error))
    }

    /// A queue delivers the jobs of one partition side by side, so they need no spreading.
    async fn travel(&self, publish: &Publish) -> Travel<'_> {
        match (&publish.key, self.to.partition, &self.to.queue) {
            (None, None, None) => self.spread.travel().await,
            _ => Travel::Shared(None),
        }
    }

    /// Writes one record in a request of its own.
    pub(crate) async fn write_alone(
        &self,
        publish: &Publish,
        idempotency: Idempotency,
    ) -> Result<Published, ClientError> {
        let options = ProduceOptions {
            partition: self.to.partition,
            idempotency: idempotency.key().map_or(Idempotency::Off, Idempotency::Key),
            ..ProduceOptions::default()
        };
        let (client, queue) = (&self.client, self.to.queue.as_ref());
        if let Some(queue) = queue {
            let job = match record::encode(publish) {
                // Only the route for jobs takes a priority, and prepares the queue for terms.
                None if self.to.priority.is_some() || record::has_terms(publish) => {
                    Some(record::encode_leniently(publish)?)
                }
                job => job,
            };
            if let Some(job) = job {
                let key = options.idempotency.key();
                return self.submit_alone(queue, &job, key).await;
            }
        }
        client
            .publish_alone(&self.to.topic, queue, publish, &options)
            .await
    }

    fn gather(self: &Arc<Self>, record: Vec<u8>) -> oneshot::Receiver<Reply> {
        let (reply, replied) = oneshot::channel();
        let (bytes, mut call) = (record.len(), Write { record, reply });
        let newest = self.gathering.newest.lock();
        let mut newest = newest.unwrap_or_else(PoisonError::into_inner);
        if let Some(open) = newest.as_mut().filter(|it| it.bytes + bytes <= BATCH_BYTES) {
            open.bytes += bytes;
            match open.calls.try_send(call) {
                Ok(()) => return replied,
                Err(full_or_closed) => call = full_or_closed.into_inner(),
            }
        }
        let (calls, others) = mpsc::channel(BATCH_RECORDS - 1);
        *newest = Some(OpenBatch { calls, bytes });
        drop(newest);
        tokio::spawn(self.clone().send_gathered(call, others));
        replied
    }

    async fn send_gathered(self: Arc<Self>, first: Write, mut others: mpsc::Receiver<Write>) {
        let _turn = timeout(GATHER_TIMEOUT, self.gathering.turn.acquire()).await;
        // The callers of the last request may be about to write again.
        tokio::task::yield_now().await;
        others.close();
        let mut calls = vec![first];
        while let Some(call) = others.recv().await {
            calls.push(call);
        }
        self.noting_stall(self.send_batch(calls).boxed()).await;
    }

    async fn noting_stall<T>(&self, mut request: BoxFuture<'_, T>) -> T {
        loop {
            match timeout(STALL_TIMEOUT, &mut request).await {
                Ok(done) => return done,
                Err(_) => self.gathering.isolation.extend(ISOLATION_PERIOD),
            }
        }
    }

    /// A bad record says nothing of the next, and an overloaded node is better off with fewer requests.
    pub(super) fn note_failure(&self, error: &ClientError) {
        if error.code().is_none_or(|code| 500 <= code.status()) {
            self.gathering.isolation.extend(ISOLATION_PERIOD);
        }
    }
}
