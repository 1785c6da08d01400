//! Redrives and discards chosen dead letters (PROTOCOL Q10).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::headers::is_letter_of;
use super::redrive::Redrive;
use crate::consumers::messages::{MessageError, QueueMessages};
use crate::coordinators::error::Denial;
use crate::coordinators::question;
use crate::queues::Queues;
use crate::{FetchError, GroupError};
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::telemetry::{QUEUE_DISCARDED, QUEUE_REDRIVEN};
use pilgrimage_core::types::{Capability, GroupName, Offset, Partition, TopicId, TopicName};
use pilgrimage_engine::group::{Group, Offsets, REDRIVE, REMOVED_RUNS, Removed};
use pilgrimage_node::coordinator::{Held, Subject};

/// Which letters of a topic are removed, and up to where all are redriven.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindRemoved(pub(crate) GroupName, pub(crate) TopicId);

type Handled = (Removed, BTreeMap<Partition, Offset>);

question!(
    FindRemoved,
    "/queue/removed-letters",
    Handled,
    |asked, desk| {
        let Some(Held::Group(group)) = desk.held(&Subject::Group(asked.0)) else {
            return Ok(Handled::default());
        };
        let redriven = group.describe().offsets.remove(&asked.1);
        Ok((group.removed_letters(asked.1), redriven.unwrap_or_default()))
    },
    confirmed
);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct RemoveLetters {
    group: GroupName,
    topic: TopicId,
    starts: BTreeMap<Partition, Offset>,
    letters: Vec<(Partition, Offset)>,
}

question!(
    RemoveLetters,
    "/queue/remove-letters",
    usize,
    |asked, desk| {
        let subject = Subject::Group(asked.group.clone());
        let mut group = match desk.held(&subject) {
            Some(Held::Group(group)) => group.clone(),
            Some(_) => return Err(Denial::IsQueue(asked.group)),
            None => Box::<Group>::default(),
        };
        let count = group.remove_letters(asked.topic, &asked.starts, &asked.letters, desk.now)?;
        desk.put(subject, Held::Group(group));
        Ok(count)
    }
);

/// Forgets the removed letters at and beyond these log ends.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct CutLetters(GroupName, Offsets);

question!(CutLetters, "/queue/cut-letters", (), |asked, desk| {
    let subject = Subject::Group(asked.0);
    if let Some(Held::Group(before)) = desk.held(&subject) {
        let mut group = before.clone();
        group.forget_letters_from(&asked.1);
        if group != *before {
            desk.put(subject, Held::Group(group));
        }
    }
    Ok(())
});

/// After logs were cut to `ends`, new letters will take the places of lost ones, and must not count as removed.
pub(crate) async fn cut_letters(
    queues: &Queues,
    group: &GroupName,
    offsets: &Offsets,
    ends: &Offsets,
) -> Result<(), GroupError> {
    if !group.as_str().ends_with(REDRIVE) || !queues.node.allows(Capability::SingleMessages) {
        return Ok(());
    }
    let ends = offsets
        .keys()
        .filter_map(|id| Some((*id, ends.get(id)?.clone())));
    let request = CutLetters(group.clone(), ends.collect());
    queues.coordinators.consult(group, request).await
}

/// The letters of a request that are still to be handled.
struct Chosen {
    topic: TopicName,
    request: RemoveLetters,
}

impl QueueMessages {
    fn redrive_group(&self) -> Result<GroupName, GroupError> {
        Ok(format!("{}{REDRIVE}", self.queue).parse()?)
    }

    /// The letters in `topic` that were redriven or discarded one by one.
    pub(super) async fn removed(&self, topic: &TopicName) -> Result<Removed, GroupError> {
        // A queue whose name leaves no room for that of the group has none.
        let (Ok(group), true) = (self.redrive_group(), self.is_finalized().await) else {
            return Ok(Removed::default());
        };
        let id = self.queues.node.existing_topic(topic).await?.entry.id;
        let request = FindRemoved(group.clone(), id);
        Ok(self.queues.coordinators.consult(&group, request).await?.0)
    }

    /// Sends chosen dead letters back to their topics, for this queue only. Each is named by its partition and
    /// offset in the dead-letter topic. Returns how many were sent: none is sent twice, or after it was discarded.
    ///
    /// # Errors
    /// [`MessageError::NotFound`] if one is no dead letter of this queue; then none was sent. After another error
    /// some may have been, and a retry is safe.
    pub async fn redrive(&self, letters: &[(Partition, Offset)]) -> Result<usize, MessageError> {
        self.redrive_where(letters, &|_, _| true).await
    }

