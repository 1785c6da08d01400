//! Redrives and discards chosen dead letters (PROTOCOL Q10).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::handled::redrive_group;
use super::headers::is_letter_of;
use super::redrive::{OnRefusal, Redrive, Sender};
use super::retry::Retries;
use super::{DeadLetters, MayWrite};
use crate::coordinators::coordinator_request;
use crate::coordinators::error::Denial;
use crate::queues::message_error::MessageError;
use crate::queues::record_cursor::RecordCursor;
use crate::{FetchError, GroupError};
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::telemetry::{QUEUE_DISCARDED, QUEUE_REDRIVEN};
use pilgrimage_core::tuning;
use pilgrimage_core::types::{GroupName, Offset, Partition, TopicId, TopicName};
use pilgrimage_engine::group::{
    Group, Offsets, REDRIVE, REMOVED_RUNS, forget_letters_from, remove_letters,
};
use pilgrimage_node::coordinator::{Subject, SubjectState};

/// The letters of a discard whose copies are sought together, and the bytes after which no further one joins them.
const FENCED_LETTERS: usize = 100;
const FENCED_BYTES: usize = 1024 * 1024;
const FENCE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct RemoveLetters {
    group: GroupName,
    topic: TopicId,
    starts: BTreeMap<Partition, Offset>,
    letters: Vec<(Partition, Offset)>,
}

coordinator_request!(
    RemoveLetters,
    "/queue/remove-letters",
    usize,
    |asked, context| {
        let subject = Subject::Group(asked.group.clone());
        let mut group = match context.get(&subject) {
            Some(SubjectState::Group(group)) => group.clone(),
            Some(_) => return Err(Denial::IsQueue(asked.group)),
            None => Box::<Group>::default(),
        };
        let count = remove_letters(
            &mut group,
            asked.topic,
            &asked.starts,
            &asked.letters,
            context.now,
        )?;
        context.put(subject, SubjectState::Group(group));
        Ok(count)
    }
);

/// Forgets the removed letters at and beyond these log ends.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct CutLetters(GroupName, Offsets);

coordinator_request!(CutLetters, "/queue/cut-letters", (), |asked, context| {
    let subject = Subject::Group(asked.0);
    if let Some(SubjectState::Group(before)) = context.get(&subject) {
        let mut group = before.clone();
        forget_letters_from(&mut group, &asked.1);
        if group != *before {
            context.put(subject, SubjectState::Group(group));
        }
    }
    Ok(())
});

/// The letters of a request that are still to be handled.
struct Chosen {
    topic: TopicName,
    request: RemoveLetters,
}

impl DeadLetters {
    /// After logs were cut to `ends`, new letters will take the places of lost ones, and must not count as removed.
    pub(crate) async fn cut(
        &self,
        group: &GroupName,
        offsets: &Offsets,
        ends: &Offsets,
    ) -> Result<(), GroupError> {
        if !group.as_str().ends_with(REDRIVE) {
            return Ok(());
        }
        let ends = offsets
            .keys()
            .filter_map(|id| Some((*id, ends.get(id)?.clone())));
        let request = CutLetters(group.clone(), ends.collect());
        self.coordinators.request(group, request).await
    }

    /// Redrives these letters, and returns how many were sent.
    pub(crate) async fn redrive_chosen(
        &self,
        queue: &GroupName,
        letters: &[(Partition, Offset)],
        may_write: MayWrite<'_>,
    ) -> Result<usize, MessageError> {
        Ok(self.send_chosen(queue, letters, may_write).await?.0)
    }

    /// The same, and returns their copies too.
    pub(crate) async fn send_chosen(
        &self,
        queue: &GroupName,
        letters: &[(Partition, Offset)],
        may_write: MayWrite<'_>,
    ) -> Result<(usize, Retries), MessageError> {
        let Chosen { topic, mut request } = self.choose(queue, letters).await?;
        let redrive = Redrive::new(self, queue, &topic, may_write).await?;
        let (mut sender, mut unread) = (Sender::new(&redrive, OnRefusal::Stop), None);
        let mut reader = ChosenReader::new(self, queue, &topic);
        for &(partition, offset) in &request.letters {
            match reader.letter(partition, offset).await {
                Ok(letter) => sender.add(partition, letter).await,
                Err(error) => unread = Some(error),
            }
            if unread.is_some() || sender.failure.is_some() {
                break;
            }
        }
        sender.flush().await;
        let failure = sender.failure.map(|(_, error)| error.into()).or(unread);
        let (sent, retries) = (sender.sent, sender.retries);
        request.letters = sender.handled;
        metrics::counter!(QUEUE_REDRIVEN).increment(sent as u64);
        // First, so that a repeated retry finds either its copy's name or its letter.
        self.note_retries(queue, retries.clone()).await?;
        self.remove(request).await?;
        failure.map_or(Ok((sent, retries)), Err)
    }

    /// Discards these letters, and returns how many were neither handled before, nor sent by an unfinished redrive.
    pub(crate) async fn discard(
        &self,
        queue: &GroupName,
        letters: &[(Partition, Offset)],
    ) -> Result<usize, MessageError> {
        let chosen = self.choose(queue, letters).await?;
        let (sent, mut request) = (self.fence_chosen(queue, &chosen).await?, chosen.request);
        request.letters.retain(|it| !sent.contains(it));
        let (topic, starts) = (request.topic, request.starts.clone());
        self.remove_sent(queue, topic, starts, Vec::from_iter(sent))
            .await?;
        let discarded = self.remove(request).await?;
        metrics::counter!(QUEUE_DISCARDED).increment(discarded as u64);
        Ok(discarded)
    }

