//! Records for the members of a group: one request that joins, shows life, commits and reads.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::Groups;
use super::offsets::Place;
use super::poll_reads::Ahead;
use super::poll_response::Polled;
use super::read_budget::Allowance;
use super::requests::{Commit, PollGroup};
use crate::budget::Share;
use crate::coordinators::Unconfirmed;
use crate::read::any_changed;
use crate::{FetchError, From, GroupError};
use pilgrimage_core::record::largest_compressed_in;
use pilgrimage_core::types::{
    GroupName, InvalidName, Offset, Partition, TopicId, TopicName, limits,
};
use pilgrimage_engine::group::{self, MemberId, Offsets, Start, Subscription};
use pilgrimage_node::coordinator::Lost;

/// What a member asks for.
#[derive(Debug, Clone)]
pub struct Poll {
    /// Who asks. Whoever joins draws a random id, so that it may repeat the request and joins once.
    pub member: MemberId,
    /// The generation of the last answer; 0 to join.
    pub generation: u64,
    /// Topics to share in; none = as before.
    pub topics: Option<Subscription>,
    /// A name that outlives restarts.
    pub instance: Option<String>,
    /// Where it runs, for people.
    pub client: Option<String>,
    /// How long it may be silent.
    pub session: Duration,
    /// Everything before these places is finished.
    pub commit: Vec<Place>,
    /// Where to read on instead of from what is committed.
    pub position: Vec<Place>,
    /// Where to begin in partitions for which the group has no offset; none = as before, at first at the
    /// beginning. Counts when the member joins, or asks for other topics: what nobody leads then is read from
    /// the same time on later.
    pub start: Option<From>,
    /// Most records.
    pub limit: usize,
    /// Most bytes, about.
    pub max_bytes: usize,
    /// They are those of records, not of batches as they stand in the log, which may be packed.
    pub unpacks: bool,
    /// How long to wait for the first record.
    pub wait: Duration,
}

impl Poll {
    /// A first poll, of somebody who shares in these topics (names, or patterns such as `orders.*`).
    ///
    /// # Errors
    /// When one of them is not a name.
    pub fn join(topics: &[&str]) -> Result<Self, InvalidName> {
        let topics: Vec<String> = topics.iter().map(ToString::to_string).collect();
        Ok(Self {
            member: MemberId(rand::random()),
            generation: 0,
            topics: Some(Subscription::try_from(topics)?),
            instance: None,
            client: None,
            session: SESSION,
            commit: Vec::new(),
            position: Vec::new(),
            start: None,
            limit: limits::READ_RECORDS_DEFAULT,
            max_bytes: limits::READ_BYTES_DEFAULT,
            unpacks: false,
            wait: Duration::ZERO,
        })
    }

    /// The next poll of the same member, for whom everything in `polled` is finished.
    pub fn go_on(&mut self, polled: &Polled) {
        self.generation = polled.generation;
        self.commit = polled.next();
    }

    /// Where the member itself says that it reads on.
    pub(super) fn asked(&self, topic: &TopicName, partition: Partition) -> Option<Offset> {
        let named = |place: &&Place| place.topic == *topic && place.partition == partition;
        self.position.iter().find(named).map(|place| place.offset)
    }
}

/// A member silent for so long counts as gone unless it asks for another time.
pub const SESSION: Duration = Duration::from_secs(45);
/// Partitions that are asked for records at once.
pub(super) const AT_ONCE: usize = 16;
/// How often a member that waits for records shows that it is alive, and looks at what it has.
const HEARTBEAT: Duration = Duration::from_secs(1);

/// A member's partition and where it reads on.
pub(super) struct Cursor {
    pub(super) topic: TopicName,
    pub(super) partition: Partition,
    pub(super) at: Offset,
    /// The group has read nothing there yet: it misses nothing by what was deleted.
    pub(super) begins: bool,
}

impl Groups {
    /// Records for a member of `group`, and their share of the read budget.
    pub async fn poll(
        &self,
        group: &GroupName,
        poll: &Poll,
    ) -> Result<(Polled, Share), GroupError> {
        self.poll_with(group, poll, false, |polled| polled).await
    }

    /// As [`poll`](Self::poll), and makes something of the records while what was committed is still being flushed. `into`
    /// has a turn to decompress them if the poll `unpacks`.
    pub async fn poll_into<T>(
        &self,
        group: &GroupName,
        poll: &Poll,
        into: impl Fn(Polled) -> T,
    ) -> Result<(T, Share), GroupError> {
        self.poll_with(group, poll, poll.unpacks, into).await
    }

