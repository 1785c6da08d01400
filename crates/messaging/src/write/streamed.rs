//! A list of records that is appended as one request, and is streamed to its leaders while it arrives.
//!
//! Nothing may be appended before all of it is validated, and it may have several leaders. So each
//! record is validated, partitioned and encoded here as it arrives, and each leader [buffers its
//! part](super::streamed_leader) until the end. The logs then hold what `Broker::produce_once` would
//! have written.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{join, join_all, try_join_all};
use hyper::body::Incoming;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use super::batching::{self, Spread};
use super::idempotence::{Marking, Once, Produce};
use super::retry_lookup::known_since;
use super::streamed_leader::{self, Answer, Ending, Listed, Outcomes, Word};
use super::{AppendFailed, Placed, Produced, Writer, outcome};
use crate::ProduceError;
use pilgrimage_cluster::Lane;
use pilgrimage_core::record::{BatchBuilder, Fingerprint, HEADER_LEN, Record};
use pilgrimage_core::types::{NodeId, Partition, Timestamp, TopicName, limits};
use pilgrimage_node::node::Claim;
use pilgrimage_node::node::rpc::{AskError, Messages, body, frame};
use pilgrimage_node::node::{self, Topic, TopicError};
use pilgrimage_node::partition::AppendError;
use pilgrimage_node::shutdown::KeepOpen;

/// Records that are appended together once all of them have come. Made by `Broker::record_list`; one that is
/// dropped before it is [finished](Self::finish) has appended nothing.
pub struct RecordList {
    pub(crate) _open: KeepOpen,
    writer: Arc<Writer>,
    topic: Arc<Topic>,
    now: Timestamp,
    /// What places records; its marks are known at the end.
    placing: Marking,
    /// Where the records go that may go anywhere.
    anywhere: Option<u32>,
    turn_left: usize,
    sum: Fingerprint,
    named: BTreeSet<Option<Partition>>,
    /// Where each record has gone, and the time that it brought.
    records: Vec<(Partition, Option<Timestamp>)>,
    parts: BTreeMap<Partition, Part>,
    /// Bytes of records that are here, and how many those were when last something was handed over.
    held: usize,
    kept: usize,
    holders: BTreeMap<NodeId, Holder>,
    leave: Option<OwnedSemaphorePermit>,
}

impl std::fmt::Debug for RecordList {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "RecordList({} for {})",
            self.count(),
            self.topic.entry.name
        )
    }
}

/// What a list has for one partition.
#[derive(Debug, Default)]
struct Part {
    builder: BatchBuilder,
    /// Bytes that were handed over.
    gone: usize,
    place: Place,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Place {
    #[default]
    Open,
    /// This node leads its partition, or no other that can be reached.
    Here,
    There(NodeId),
}

impl Part {
    /// Bytes of its records that are here.
    fn held(&self) -> usize {
        self.builder.batch_len() - HEADER_LEN
    }
}

/// The stream to a node that holds parts.
struct Holder {
    writer: Arc<Writer>,
    node: NodeId,
    words: mpsc::Sender<Bytes>,
    answers: Messages<Incoming>,
}

/// Why a node has not appended its parts, or may not have.
#[derive(Debug, Clone)]
enum Failed {
    NoRoom,
    Asked(AskError),
}

/// Until a node is told to append, whatever becomes of it has had no effect.
fn harmless(error: AskError) -> Failed {
    let (AskError::NotSent(reason) | AskError::Lost(reason)) = error;
    Failed::Asked(AskError::NotSent(reason))
}

impl Holder {
    async fn open(writer: &Arc<Writer>, node: NodeId, topic: &Topic) -> Result<Self, Failed> {
        let (words, flowing) = mpsc::channel(1);
        let listed = Listed {
            name: topic.entry.name.clone(),
            id: topic.entry.id,
        };
        let opened = async {
            let (peer, body) = writer.introduced(node, listed, body(flowing))?;
            Ok(peer
                .stream(
                    Lane::Bulk,
                    streamed_leader::PATH,
                    body,
                    streamed_leader::PATIENCE,
                )
                .await?)
        };
        let opened = writer.while_counted_on(node, opened).await;
        Ok(Self {
            writer: writer.clone(),
            node,
            words,
            answers: Messages::new(opened.map_err(harmless)?.into_body()),
        })
    }

