//! What is done with a log on a blocking thread.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::encrypt::{self, Unmasked};
use super::handle::{AppendRequest, Appended, Message, Reply, Shared};
use super::key_condition;
use super::once::{self, Plan, Planned};
use super::sought::OVERTAKEN;
use super::{AppendError, MaintainError, SequenceError, chain};
use pilgrimage_core::producer::Draft;
use pilgrimage_core::record::{Header, Mark};
use pilgrimage_core::telemetry::Stats;
use pilgrimage_core::types::{Acks, Durability, LeaderEpoch, Offset, Timestamp, TopicPartition};
use pilgrimage_storage::{self as storage, Horizon, PartitionLog, ReplicaBatches, StorageError};

/// A producer that waits, and what it waits for.
pub(super) struct Waiting {
    pub(super) request: AppendRequest,
    /// Narrows the expected offset of the request to this key.
    pub(super) condition_key: Option<Box<[u8]>>,
    /// Present once the request is encrypted.
    pub(super) unmasked: Option<Unmasked>,
    pub(super) acks: Acks,
    pub(super) reply: Reply<Vec<Appended>, AppendError>,
    pub(super) room: OwnedSemaphorePermit,
    /// It came before the batches that are due, and is kept so long.
    pub(super) early_until: Option<tokio::time::Instant>,
    /// Its producer retries its oldest unacknowledged batch first.
    pub(super) retries_in_order: bool,
    /// It is such a retry, and may begin the sequence of an unknown producer (P5).
    pub(super) resumes: bool,
    /// What it is answered unless it is in the log already.
    pub(super) refused: Option<AppendError>,
}

impl Waiting {
    pub(super) fn bytes(&self) -> usize {
        self.request.batches.iter().map(BytesMut::len).sum()
    }

    /// The mark with which one of its batches was sent, before any masking.
    pub(super) fn sent_mark(&self, index: usize) -> Option<Mark> {
        if let Some(marks) = &self.unmasked {
            let at = marks.binary_search_by_key(&index, |(at, _)| *at).ok()?;
            return marks.get(at).map(|(_, mark)| *mark);
        }
        let batch = self.request.batches.get(index)?;
        Mark::of(&Header::parse(batch).ok()?, batch).ok()?
    }

    /// Whether any of its batches is known when it is sent again.
    pub(super) fn is_marked(&self) -> bool {
        let mut batches = self.request.batches.iter();
        batches.any(|batch| pilgrimage_core::record::is_marked(batch))
    }
}

/// A producer whose records are in the log.
pub(super) struct Written {
    pub(super) acks: Acks,
    /// It was sent before: it is not told where it stands before that is committed (P3).
    pub(super) replayed: bool,
    pub(super) end: Offset,
    pub(super) appended: Vec<Appended>,
    pub(super) reply: Reply<Vec<Appended>, AppendError>,
    pub(super) _room: OwnedSemaphorePermit,
}

pub(super) type Answer = (
    Reply<Vec<Appended>, AppendError>,
    Result<Vec<Appended>, AppendError>,
);

/// Work that needs the log.
pub(super) enum Job {
    /// A leader's group commit.
    Commit(Commit),
    /// A follower's: batches as the leader wrote them, and the leader's log start.
    Copy {
        batches: ReplicaBatches,
        horizon: Horizon,
        log_start: Offset,
        room: Option<OwnedSemaphorePermit>,
    },
    /// Everything from here on goes (PROTOCOL T2).
    Truncate { to: Offset },
    /// Everything goes, and the log begins here with what the leader remembers of producers.
    Restart { start: Offset, producers: Bytes },
    /// The records below the committed start go, before the replica leads (PROTOCOL C4).
    ApplyStart { start: Offset },
    /// What was copied or inherited becomes durable.
    Sync,
    /// Trimming, retention, recompression, settings.
    Maintain(Message),
}

/// One group commit.
pub(super) struct Commit {
    pub(super) epoch: LeaderEpoch,
    pub(super) group: Vec<Waiting>,
}

/// What every job needs.
pub(super) struct Surroundings {
    pub(super) name: TopicPartition,
    pub(super) durability: Durability,
    pub(super) now: Timestamp,
    /// Whether this copy leads.
    pub(super) leads: bool,
    pub(super) stats: Arc<Stats>,
    /// Where a small append is kept, if followers or readers wait for it.
    pub(super) keeps_in: Option<Arc<Shared>>,
    /// Told as soon as the batches are written, before they are synced.
    pub(super) written: Option<oneshot::Sender<Grown>>,
}

/// What a log holds that is not synced yet.
pub(super) struct Grown {
    pub(super) end: Offset,
    /// Epochs that were copied, and where they begin.
    pub(super) epochs: Vec<(LeaderEpoch, Offset)>,
}

