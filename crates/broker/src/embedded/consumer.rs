//! A member of a consumer group in the process of its node.

use std::time::Duration;

use crate::GroupError;
use crate::{Broker, FinishedOffsets, Place, Poll, Skipped};
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::record::largest_compressed_in;
use pilgrimage_core::tasks::in_key_order;
use pilgrimage_core::tasks::member::{self, Member};
use pilgrimage_core::types::{Code, GroupName, InvalidName, Partition, TopicName};
use pilgrimage_engine::group::MemberId;

/// A record, and where it stands.
pub type GroupRecord = (TopicName, Partition, StoredRecord);

/// Why a consumer did not get on.
#[derive(Debug, thiserror::Error)]
pub enum ConsumerError<E> {
    /// It could not poll.
    #[error(transparent)]
    Poll(#[from] GroupError),
    /// The work on a record failed.
    #[error("a record was not processed: {0}")]
    Work(E),
}

/// A member of a consumer group. What it has handed out counts as finished with its next
/// [`poll`](Self::poll); what it had when it died is handed to others.
#[derive(Debug)]
pub struct Consumer {
    broker: Broker,
    group: GroupName,
    request: Poll,
    next: Vec<Place>,
    skipped: Vec<Skipped>,
}

impl Broker {
    /// A member of `group` that shares in these topics (names, or patterns such as `orders.*`).
    ///
    /// # Errors
    /// When one of them is not a name.
    pub fn consumer(&self, group: GroupName, topics: &[&str]) -> Result<Consumer, InvalidName> {
        Ok(Consumer {
            broker: self.clone(),
            group,
            request: Poll::join(topics)?,
            next: Vec::new(),
            skipped: Vec::new(),
        })
    }
}

impl Consumer {
    /// The request that every poll begins with, to be changed: bounds, session, where to begin.
    pub fn request(&mut self) -> &mut Poll {
        &mut self.request
    }

    /// Commits what the last poll gave, and waits up to `wait` for more records.
    ///
    /// A member that was taken for dead, or lost partitions whose records it had, joins anew or goes on
    /// without the commit: others have those records then.
    ///
    /// # Errors
    /// See [`GroupError`]; polling again is safe.
    pub async fn poll(&mut self, wait: Duration) -> Result<Vec<GroupRecord>, GroupError> {
        member::poll(self, wait).await
    }

    /// What the last poll has passed over: records that nobody can read any more.
    pub fn skipped(&self) -> &[Skipped] {
        &self.skipped
    }

    /// Polls, and has `work` done for every record: for those with one key one after another, in their
    /// order, for others up to `workers` at once. Answers how many there were; the next poll commits them.
    /// However long the work takes, the group hears that the member lives, if it does not block the thread:
    /// `tokio::spawn` or `spawn_blocking` within `work` keeps it free, and uses more than one core. If this future
    /// is dropped, nothing of the page is finished.
    ///
    /// # Errors
    /// When the poll fails, or any work. What the poll had given is not committed then and comes again.
    pub async fn each<W, E>(
        &mut self,
        workers: usize,
        wait: Duration,
        work: impl Fn(GroupRecord) -> W,
    ) -> Result<usize, ConsumerError<E>>
    where
        W: Future<Output = Result<(), E>>,
    {
        let key = |(topic, partition, read): &GroupRecord| {
            let key = read.record.key.as_ref()?;
            Some((topic.clone(), *partition, key.clone()))
        };
        self.page(wait, |records| in_key_order(records, key, workers, work))
            .await
    }

    /// As [`each`](Self::each), with `work` that is given all records at once, in their order.
    ///
    /// # Errors
    /// As [`each`](Self::each).
    pub async fn page<W, E>(
        &mut self,
        wait: Duration,
        work: impl FnOnce(Vec<GroupRecord>) -> W,
    ) -> Result<usize, ConsumerError<E>>
    where
        W: Future<Output = Result<(), E>>,
    {
        let worked = member::page(self, wait, work).await?;
        worked.map_err(ConsumerError::Work)
    }

    /// Keeps the member's session alive between polls. It commits nothing and gives up no partition.
    /// [`each`](Self::each) and [`page`](Self::page) send heartbeats themselves.
    ///
    /// # Errors
    /// See [`GroupError`]. After `unknown_member`, others have the member's records; the next poll joins again.
    pub async fn heartbeat(&self) -> Result<(), GroupError> {
        match self.member() {
            None => Ok(()),
            member => self.broker.commit(&self.group, member, &[]).await,
        }
    }

    /// What the last poll has given is not finished: it comes again, to this member or another one. For whoever
    /// polls by hand and has failed with a record; [`each`](Self::each) sees to it by itself.
    pub fn discard(&mut self) {
        self.next.clear();
    }

    /// What the last poll has given, to be finished in a [`transact`](Broker::transact) together with the
    /// records that were made of it. The next poll does not commit it again.
    pub fn finished(&mut self) -> FinishedOffsets {
        FinishedOffsets {
            group: self.group.clone(),
            member: self.member(),
            places: std::mem::take(&mut self.next),
        }
    }

    fn member(&self) -> Option<(MemberId, u64)> {
        let has_joined = self.request.generation != 0;
        has_joined.then_some((self.request.member, self.request.generation))
    }

    /// Commits what the last poll has given, and leaves the group. A member that has a name (`instance`) is
    /// about to come back: it keeps what it has until its session ends.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn leave(self) -> Result<(), GroupError> {
        member::leave(self).await
    }
}

#[doc(hidden)]
impl Member for Consumer {
    type Record = GroupRecord;
    type Position = Place;
    type Id = MemberId;
    type Error = GroupError;

    async fn send_poll(
        &mut self,
        commit: Vec<Place>,
        wait: Duration,
    ) -> Result<Vec<GroupRecord>, GroupError> {
        self.request.commit = commit;
        self.request.wait = wait;
        let polled = self.broker.poll(&self.group, &self.request).await?;
        let decompression = &self.broker.features.budgets.decompression;
        let largest = largest_compressed_in(polled.portions.iter().map(|it| &it.batches));
        let _turn = decompression.take(largest).await;
        let records = polled.records()?;
        self.request.generation = polled.generation;
        self.next = polled.next();
        self.skipped = polled.skipped;
        Ok(records)
    }

    async fn send_heartbeat(&self) -> Result<(), GroupError> {
        self.heartbeat().await
    }

    async fn send_commit(&self, commit: Vec<Place>) -> Result<(), GroupError> {
        self.broker
            .commit(&self.group, self.member(), &commit)
            .await
    }

    async fn send_leave(&self, id: MemberId) -> Result<(), GroupError> {
        self.broker.leave_group(&self.group, id).await
    }

    fn id(&self) -> Option<MemberId> {
        self.member().map(|(id, _)| id)
    }

    fn is_static(&self) -> bool {
        self.request.instance.is_some()
    }

    fn code(error: &GroupError) -> Option<Code> {
        Some(error.code())
    }

    fn session(&self) -> Duration {
        self.request.session
    }

    fn uncommitted(&mut self) -> &mut Vec<Place> {
        &mut self.next
    }

    fn forget(&mut self) {
        self.request.member = MemberId(rand::random());
        self.request.generation = 0;
    }
}
