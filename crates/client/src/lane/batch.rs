//! Sends the records of several calls in one request, and tells each call what has become of its own.
//! `sdk/sharing.json` has the cases of failure that all clients share.

use bytes::Bytes;
use reqwest::Method;
use reqwest::header::CONTENT_TYPE;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::Lane;
use crate::{
    ANSWER_BYTES_MAX, Call, ClientError, Failed, Idempotency, PAUSE_MAX, PAUSE_MIN, ProduceOptions,
    REPEATED, collect, parse, records, unexpected,
};
use pilgrimage_api::v1::{Ack, HEADER_PARTIAL_WAIT, Position, Produced, Published};
use pilgrimage_core::types::{Code, Outcome};

/// What a response proves that does not name the topic's durability.
pub(super) const LEAST_DURABILITY: Ack = Ack::Replicated;

/// How a batch's attempt is identified, and whether the calls for healthy partitions may be answered first.
#[derive(Clone)]
pub(super) struct Attempt {
    key: Option<String>,
    is_first: bool,
}

impl Attempt {
    pub(super) fn mark<'a>(&self, call: Call<'a>) -> Call<'a> {
        let call = call.under(self.key.clone());
        match self.is_first {
            true => call.with(|it| it.header(HEADER_PARTIAL_WAIT, "1s")),
            false => call,
        }
    }
}

/// A call that waits for its batch.
pub(super) struct Write {
    pub(super) record: Vec<u8>,
    pub(super) reply: oneshot::Sender<Reply>,
}

pub(super) enum Reply {
    Stored(Published),
    Failed(ClientError),
    /// Nothing is stored, perhaps because of another record. A request of its own tells the call.
    Refused,
}

/// The calls that have no reply yet, by the index of their records.
struct Callers(Vec<Option<oneshot::Sender<Reply>>>);

impl Callers {
    fn on_stored(&mut self, index: usize, position: Position, durability: Ack) {
        if let Some(caller) = self.0.get_mut(index).and_then(Option::take) {
            let _ = caller.send(Reply::Stored(Published {
                position: Some(position),
                durability,
            }));
        }
    }

    fn tell_all(self, reply: impl Fn() -> Reply) {
        for caller in self.0.into_iter().flatten() {
            let _ = caller.send(reply());
        }
    }

    /// None as soon as no call is left that wants the outcome.
    async fn await_for_them<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let gone = async {
            for caller in &mut self.0 {
                let Some(caller) = caller else { continue };
                caller.closed().await;
            }
        };
        tokio::select! {
            biased;
            () = gone => None,
            done = work => Some(done),
        }
    }
}

impl Lane {
    /// Once an attempt may have stored a record, the batch is only retried unchanged, under the same key.
    pub(super) async fn send_batch(&self, calls: Vec<Write>) {
        let calls = calls.into_iter().filter(|it| !it.reply.is_closed());
        let (records, callers): (Vec<_>, Vec<_>) =
            calls.map(|it| (it.record, Some(it.reply))).unzip();
        let (count, mut callers) = (records.len(), Callers(callers));
        let (records, key) = (records.join(&b','), Idempotency::Own.key());
        let nodes = self.client.nodes.urls().len() as u32;
        let mut left = self.client.options.attempts.max(1).saturating_mul(nodes);
        let (until, mut pause, mut uncertain) = (Instant::now() + REPEATED, PAUSE_MIN, false);
        let mut attempt = Attempt {
            key,
            is_first: true,
        };
        loop {
            let sent = self.attempt_batch(&records, count, &attempt);
            let failed = match callers.await_for_them(sent).await {
                Some(Ok(produced)) => {
                    for (index, position) in produced.records.into_iter().enumerate() {
                        callers.on_stored(index, position, produced.durability);
                    }
                    return;
                }
                Some(Err(failed)) => failed,
                None => return,
            };
            let error = failed.error;
            self.note_failure(&error);
            if error.code() == Some(Code::PartitionNotFound) {
                self.spread.forget();
            }
            // What stands before a node refuses in words of its own.
            let is_turned_away =
                error.code().is_none() && matches!(error.status(), Some(300..=499 | 501));
            uncertain |= error.outcome() != Outcome::Refused && !is_turned_away;
            if !uncertain && error.code() != Some(Code::Overloaded) {
                return callers.tell_all(|| Reply::Refused);
            }
            let stored = match &error {
                ClientError::Problem { problem, .. } => problem.stored.as_slice(),
                _ => &[],
            };
            // The node may have cut this attempt short for the calls that are stored, so it does not count.
            let is_cut_short = std::mem::take(&mut attempt.is_first) && !stored.is_empty();
            for it in stored {
                let position = Position {
                    partition: it.partition,
                    offset: it.offset,
                    timestamp: it.timestamp,
                };
                callers.on_stored(it.record, position, LEAST_DURABILITY);
            }
            if is_cut_short && error.status() == Some(503) {
                continue;
            }
            left -= 1;
            if left == 0 || until <= Instant::now() || !error.worth_repeating(true) {
                let error = error.after(uncertain);
                return callers.tell_all(|| Reply::Failed(error.duplicate()));
            }
            // Another node may answer at once.
            if !error.is_of_node() || left.is_multiple_of(nodes) {
                sleep(failed.retry_after.unwrap_or(pause).min(PAUSE_MAX)).await;
                pause = pause.saturating_mul(2);
            }
        }
    }

    async fn attempt_batch(
        &self,
        records: &[u8],
        count: usize,
        attempt: &Attempt,
    ) -> Result<Produced, Failed> {
        if let Some(queue) = &self.to.queue {
            return self.submit_batch(queue, records, count, attempt).await;
        }
        let (client, path) = (&self.client, records::path(&self.to.topic));
        let options = ProduceOptions {
            partition: self.to.partition,
            ..ProduceOptions::default()
        };
        let body = Bytes::from([&b"{\"records\":["[..], records, &b"]}"[..]].concat());
        let call = attempt
            .mark(client.request(Method::POST, &path))
            .with(|it| {
                let it = client.with_records(options.apply(client, it), body);
                it.header(CONTENT_TYPE, "application/json")
            });
        let (what, timeout) = (call.what.clone(), call.timeout);
        let response = call.attempt().await?;
        self.spread.on_response(response.headers());
        let body = collect(response, ANSWER_BYTES_MAX, &what, client.url(), timeout).await?;
        let produced: Produced = parse(&what, 200, &body)?;
        if produced.records.len() != count {
            return Err(unexpected(&what, 200, b"not one position for each record").into());
        }
        Ok(produced)
    }
}
