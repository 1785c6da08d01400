//! The appends of a stream. Only one is under way, so no line is stored behind one that fails. The groups that become
//! ready meanwhile share the next append.

use std::collections::VecDeque;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::tally::{Tally, Verdict};
use super::{GROUP_BYTES, GROUPS, Refused};
use crate::AdmittedApp;
use crate::error::ApiError;
use pilgrimage_broker::budget::Share;
use pilgrimage_broker::{ProduceError, Settled, Staged};
use pilgrimage_core::telemetry::DEAD_LETTERED_LINES;
use pilgrimage_core::types::Acks;

/// Where records come from.
pub(super) struct Origin {
    /// The line of each record. For dead letters, the lines that are complete with them.
    pub(super) lines: Vec<u64>,
    /// The stream's records in front of them.
    pub(super) before: usize,
    pub(super) are_dead_letters: bool,
}

impl Origin {
    /// Names the line that `error` is about, and counts its record from the start of the stream.
    pub(super) fn blame(&self, mut error: ProduceError) -> Refused {
        let line = match &mut error {
            ProduceError::Record { index, .. } => {
                let line = self.lines.get(*index).copied();
                *index += self.before;
                line
            }
            _ => None,
        };
        (ApiError::from(error), line)
    }
}

/// Lines that are ready to be appended.
#[derive(Default)]
pub(super) struct Ready {
    pub(super) parts: Vec<(Staged, Origin)>,
    /// The lines up to this one are stored once these and the earlier ones are.
    pub(super) last_line: u64,
    pub(super) bytes: usize,
    pub(super) memory: Vec<Share>,
}

struct Ended {
    settled: Settled,
    origins: Vec<Origin>,
    last_line: u64,
}

/// Appends groups in their order, until one fails.
pub(super) struct Appends {
    app: AdmittedApp,
    acks: Acks,
    /// Whether groups may share an append. They cannot if each has its own idempotency key.
    joins: bool,
    waiting: VecDeque<Ready>,
    /// With the number of its groups.
    under_way: Option<(BoxFuture<'static, Ended>, usize)>,
    pub(super) tally: Tally,
    pub(super) failure: Option<Refused>,
}

impl Appends {
    pub(super) fn new(app: AdmittedApp, acks: Acks, joins: bool) -> Self {
        Self {
            app,
            acks,
            joins,
            waiting: VecDeque::new(),
            under_way: None,
            tally: Tally::default(),
            failure: None,
        }
    }

    /// The groups that wait or are under way.
    pub(super) fn pending(&self) -> usize {
        self.waiting.len() + self.under_way.as_ref().map_or(0, |(_, groups)| *groups)
    }

    pub(super) fn push(&mut self, ready: Ready) {
        if self.failure.is_none() {
            self.waiting.push_back(ready);
            self.advance();
        }
    }

    /// Waits for the append that is under way, if there is one, and begins the next. Cancel-safe.
    pub(super) async fn settle(&mut self) {
        if let Some((append, _)) = &mut self.under_way {
            let ended = append.await;
            self.on_ended(ended);
            self.advance();
        }
    }

    /// Awaits `work` while the appends go on. They hold memory that `work` may be waiting for.
    pub(super) async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                done = &mut work => return done,
                () = self.settle(), if self.pending() != 0 => {}
            }
        }
    }

    /// Does all that needs no wait. Afterwards, groups wait only behind an append that is under way.
    fn advance(&mut self) {
        loop {
            if self.under_way.is_none() {
                self.begin();
            }
            let append = self.under_way.as_mut();
            match append.and_then(|(append, _)| append.now_or_never()) {
                Some(ended) => self.on_ended(ended),
                None => return,
            }
        }
    }

    fn begin(&mut self) {
        let Some(mut all) = self.waiting.pop_front() else {
            return;
        };
        let mut groups = 1;
        while let Some(next) = self.waiting.front()
            && self.joins
            && all.bytes + next.bytes <= GROUPS * GROUP_BYTES
            && let Some(next) = self.waiting.pop_front()
        {
            all.parts.extend(next.parts);
            all.memory.extend(next.memory);
            (all.bytes, all.last_line) = (all.bytes + next.bytes, next.last_line);
            groups += 1;
        }
        let (app, acks) = (self.app.clone(), self.acks);
        let append = async move {
            let (staged, origins) = all.parts.into_iter().unzip();
            let settled = app.writer.append_staged(staged, acks).await;
            drop(all.memory);
            Ended {
                settled,
                origins,
                last_line: all.last_line,
            }
        };
        self.under_way = Some((append.boxed(), groups));
    }

    fn on_ended(&mut self, ended: Ended) {
        self.under_way = None;
        let mut verdicts = Vec::new();
        for (origin, batches) in ended.origins.iter().zip(ended.settled.fates) {
            verdicts.extend(batches.into_iter().map(|(records, fate)| Verdict {
                lines: match origin.are_dead_letters {
                    // They have one key, so they are one batch.
                    true => origin.lines.clone(),
                    false => records.iter().map(|index| origin.lines[*index]).collect(),
                },
                fate,
                are_dead_letters: origin.are_dead_letters,
            }));
        }
        let before = self.tally.dead_letters;
        self.tally.on_settled(&verdicts, ended.last_line);
        if before < self.tally.dead_letters {
            metrics::counter!(DEAD_LETTERED_LINES).increment(self.tally.dead_letters - before);
        }
        // Only a group with an idempotency key is refused for a record this late, and it is alone.
        if let Some((error, origin)) = ended.settled.failure.zip(ended.origins.first()) {
            self.failure = Some(origin.blame(error));
            self.waiting.clear();
        }
    }
}