    /// As [`redrive`](Self::redrive). A letter can name any topic; one that fails `may_write` counts as missing.
    #[doc(hidden)]
    pub async fn redrive_where(
        &self,
        letters: &[(Partition, Offset)],
        may_write: &(dyn Fn(&TopicName, usize) -> bool + Sync),
    ) -> Result<usize, MessageError> {
        let Chosen { topic, mut request } = self.choose(letters).await?;
        let redrive = Redrive::new(&self.queues, &self.queue, &topic, may_write).await?;
        let (mut sent, mut failure) = (0, None);
        for (partition, offset) in std::mem::take(&mut request.letters) {
            let sending = async {
                let letter = self.letter(&topic, partition, offset).await?;
                let sent = redrive.send(partition, letter);
                Ok::<_, MessageError>(sent.await?)
            };
            match sending.await {
                Ok(is_new) => sent += usize::from(is_new),
                Err(error) => {
                    failure = Some(error);
                    break;
                }
            }
            request.letters.push((partition, offset));
        }
        metrics::counter!(QUEUE_REDRIVEN).increment(sent as u64);
        self.remove(request).await?;
        failure.map_or(Ok(sent), Err)
    }

    /// Discards chosen dead letters: they are no longer listed or redriven, and stay in their topic until retention
    /// deletes them. Returns how many were neither discarded nor redriven before.
    ///
    /// # Errors
    /// [`MessageError::NotFound`] if one is no dead letter of this queue; then none was discarded.
    pub async fn discard(&self, letters: &[(Partition, Offset)]) -> Result<usize, MessageError> {
        let discarded = self.remove(self.choose(letters).await?.request).await?;
        metrics::counter!(QUEUE_DISCARDED).increment(discarded as u64);
        Ok(discarded)
    }

    async fn remove(&self, request: RemoveLetters) -> Result<usize, GroupError> {
        if request.letters.is_empty() {
            return Ok(0);
        }
        self.queues
            .coordinators
            .consult(&request.group.clone(), request)
            .await
    }

    /// Checks all letters of a request, and leaves out those that were handled before.
    async fn choose(&self, letters: &[(Partition, Offset)]) -> Result<Chosen, MessageError> {
        self.check_level().await?;
        let queues = &self.queues;
        let none = || MessageError::NotFound("there are no dead letters".into());
        let topic = queues.await_dead_letters(&self.queue).await?;
        let topic = topic.ok_or_else(none)?;
        let found = queues.node.known_topic(&topic).await;
        let id = found.map_err(GroupError::from)?.ok_or_else(none)?.entry.id;
        let group = self.redrive_group()?;
        let handled = queues
            .coordinators
            .consult(&group, FindRemoved(group.clone(), id));
        let (mut removed, redriven) = handled.await?;
        let (mut open, mut starts) = (Vec::new(), BTreeMap::new());
        let mut partitions: BTreeSet<Partition> = redriven.keys().copied().collect();
        for (partition, offset) in BTreeSet::from_iter(letters.iter().copied()) {
            self.letter(&topic, partition, offset).await?;
            if !removed.contains(partition, offset) && redriven.get(&partition) <= Some(&offset) {
                open.push((partition, offset));
                partitions.insert(partition);
            }
        }
        for partition in partitions {
            starts.insert(partition, queues.reader.bounds(&topic, partition).await?.0);
        }
        removed.trim(&starts);
        if removed.is_full() && !open.is_empty() {
            return Err(MessageError::Full(format!(
                "{REMOVED_RUNS} separate runs of dead letters are already redriven or discarded: trim topic {topic}"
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

    async fn letter(
        &self,
        topic: &TopicName,
        partition: Partition,
        offset: Offset,
    ) -> Result<StoredRecord, MessageError> {
        let read = self
            .queues
            .reader
            .records_from(topic, partition, offset.into(), 1);
        let records = match read.await {
            Ok((records, _)) => records,
            Err(
                FetchError::Partition(_)
                | FetchError::OutOfRange { .. }
                | FetchError::Trimmed { .. },
            ) => Vec::new(),
            Err(error) => return Err(error.into()),
        };
        let first = records.into_iter().next();
        let letter = first.filter(|it| it.offset == offset && is_letter_of(&self.queue, it));
        letter.ok_or_else(|| {
            MessageError::NotFound(format!("there is no dead letter {partition}:{offset}"))
        })
    }
}