    /// Sends a word, and gives its answer if it has one; or what the node has said before it took the word.
    async fn say(&mut self, word: &Word, bytes: &[u8]) -> Result<Option<Answer>, AskError> {
        let is_answered = !matches!(word, Word::Records(_));
        let word = frame(word, bytes).map_err(|error| AskError::NotSent(error.to_string()))?;
        let (words, answers) = (&self.words, &mut self.answers);
        let said = async {
            let heard = tokio::select! {
                biased;
                heard = answers.next() => heard,
                Ok(()) = words.send(word) => match is_answered {
                    true => answers.next().await,
                    false => return Ok(None),
                },
            };
            match heard {
                Ok(Some((answer, _))) => Ok(Some(answer)),
                Ok(None) => Err(AskError::Lost("it abandoned the request".into())),
                Err(error) => Err(AskError::Lost(error.to_string())),
            }
        };
        let said = self.writer.while_counted_on(self.node, said);
        let late = |_| Err(AskError::Lost("it does not respond".into()));
        tokio::time::timeout(streamed_leader::PATIENCE, said)
            .await
            .unwrap_or_else(late)
    }

    /// Sends a word that appends nothing.
    async fn tell(&mut self, word: &Word, bytes: &[u8]) -> Result<(), Failed> {
        match self.say(word, bytes).await.map_err(harmless)? {
            None | Some(Answer::Held) => Ok(()),
            Some(Answer::NoRoom | Answer::Appended(_)) => Err(Failed::NoRoom),
        }
    }

    async fn append(&mut self) -> Result<Outcomes, Failed> {
        match self.say(&Word::Append, &[]).await.map_err(Failed::Asked)? {
            Some(Answer::Appended(outcomes)) => Ok(outcomes),
            _ => Err(Failed::Asked(AskError::Lost(
                "it sent an unexpected response".into(),
            ))),
        }
    }
}

/// Bytes of records that gather before they are handed over. A list with no more is held as a whole, and can be sent
/// to the next leader if the lead moves.
const GATHERED: usize = 1024 * 1024;

impl Writer {
    /// Begins a list whose records go to their leaders as they come; `once` says whether it has an idempotency key.
    pub fn record_list(self: &Arc<Self>, name: &TopicName, once: &Once) -> Option<RecordList> {
        let topic = self.node.find_topic(name)?;
        let now = self.node.now();
        let may_have_moved = matches!(once, Once::Key(_))
            && !Spread::earlier(&topic, known_since(&self.node, now)).is_empty();
        let has_rules = topic.cleanup.compacts() || self.enforcement.has_schema(topic.entry.id);
        if name.is_internal() || may_have_moved || has_rules || self.leads_all(name) {
            return None;
        }
        Some(RecordList {
            writer: self.clone(),
            _open: None,
            placing: once.marking_by(Default::default, now, Spread::of(&topic)),
            topic,
            now,
            anywhere: None,
            turn_left: node::STICKY_BYTES as usize,
            sum: Fingerprint::default(),
            named: BTreeSet::new(),
            records: Vec::new(),
            parts: BTreeMap::new(),
            held: 0,
            kept: 0,
            holders: BTreeMap::new(),
            leave: None,
        })
    }

    /// Whether this node leads every partition of the topic: what is appended one after another without waiting then
    /// stands so in the log.
    pub fn leads_all(&self, name: &TopicName) -> bool {
        let topic = self.node.find_topic(name);
        topic.is_some_and(|topic| {
            let mut places = topic.partitions.iter();
            places.all(|place| {
                place
                    .hosted
                    .as_ref()
                    .is_some_and(|at| at.role().leads && !at.is_paused())
            })
        })
    }
}

impl RecordList {
    #[doc(hidden)]
    pub fn keep_open(&mut self, broker: KeepOpen) {
        self._open = broker;
    }

    /// Records so far.
    pub fn count(&self) -> usize {
        self.records.len()
    }

    /// Bytes of them that this node has in memory.
    pub fn held(&self) -> usize {
        self.held
    }