/// What came of a job.
pub(super) enum Outcome {
    /// In the log, and durable if the topic asks for it; `answers` are those that were refused.
    Committed {
        epoch: LeaderEpoch,
        written: Vec<Written>,
        /// Idempotent producers' batches that came before the ones that are due.
        early: Vec<(Waiting, SequenceError)>,
        answers: Vec<Answer>,
    },
    /// The copied batches are in the log, and synced if the topic asks for it.
    Copied {
        result: Result<(), String>,
        /// Epochs of the batches, and where they begin.
        epochs: Vec<(LeaderEpoch, Offset)>,
    },
    /// The log was cut, or emptied and begun anew.
    Cut {
        restarted: bool,
        result: Result<(), String>,
    },
    /// The log was trimmed, or emptied because it ended below the start.
    StartApplied {
        restarted: bool,
        result: Result<(), String>,
    },
    /// Synced.
    Synced(Result<(), String>),
    /// Maintained.
    Maintained {
        installed: bool,
        /// Records may be there that were not.
        mended: bool,
        refilled: bool,
        failed: Option<String>,
    },
}

/// A job's end: the log comes back, unless its thread panicked.
pub(super) struct Done {
    /// Boxed, because a job moves it dozens of times.
    pub(super) log: Box<PartitionLog>,
    pub(super) outcome: Outcome,
    /// Bytes that were appended.
    pub(super) bytes: usize,
}

impl Job {
    /// Blocking.
    pub(super) fn run(self, mut log: Box<PartitionLog>, mut around: Surroundings) -> Done {
        let mut bytes = 0;
        let outcome = match self {
            Self::Commit(commit) => commit.run(&mut log, &mut around, &mut bytes),
            Self::Copy {
                batches,
                horizon,
                log_start,
                room: _room,
            } => 'copy: {
                if let Some(refused) = refuse_copy(&mut log, &batches, horizon, &around.name) {
                    break 'copy refused;
                }
                bytes = batches.batches.len();
                let mut epochs = Vec::new();
                let copied = copy(&mut log, batches, log_start, &mut around, &mut epochs);
                Outcome::Copied {
                    result: copied.map_err(|error| chain(error.as_ref())),
                    epochs,
                }
            }
            Self::Truncate { to } => Outcome::Cut {
                restarted: false,
                result: log.truncate(to).map(drop).map_err(|error| chain(&error)),
            },
            Self::Restart { start, producers } => Outcome::Cut {
                restarted: true,
                result: log
                    .reset_to(start, &producers)
                    .map_err(|error| chain(&error)),
            },
            Self::ApplyStart { start } => {
                // After an unclean election, new records must not take the offsets of trimmed ones.
                let restarted = log.log_end() < start;
                let applied = match restarted {
                    true => log.reset_to(start, &[]),
                    false => sync(&mut log, &around.stats)
                        .and_then(|_| log.trim_as_follower(start))
                        .map(drop),
                };
                Outcome::StartApplied {
                    restarted,
                    result: applied.map_err(|error| chain(&error)),
                }
            }
            Self::Sync => Outcome::Synced(match sync(&mut log, &around.stats) {
                Ok(_) => Ok(()),
                Err(error) => Err(chain(&error)),
            }),
            Self::Maintain(message) => {
                let installed = matches!(message, Message::Recompressed(_));
                let mended = matches!(message, Message::Mended { .. });
                let refilled = matches!(message, Message::Refill(_));
                let done = maintain(&mut log, message, &around);
                Outcome::Maintained {
                    installed,
                    mended,
                    refilled,
                    failed: done.err().map(|error| chain(&error)),
                }
            }
        };
        Done {
            log,
            outcome,
            bytes,
        }
    }
}

/// K4: a follower that may have missed a tombstone discards its log instead of appending.
fn refuse_copy(
    log: &mut PartitionLog,
    batches: &ReplicaBatches,
    leader: Horizon,
    name: &TopicPartition,
) -> Option<Outcome> {
    if batches.batches.is_empty() {
        return None;
    }
    match log.admit_copy(leader) {
        Ok(true) => None,
        Ok(false) => {
            tracing::warn!(partition = %name, "the leader has removed tombstones that this replica missed: copying the partition again");
            let reset = log.reset_to(Offset::ZERO, &[]);
            Some(Outcome::Cut {
                restarted: true,
                result: reset.map_err(|error| chain(&error)),
            })
        }
        Err(error) => Some(Outcome::Copied {
            result: Err(chain(&error)),
            epochs: Vec::new(),
        }),
    }
}