    /// Returns the letters that an unfinished redrive has sent, and keeps it from sending the others. It gives up at a
    /// topic that takes no writes, because a discard is the remedy for a full one.
    #[boxed]
    async fn fence_chosen(
        &self,
        queue: &GroupName,
        Chosen { topic, request }: &Chosen,
    ) -> Result<BTreeSet<(Partition, Offset)>, MessageError> {
        let (mut reader, mut sent) = (ChosenReader::new(self, queue, topic), BTreeSet::new());
        let mut unread = request.letters.iter().peekable();
        while unread.peek().is_some() {
            let (mut letters, mut bytes) = (Vec::new(), 0);
            while letters.len() < FENCED_LETTERS
                && bytes < FENCED_BYTES
                && let Some(&(partition, offset)) = unread.next()
            {
                let letter = reader.letter(partition, offset).await?;
                bytes += letter.record.size();
                letters.push((partition, letter));
            }
            let from = (topic, request.topic);
            let fences = letters.iter();
            let fences =
                Vec::from_iter(fences.map(|it| self.fence_redrive(queue, from, it.0, &it.1)));
            let Ok(Ok(found)) =
                timeout(tuning::deadline(FENCE_TIMEOUT), try_join_all(fences)).await
            else {
                break;
            };
            let found = letters.iter().zip(found).filter(|(_, is_sent)| *is_sent);
            sent.extend(found.map(|((partition, letter), _)| (*partition, letter.offset)));
        }
        Ok(sent)
    }

    /// Stores that the messages of these letters are sent in another way.
    pub(crate) async fn settle_chosen(
        &self,
        queue: &GroupName,
        letters: &[(Partition, Offset)],
    ) -> Result<(), MessageError> {
        let request = self.choose(queue, letters).await?.request;
        self.remove(request).await?;
        Ok(())
    }

    /// Stores that a redrive has handled these letters of a topic whose logs begin at `starts`.
    pub(super) async fn remove_sent(
        &self,
        queue: &GroupName,
        topic: TopicId,
        starts: BTreeMap<Partition, Offset>,
        letters: Vec<(Partition, Offset)>,
    ) -> Result<usize, GroupError> {
        let request = RemoveLetters {
            group: redrive_group(queue)?,
            topic,
            starts,
            letters,
        };
        self.remove(request).await
    }

    async fn remove(&self, request: RemoveLetters) -> Result<usize, GroupError> {
        if request.letters.is_empty() {
            return Ok(0);
        }
        self.coordinators
            .request(&request.group.clone(), request)
            .await
    }

    /// Checks all letters of a request, and leaves out those that were handled before.
    async fn choose(
        &self,
        queue: &GroupName,
        letters: &[(Partition, Offset)],
    ) -> Result<Chosen, MessageError> {
        let none = || MessageError::NotFound("there are no dead letters".into());
        let topic = self.await_dead(queue).await?;
        let topic = topic.ok_or_else(none)?;
        let found = self.node.known_topic(&topic).await;
        let id = found.map_err(GroupError::from)?.ok_or_else(none)?.entry.id;
        let group = redrive_group(queue).map_err(GroupError::from)?;
        let mut handled = self.handled(queue, id).await?;
        let (mut open, mut starts) = (Vec::new(), BTreeMap::new());
        let mut partitions: BTreeSet<Partition> = handled.redriven.keys().copied().collect();
        let mut reader = ChosenReader::new(self, queue, &topic);
        for (partition, offset) in BTreeSet::from_iter(letters.iter().copied()) {
            reader.letter(partition, offset).await?;
            if !handled.contains(partition, offset) {
                open.push((partition, offset));
                partitions.insert(partition);
            }
        }
        for partition in partitions {
            starts.insert(partition, self.reader.bounds(&topic, partition).await?.0);
        }
        handled.removed.trim(&starts);
        if !handled.removed.has_room_for(&open) {
            return Err(MessageError::Full(format!(
                "{REMOVED_RUNS} separate runs of letters in topic {topic} are already redriven or discarded, and no more \
                 can be remembered: first handle the pending letters between them, or handle all letters"
            )));
        }
        let request = RemoveLetters {
            group,
            topic: id,
            starts,
            letters: open,
        };
        Ok(Chosen { topic, request })
    }
}

/// Reads chosen letters in their order. Those that are near each other share a read.
struct ChosenReader<'a> {
    letters: &'a DeadLetters,
    queue: &'a GroupName,
    topic: &'a TopicName,
    cursor: Option<(Partition, RecordCursor<'a>)>,
}

impl<'a> ChosenReader<'a> {
    fn new(letters: &'a DeadLetters, queue: &'a GroupName, topic: &'a TopicName) -> Self {
        Self {
            letters,
            queue,
            topic,
            cursor: None,
        }
    }

    async fn letter(
        &mut self,
        partition: Partition,
        offset: Offset,
    ) -> Result<StoredRecord, MessageError> {
        self.cursor.take_if(|it| it.0 != partition);
        let (reader, topic) = (&self.letters.reader, self.topic);
        let open = || (partition, RecordCursor::new(reader, topic, partition));
        let record = match self.cursor.get_or_insert_with(open).1.get(offset).await {
            Ok((record, _)) => record,
            Err(FetchError::Partition(_) | FetchError::OutOfRange { .. }) => None,
            Err(error) => return Err(error.into()),
        };
        let letter = record.filter(|it| is_letter_of(self.queue, it));
        letter.ok_or_else(|| {
            MessageError::NotFound(format!("there is no dead letter {partition}:{offset}"))
        })
    }
}