    /// Adds a record, and the partition that it names. Waits while a leader takes no more.
    ///
    /// # Errors
    /// See [`ProduceError`]: nothing is appended, and the list is of no more use.
    pub async fn push(
        &mut self,
        addressed: &(Option<Partition>, Record),
    ) -> Result<(), ProduceError> {
        let ((named, record), topic) = (addressed, &self.topic);
        let placed =
            batching::checked_place(topic, self.count(), addressed, self.now, &self.placing)?;
        let partition = Partition(placed.unwrap_or_else(|| {
            // How much they are is not known yet: they use up the partition's turn as they come.
            let bytes = (record.size() + 64).min(self.turn_left);
            self.turn_left -= bytes;
            *self
                .anywhere
                .get_or_insert(topic.sticky.choose(bytes, self.placing.partitions))
        }));
        self.sum.add(named.map(|named| named.0), record);
        self.named.insert(*named);
        self.records.push((partition, record.timestamp));
        let part = self.parts.entry(partition).or_default();
        let before = part.held();
        part.builder.push(record, self.now);
        self.held += part.held() - before;
        if self.kept + GATHERED < self.held {
            self.choose_places().await;
            self.hand_over().await?;
        }
        Ok(())
    }

    /// Where too many requests are passed on already, the parts stay here until there is a turn.
    async fn choose_places(&mut self) {
        self.leave = self.leave.take().or_else(|| self.writer.passing.turn());
        if self.leave.is_none() {
            return;
        }
        let (writer, topic) = (&self.writer, &self.topic);
        let open = self
            .parts
            .iter_mut()
            .filter(|(_, part)| part.place == Place::Open);
        let chosen = open.map(|(partition, part)| async move {
            let leader = writer.leader_at_hand(topic, *partition).await;
            part.place = leader.map_or(Place::Here, Place::There);
        });
        join_all(chosen).await;
    }

    /// Sends each node what has gathered for it.
    async fn hand_over(&mut self) -> Result<(), ProduceError> {
        let mut pieces = BTreeMap::<NodeId, (Vec<(Partition, usize)>, Vec<u8>)>::new();
        for (partition, part) in &mut self.parts {
            if let (Place::There(node), length @ 1..) = (part.place, part.held()) {
                let (lengths, bytes) = pieces.entry(node).or_default();
                lengths.push((*partition, length));
                part.builder.hand_over(bytes);
                part.gone += length;
                self.held -= length;
            }
        }
        self.kept = self.held;
        for (node, (lengths, bytes)) in pieces {
            let first = lengths.first().map(|(first, _)| *first).unwrap_or_default();
            let told = async {
                let holder = match self.holders.entry(node) {
                    Entry::Occupied(holder) => holder.into_mut(),
                    Entry::Vacant(none) => {
                        none.insert(Holder::open(&self.writer, node, &self.topic).await?)
                    }
                };
                holder.tell(&Word::Records(lengths), &bytes).await
            };
            let told = told.await;
            told.map_err(|failed| self.failure(first, node, failed))?;
        }
        Ok(())
    }

    fn failure(&self, partition: Partition, node: NodeId, failed: Failed) -> AppendFailed {
        let partition = self.topic.name_of(partition);
        match failed {
            Failed::Asked(error) => self.writer.unanswered(partition, node, error).into(),
            Failed::NoRoom => AppendError::ForwardingBudget { partition }.into(),
        }
    }

    /// Appends the records, as `Broker::produce_once` does. An idempotency key is the one with which the list was
    /// begun.
    ///
    /// # Errors
    /// See [`ProduceError`].
    pub async fn finish(mut self, how: &Produce) -> Result<Produced, ProduceError> {
        let marking = self.checked(how)?;
        let (writer, key) = (self.writer.clone(), marking.extension.key.as_ref());
        writer.check_key(&self.topic, key).await?;
        self.hand_over().await?;
        let ending = Ending {
            acks: how.acks,
            expected: how.expected,
            extension: marking.extension,
            producer: marking.producer,
        };
        let appended = outcome(self.append(ending).await?);
        writer.note_key(&self.topic, key, appended.as_ref().err());
        let batches = appended?.into_iter();
        let batches =
            batches.filter_map(|(partition, batches)| Some((partition, (*batches.first()?, 0))));
        let mut batches: BTreeMap<_, _> = batches.collect();
        let places = self.records.iter().filter_map(|(partition, own)| {
            let (batch, count) = batches.get_mut(partition)?;
            let before = std::mem::replace(count, *count + 1);
            Some(Placed::of(
                &self.topic,
                *partition,
                batch,
                before,
                (*own, self.now),
            ))
        });
        let places: Vec<Placed> = places.collect();
        let replayed = batches.values().all(|(batch, _)| batch.replayed.is_some());
        Ok(Produced {
            replayed: replayed && !places.is_empty(),
            places,
        })
    }