fn copy(
    log: &mut PartitionLog,
    batches: ReplicaBatches,
    log_start: Offset,
    around: &mut Surroundings,
    epochs: &mut Vec<(LeaderEpoch, Offset)>,
) -> Result<(), Box<dyn std::error::Error>> {
    // D3: a follower on a full disk may be unable to append, or to reach the leader's start.
    if log.log_start() < log_start && log.is_short_of_space() {
        log.trim_as_follower(log_start)?;
    }
    if let Some(gap) = batches.gap {
        let start = log.log_end();
        log.pass_gap(gap, &batches.producers)?;
        epochs.push((gap.epoch, start));
    } else if !batches.batches.is_empty() {
        let bytes = batches.batches.len() as u64;
        for header in log.append_replicated(batches, around.now)? {
            if epochs
                .last()
                .is_none_or(|(last, _)| *last < header.leader_epoch)
            {
                epochs.push((header.leader_epoch, header.base_offset));
            }
        }
        around
            .stats
            .replicated_bytes
            .fetch_add(bytes, Ordering::Relaxed);
        if let Some(written) = around.written.take() {
            // The task may be gone; the records are in the log all the same.
            let _ = written.send(Grown {
                end: log.log_end(),
                epochs: epochs.clone(),
            });
        }
        if around.durability == Durability::Fsync {
            sync(log, &around.stats)?;
        }
    }
    // C4: what the leader has deleted goes here too.
    if log.log_start() < log_start && log_start <= log.log_end() {
        log.trim_as_follower(log_start)?;
    }
    Ok(())
}

pub(super) fn sync(log: &mut PartitionLog, stats: &Stats) -> Result<Offset, StorageError> {
    stats.fsyncs_begun.fetch_add(1, Ordering::Relaxed);
    let started = Instant::now();
    let end = log.sync();
    stats.fsynced(started.elapsed());
    end
}

fn maintain(
    log: &mut PartitionLog,
    message: Message,
    around: &Surroundings,
) -> Result<(), StorageError> {
    let (name, stats) = (&around.name, &around.stats);
    match message {
        // C4: a copy deletes what its leader has deleted, and nothing by itself.
        Message::Trim { reply, .. } if !around.leads => {
            let _ = reply.send(Err(MaintainError::NotLeader(name.clone())));
        }
        Message::Trim { before, reply } => {
            let trimmed = log.trim(before);
            let _ = reply.send(trimmed.map_err(|error| MaintainError::storage(name, &error)));
        }
        Message::ShareKeys(reply) => {
            if let Err(error) = log.producers() {
                tracing::warn!(partition = %name, %error, "its idempotency keys cannot be read");
            }
            let _ = reply.send(());
        }
        Message::SetOptions(options, spared_until) => {
            log.set_options(options);
            log.spare_segment_begun_by(spared_until);
        }
        Message::Maintain { cutoff, keep } => {
            log.let_times_fall(cutoff.is_some());
            if log.durable_end() < log.log_end() {
                sync(log, stats)?;
            }
            log.expire_producers();
            log.bound_index()?;
            if !around.leads {
                log.reclaim()?;
                log.note_idle();
                return Ok(());
            }
            let deleted = log.apply_retention(cutoff, keep)?;
            stats
                .retention_deleted_bytes
                .fetch_add(deleted.bytes, Ordering::Relaxed);
        }
        Message::Recompressed(Ok(Some(done))) => {
            let saved = log.install(done)?;
            stats
                .compression_saved_bytes
                .fetch_add(saved, Ordering::Relaxed);
        }
        Message::WithLog(work) | Message::Refill(work) => work(log),
        Message::Mended { done, reply } => {
            let installed = log.install_mended(*done);
            let _ = reply.send(installed.map_err(|error| MaintainError::storage(name, &error)));
        }
        Message::Recompressed(Err(reason)) => {
            tracing::warn!(partition = %name, reason, "a sealed segment could not be recompressed");
        }
        _ => {}
    }
    Ok(())
}