    async fn poll_with<T>(
        &self,
        group: &GroupName,
        poll: &Poll,
        decompresses: bool,
        into: impl Fn(Polled) -> T,
    ) -> Result<(T, Share), GroupError> {
        let turn = |polled: &Polled| {
            let portions = polled.portions.iter().filter(|_| decompresses);
            let bytes = largest_compressed_in(portions.map(|it| &it.batches));
            self.reader.decompression().take(bytes)
        };
        let (polled, standing, mut allowance) = match self.poll_ahead(group, poll, true).await {
            // It has joined, and may do so again under an id that nobody has heard of.
            Err(error @ GroupError::Fetch(_)) if poll.generation == 0 => {
                let _ = self.leave_group(group, poll.member).await;
                return Err(error);
            }
            polled => polled?,
        };
        let made = {
            let _turn = turn(&polled).await;
            into(polled)
        };
        match self.coordinators.confirm(standing).await {
            Ok(()) => Ok((made, std::mem::take(&mut allowance.share))),
            // Nothing was kept: whoever coordinates the group now is asked.
            Err(Lost::NotHere) => {
                drop((made, allowance));
                let (polled, _, mut allowance) = self.poll_ahead(group, poll, false).await?;
                let _turn = turn(&polled).await;
                Ok((into(polled), std::mem::take(&mut allowance.share)))
            }
            Err(lost) => Err(GroupError::Denied(lost.into())),
        }
    }