    /// What only the whole list can be refused for; else what its batches carry.
    fn checked(&mut self, how: &Produce) -> Result<Marking, ProduceError> {
        how.once.check()?;
        how.once.check_named(self.named.iter().copied())?;
        self.writer.check_space_anywhere(Claim::NewWork)?;
        if how.expected.is_some() && 1 < self.parts.len() {
            return Err(ProduceError::ExpectedSpansPartitions);
        }
        let (mut spread, name) = (Spread::of(&self.topic), self.topic.entry.name.clone());
        // Its leaders and copies may be others by now.
        let present = self.writer.node.topic_by_id(self.topic.entry.id);
        self.topic = present.ok_or_else(|| TopicError::NotFound(name.clone()))?;
        let has_grown = self.placing.keyless.is_some() && Spread::of(&self.topic) != spread;
        if has_grown
            || self.topic.cleanup.compacts()
            || self.writer.enforcement.has_schema(self.topic.entry.id)
        {
            return Err(ProduceError::Grown(name));
        }
        // As `spread_of` has it.
        spread.grown &= self.named.contains(&None);
        let sum = std::mem::take(&mut self.sum);
        let marking = how.once.marking_by(|| sum.finish(), self.now, spread);
        let room = limits::BATCH_BYTES - marking.extension.size();
        let mut parts = self.parts.iter();
        match parts.find(|(_, part)| room < part.gone + part.builder.batch_len()) {
            None => Ok(marking),
            Some((partition, _)) => Err(ProduceError::TooLarge {
                partition: self.topic.name_of(*partition),
            }),
        }
    }

    /// Has every part appended by whoever holds it; none unless all have said that they do.
    async fn append(&mut self, ending: Ending) -> Result<Outcomes, AppendFailed> {
        let (mut here, mut there) = (Vec::new(), BTreeMap::<NodeId, Vec<_>>::new());
        for (partition, part) in std::mem::take(&mut self.parts) {
            let outline = part.builder.outline();
            match part.place {
                Place::There(node) => there.entry(node).or_default().push((partition, outline)),
                Place::Open | Place::Here => {
                    here.push((partition, part.builder.completed(outline, ending.extension)));
                }
            }
        }
        let holders = std::mem::take(&mut self.holders).into_iter();
        let ends = holders.map(|(node, mut holder)| {
            let outlines = there.remove(&node).unwrap_or_default();
            async move {
                let partitions: Vec<Partition> = outlines.iter().map(|(at, _)| *at).collect();
                match holder.tell(&Word::End(ending, outlines), &[]).await {
                    Ok(()) => Ok((holder, partitions)),
                    Err(failed) => Err((
                        partitions.first().copied().unwrap_or_default(),
                        node,
                        failed,
                    )),
                }
            }
        });
        let holders = try_join_all(ends).await;
        let holders = holders.map_err(|(at, node, failed)| self.failure(at, node, failed))?;
        let (writer, topic) = (&self.writer, &self.topic);
        let appends = holders
            .into_iter()
            .map(|(mut holder, partitions)| async move {
                (holder.append().await, holder.node, partitions)
            });
        let (mut all, others) =
            join(writer.append_parts(topic, here, ending), join_all(appends)).await;
        for (appended, node, partitions) in others {
            match appended {
                Ok(outcomes) => all.extend(outcomes),
                Err(failed) => {
                    let failure = |at| (at, Err(self.failure(at, node, failed.clone())));
                    all.extend(partitions.into_iter().map(failure));
                }
            }
        }
        Ok(all)
    }
}