impl Commit {
    fn run(self, log: &mut PartitionLog, around: &mut Surroundings, bytes: &mut usize) -> Outcome {
        let epoch = self.epoch;
        let begun = log.log_end();
        let plan = match self.plan(log, around) {
            Ok(plan) => plan,
            Err(answers) => {
                return Outcome::Committed {
                    epoch,
                    written: Vec::new(),
                    early: Vec::new(),
                    answers,
                };
            }
        };
        let Planned {
            batches,
            records,
            taken,
            early,
            mismatched,
            mut answers,
            ..
        } = plan;
        *bytes = plan.bytes;
        let mut written = Vec::new();
        let appended = match batches.is_empty() {
            true => Ok(Vec::new()),
            false => self::append(log, batches, epoch, around),
        };
        let mut mismatched = mismatched;
        match appended {
            Ok(headers) => {
                let stats = &around.stats;
                stats.records_in.fetch_add(records, Ordering::Relaxed);
                stats.bytes_in.fetch_add(*bytes as u64, Ordering::Relaxed);
                let mut headers = headers.iter().map(Appended::from);
                // Collecting reuses the memory of `taken`.
                written = taken
                    .into_iter()
                    .map(|taken| taken.written(&mut headers))
                    .collect();
            }
            Err(error) => {
                *bytes = 0;
                // Who was measured against what never came to be was not appended either.
                let refused = not_appended(error.clone());
                for taken in taken {
                    match taken.is_replay() {
                        false => answers.push((taken.reply, Err(error.clone()))),
                        // It repeats what shares its fate: that may be found after a restart.
                        true if begun < taken.end => {
                            answers.push((taken.reply, Err(error.clone())));
                        }
                        true => written.push(taken.written(&mut std::iter::empty())),
                    }
                }
                let unfounded = mismatched.extract_if(.., |(_, _, end)| *end != begun);
                answers.extend(unfounded.map(|(reply, _, _)| (reply, Err(refused.clone()))));
            }
        }
        answers.extend(mismatched.into_iter().map(|(reply, expected, end)| {
            let partition = around.name.clone();
            let error = match expected {
                OVERTAKEN => AppendError::Sequence {
                    partition,
                    reason: SequenceError::Overtaken,
                },
                _ => AppendError::OffsetMismatch {
                    partition,
                    expected,
                    end,
                },
            };
            (reply, Err(error))
        }));
        Outcome::Committed {
            epoch,
            written,
            early,
            answers,
        }
    }

    /// Refuses the whole group.
    fn refuse(self, around: &Surroundings, reason: String) -> Vec<Answer> {
        let partition = around.name.clone();
        let error = AppendError::Write { partition, reason };
        let answer = |waiting: Waiting| (waiting.reply, Err(error.clone()));
        self.group.into_iter().map(answer).collect()
    }

    /// Encrypts and judges the group. Without the data key, or the state of its producers, none of it is appended.
    fn plan(
        mut self,
        log: &mut PartitionLog,
        around: &Surroundings,
    ) -> Result<Planned, Vec<Answer>> {
        let (end, now) = (log.log_end(), log.append_time(around.now));
        let reader = log.reader();
        key_condition::decide(&reader, &mut self.group);
        if let Err(error) = encrypt::group(&reader, &mut self.group) {
            return Err(self.refuse(around, error.to_string()));
        }
        let draft = match once::is_marked(&self.group) {
            false => None,
            true => match log.producers() {
                Ok(producers) => Some(Draft::new(producers, now)),
                Err(error) => return Err(self.refuse(around, chain(&error))),
            },
        };
        let mut plan = Plan::new(&around.name, reader, end, draft);
        self.group
            .into_iter()
            .for_each(|waiting| plan.take(waiting));
        Ok(plan.finish())
    }
}

fn append(
    log: &mut PartitionLog,
    mut batches: Vec<BytesMut>,
    epoch: LeaderEpoch,
    around: &mut Surroundings,
) -> Result<Vec<Header>, AppendError> {
    let partition = || around.name.clone();
    let bytes = batches.iter().map(BytesMut::len).sum();
    // Such an append continues its segment.
    let keeps_in = around.keeps_in.take();
    let keeps_in = keeps_in.filter(|_| log.suits_journal(bytes, around.now));
    let headers = log
        .append_in_place(&mut batches, epoch, around.now)
        .map_err(|error| match error {
            storage::AppendError::Failed(_) => AppendError::Sync {
                partition: partition(),
                reason: chain(&error),
            },
            storage::AppendError::Poisoned => AppendError::Offline {
                partition: partition(),
                reason: chain(&error),
            },
            error if error.is_full() => AppendError::NoSpace {
                partition: partition(),
            },
            error => AppendError::Write {
                partition: partition(),
                reason: chain(&error),
            },
        })?;
    if let Some(shared) = keeps_in {
        shared.recent.keep(&headers, &batches);
    }
    if let Some(written) = around.written.take() {
        // The task may be gone; the records are in the log all the same.
        let _ = written.send(Grown {
            end: log.log_end(),
            epochs: Vec::new(),
        });
    }
    if around.durability == Durability::Fsync {
        sync(log, &around.stats).map_err(|error| AppendError::Sync {
            partition: partition(),
            reason: chain(&error),
        })?;
    }
    Ok(headers)
}

/// What a group's failure means for a request that waited with it but was not written.
pub(super) fn not_appended(error: AppendError) -> AppendError {
    match error {
        AppendError::Sync { partition, reason } => AppendError::Offline { partition, reason },
        error => error,
    }
}