    /// The records and, if `ahead` and the coordinator is on this node, what must be kept before they
    /// may be handed out.
    async fn poll_ahead(
        &self,
        group: &GroupName,
        poll: &Poll,
        ahead: bool,
    ) -> Result<(Polled, Option<Unconfirmed>, Allowance), GroupError> {
        // While it waits this node speaks for the member, which may have died meanwhile.
        let until = Instant::now() + poll.wait.min(poll.session);
        // What it had of a topic that was deleted is no reason to keep it from the others.
        let mut commit = Vec::with_capacity(poll.commit.len());
        for place in &poll.commit {
            if !self.node.is_deleted(&place.topic).await {
                commit.push(place.clone());
            }
        }
        self.check_ends(&commit).await?;
        let mut question = PollGroup {
            group: group.clone(),
            poll: group::Poll {
                member: poll.member,
                generation: poll.generation,
                commits: self.offsets_of(&commit).await?,
                subscription: poll.topics.clone(),
                instance: poll.instance.clone(),
                client: poll.client.clone(),
                session_ms: poll.session.as_millis() as u64,
                start: poll.start.map(|start| match start {
                    From::Earliest | From::Offset(_) => Start::Earliest,
                    From::Latest => Start::Since(self.node.now()),
                    From::Timestamp(time) => Start::Since(time),
                }),
            },
        };
        let heartbeat = HEARTBEAT
            .min(poll.session / 3)
            .max(Duration::from_millis(10));
        let (mut early, mut ahead) = (ahead, Ahead::new());
        let mut joined = false;
        let budget = &self.reader.budget;
        let max_bytes = budget.bound(poll.max_bytes);
        let mut places = match commit.is_empty() {
            // A coordinator that does not respond must not keep the read budget from others.
            _ if budget.is_counted() => &[][..],
            // Of more partitions others may have their turn.
            true if poll.position.len() <= AT_ONCE => &poll.position[..],
            true => &[],
            false => &poll.commit,
        };
        'asked: loop {
            let asked = self
                .coordinators
                .request_early(group, question.clone(), early);
            // Where the commit ends, or where the member says, it most likely reads on: this is read meanwhile.
            let places = std::mem::take(&mut places);
            let allowance = self.reading.allow(max_bytes);
            let (answer, mut standing) = if places.is_empty() {
                asked.await?
            } else {
                let (answer, read) =
                    tokio::join!(asked, self.read_ahead(poll, places, allowance.bytes));
                ahead = read;
                answer?
            };
            joined |= answer.begins;
            let mut assignment = BTreeMap::<TopicName, Vec<Partition>>::new();
            let mut progress = Vec::new();
            let names = self
                .node
                .names(answer.partitions.iter().map(|assigned| assigned.topic));
            for assigned in &answer.partitions {
                let Some(name) = names.get(&assigned.topic) else {
                    continue;
                };
                let partitions = assignment.entry(name.clone()).or_insert_with(|| {
                    // Subscribed before the look, so that what comes in between is not missed.
                    let topic = self.node.find_topic(name);
                    progress.extend(topic.map(|topic| self.reader.progress_of(&topic)));
                    Vec::new()
                });
                partitions.push(assigned.partition);
            }
            let mut polled = Polled {
                member: poll.member,
                generation: answer.generation,
                assignment,
                missing: self.missing(poll.topics.as_ref()),
                portions: Vec::new(),
                skipped: Vec::new(),
                read_from: Vec::new(),
                reads_on: Vec::new(),
            };
            let start = match (poll.start.filter(|_| answer.begins), answer.start) {
                (Some(start), _) => start,
                (None, Start::Since(time)) => From::Timestamp(time),
                (None, Start::Earliest) => From::Earliest,
            };
            let cursors = self.cursors(group, poll, start, &answer, &names).await?;
            // Others may come and go without the member having anything else.
            let changed = answer.changed && question.poll.generation != 0;
            let mut allowance = Some(allowance);
            loop {
                let ahead = std::mem::take(&mut ahead);
                let own = allowance.take();
                let mut own = own.unwrap_or_else(|| self.reading.allow(max_bytes));
                let mut memory = budget.reserve(own.bytes).await;
                let reading = self.read_on(&cursors, ahead, poll, own.bytes, &mut polled);
                let read = memory.run(reading).await;
                own.share = memory.read;
                if !polled.portions.is_empty()
                    || !polled.skipped.is_empty()
                    || changed
                    || until <= Instant::now()
                    || self.node.is_closing()
                {
                    // What it commits is kept: the next poll is told instead.
                    if let Err(error) = read
                        && poll.commit.is_empty()
                        && !changed
                    {
                        return Err(error.into());
                    }
                    polled.read_on(&cursors);
                    return Ok((polled, standing, own));
                }
                drop(own);
                match self.coordinators.confirm(standing.take()).await {
                    Ok(()) => {}
                    Err(Lost::NotHere) => {
                        early = false;
                        continue 'asked;
                    }
                    Err(lost) => return Err(GroupError::Denied(lost.into())),
                }
                let again = until.min(Instant::now() + heartbeat);
                let progressed = tokio::time::timeout_at(again, any_changed(&mut progress));
                // What is deleted goes on changing for ever: the coordinator says what is left.
                // After a sleep there may be news, and another coordinator: that it is late counts.
                if progressed.await.is_err()
                    || again <= Instant::now()
                    || progress.iter().any(|one| one.has_changed().is_err())
                {
                    break;
                }
            }
            if until <= Instant::now() {
                polled.read_on(&cursors);
                return Ok((polled, None, self.reading.allow(0)));
            }
            // Only a sign of life from here on: the commits are kept, the member has joined.
            question.poll.commits.clear();
            if question.poll.generation == 0 {
                // Who has just joined has nothing that it could be working on. If this is a late copy of its
                // first poll it may be, and only it can say that it gives up what others are to get.
                question.poll.generation = match joined {
                    true => answer.generation,
                    false => 1,
                };
            }
        }
    }

    fn missing(&self, wanted: Option<&group::Subscription>) -> Vec<String> {
        let view = self.node.view();
        let names = wanted.into_iter().flat_map(group::Subscription::names);
        let missing = names.filter(|name| view.topic(name).is_none());
        missing.map(String::from).collect()
    }

    /// Where the member reads on in each of its partitions.
    async fn cursors(
        &self,
        group: &GroupName,
        poll: &Poll,
        start: From,
        answer: &group::Answer,
        names: &BTreeMap<TopicId, TopicName>,
    ) -> Result<Vec<Cursor>, GroupError> {
        let mut begun = Offsets::new();
        let mut cursors = Vec::with_capacity(answer.partitions.len());
        for assigned in &answer.partitions {
            let Some(topic) = names.get(&assigned.topic) else {
                continue;
            };
            let partition = assigned.partition;
            // What was read before it was reset, or another's, does not count.
            let asked = poll.asked(topic, partition).filter(|_| !assigned.fresh);
            let known = asked.or(assigned.offset);
            let at = match (known, start) {
                (Some(at), _) => at,
                // The beginning is found when it is read.
                (None, From::Earliest) => Offset::ZERO,
                (None, start) => {
                    let resolving = self.reader.resolve(topic, partition, start);
                    let at = match self.reader.while_led(topic, partition, resolving).await {
                        Err(FetchError::Route(_)) => continue,
                        at => at?,
                    };
                    // What comes from now on must not be lost with the next poll.
                    let of_topic = begun.entry(assigned.topic).or_default();
                    of_topic.insert(partition, at);
                    at
                }
            };
            cursors.push(Cursor {
                topic: topic.clone(),
                partition,
                at,
                begins: known.is_none(),
            });
        }
        if !begun.is_empty() {
            let member = Some((poll.member, answer.generation));
            let commit = Commit {
                group: group.clone(),
                member,
                offsets: begun,
                begins: Offsets::new(),
            };
            self.coordinators.request(group, commit).await?;
        }
        Ok(cursors)
    }
}
