//! Consumer groups: poll, commit, leave, look, reset.

use std::time::Duration;

use bytes::Bytes;
use reqwest::Method;
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use serde::de::DeserializeOwned;

use super::{Client, ClientError, PolledBatches};
use pilgrimage_api::v1::{
    BATCHES, CommitRequest, Group, GroupList, GroupPosition, GroupRecord, HEADER_MEMBERSHIP,
    LeaveRequest, Membership, PollRequest, Polled, ResetRequest, ResetResult, SkippedRecords,
    Transacted, TransactionGroup, TransactionRequest,
};
use pilgrimage_core::tasks::in_key_order;
use pilgrimage_core::tasks::member::{self, Member};
use pilgrimage_core::types::{Code, GroupName, limits, parse_span};

/// How long a member may be silent that has asked for nothing else.
const SESSION: Duration = Duration::from_secs(45);

fn path(group: &GroupName, what: &str) -> String {
    format!("/v1/groups/{group}{what}")
}

impl Client {
    /// Polls as a member of a group. `wait` is how long the request asks the node to wait.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn poll(
        &self,
        group: &GroupName,
        request: &PollRequest,
        wait: Duration,
    ) -> Result<Polled, ClientError> {
        // The same commit twice is kept once; whoever joins without an id of its own and repeats it would
        // leave a member that expires.
        self.request(Method::POST, &path(group, "/poll"))
            .with(|call| self.with_value_options(call).json(request))
            .repeatable(request.member.is_some())
            .waiting(wait)
            .json()
            .await
    }

    /// As [`poll`](Self::poll), with the records as whole batches in the log's own layout. The first
    /// may begin, and the last may end, beyond what is meant: `next` says where the member stands
    /// once it has had them all. They are to be taken within the time that a request may last.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn poll_batches(
        &self,
        group: &GroupName,
        request: &PollRequest,
        wait: Duration,
    ) -> Result<(Membership, PolledBatches), ClientError> {
        let call = self
            .request(Method::POST, &path(group, "/poll"))
            .with(|call| call.json(request).header(ACCEPT, BATCHES))
            .repeatable(request.member.is_some())
            .waiting(wait);
        let what = call.what.clone();
        let response = call.send().await?;
        let membership = response.headers().get(HEADER_MEMBERSHIP).cloned();
        let status = response.status().as_u16();
        let membership = membership
            .as_ref()
            .map_or(&[][..], |header| header.as_bytes());
        let membership = super::parse(&what, status, &Bytes::copy_from_slice(membership))?;
        Ok((membership, PolledBatches::new(self, what, response)))
    }

    /// Commits offsets apart from a poll. With a member and no offsets, it is that member's heartbeat.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn commit(
        &self,
        group: &GroupName,
        request: &CommitRequest,
    ) -> Result<(), ClientError> {
        self.request(Method::POST, &path(group, "/commit"))
            .with(|call| call.json(request))
            .repeatable(true)
            .answer()
            .await
            .map(drop)
    }

    /// All consumer groups, by name.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn groups(&self) -> Result<GroupList, ClientError> {
        let mut all: GroupList = self.page("/v1/groups", None).await?;
        while let Some(token) = all.next_page_token {
            let page: GroupList = self.page("/v1/groups", Some(token)).await?;
            all.groups.extend(page.groups);
            all.missing = all.missing.or(page.missing);
            all.next_page_token = page.next_page_token;
        }
        Ok(all)
    }

    /// The first or a further page of a list, as long as it may be.
    pub(super) async fn page<T: DeserializeOwned>(
        &self,
        path: &str,
        token: Option<String>,
    ) -> Result<T, ClientError> {
        let mut query = vec![("limit", limits::PAGE_MAX.to_string())];
        query.extend(token.map(|token| ("page_token", token)));
        let call = self.request(Method::GET, path);
        call.with(|call| call.query(&query)).json().await
    }

    /// Who is in a group, who has what, and how far it is.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn group(&self, group: &GroupName) -> Result<Group, ClientError> {
        self.request(Method::GET, &path(group, "")).json().await
    }

    /// Deletes a group without members, or what it has of one topic.
    ///
    /// # Errors
    /// `group_not_found`, `group_not_empty`; any [`ClientError`].
    pub async fn delete_group(
        &self,
        group: &GroupName,
        topic: Option<&str>,
    ) -> Result<(), ClientError> {
        let query: Vec<_> = topic.map(|topic| ("topic", topic)).into_iter().collect();
        self.request(Method::DELETE, &path(group, ""))
            .with(|call| call.query(&query))
            .answer()
            .await
            .map(drop)
    }

    /// Sets offsets of a group, forward or back.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn reset_group(
        &self,
        group: &GroupName,
        request: &ResetRequest,
    ) -> Result<ResetResult, ClientError> {
        self.request(Method::PUT, &path(group, "/offsets"))
            .with(|call| call.json(request))
            .json()
            .await
    }

    /// Has everything in the request happen, or nothing. Repeats it under a key of its own while its
    /// outcome is unknown.
    ///
    /// # Errors
    /// Any [`ClientError`]. Where the outcome is unknown still, only
    /// [`transact_under`](Self::transact_under) can ask again.
    pub async fn transact(&self, request: &TransactionRequest) -> Result<Transacted, ClientError> {
        let key = uuid::Uuid::new_v4().to_string();
        self.transact_under(key, request).await
    }

    /// The same under a key that belongs to this request alone: sent again under it, also by another process, it
    /// happens once and is answered as at first.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn transact_under(
        &self,
        key: impl Into<String>,
        request: &TransactionRequest,
    ) -> Result<Transacted, ClientError> {
        self.transact_json(key, serde_json::to_vec(request)?.into())
            .await
    }

    /// The same for a request that is written as JSON already.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn transact_json(
        &self,
        key: impl Into<String>,
        body: Bytes,
    ) -> Result<Transacted, ClientError> {
        self.request(Method::POST, "/v1/transactions")
            .with(|call| self.with_records(self.coding.on_write(call), body))
            .with(|call| call.header(CONTENT_TYPE, "application/json"))
            .under(Some(key.into()))
            .json()
            .await
    }

    /// A member of `group` that shares in these topics (names, or patterns such as `orders.*`).
    pub fn consumer(&self, group: GroupName, topics: Vec<String>) -> Consumer {
        let request = PollRequest {
            topics,
            ..PollRequest::default()
        };
        Consumer {
            client: self.clone(),
            group,
            request,
            next: Vec::new(),
            skipped: Vec::new(),
        }
    }
}

/// Why a consumer did not get on.
#[derive(Debug, thiserror::Error)]
pub enum ConsumerError<E> {
    /// It could not poll.
    #[error(transparent)]
    Poll(#[from] ClientError),
    /// The work on a record failed.
    #[error("a record was not processed: {0}")]
    Work(E),
}

/// A member of a consumer group. What it has handed out counts as finished with its next
/// [`poll`](Self::poll); what it had when it died is handed to others.
#[derive(Debug)]
pub struct Consumer {
    client: Client,
    group: GroupName,
    request: PollRequest,
    next: Vec<GroupPosition>,
    skipped: Vec<SkippedRecords>,
}

impl Consumer {
    /// The request that every poll begins with, to be changed: bounds, session, where to begin.
    pub fn request(&mut self) -> &mut PollRequest {
        &mut self.request
    }

    /// Goes on through another node.
    pub fn through(&mut self, client: &Client) {
        self.client = client.clone();
    }

    /// Commits what the last poll gave, and waits up to `wait` for more records.
    ///
    /// A member that was taken for dead, or lost partitions whose records it had, joins anew or goes
    /// on without the commit: others have those records then. So it does when there is nothing any more
    /// where it was: a topic was deleted, or made anew.
    ///
    /// # Errors
    /// Any [`ClientError`]; polling again is safe.
    pub async fn poll(&mut self, wait: Duration) -> Result<Vec<GroupRecord>, ClientError> {
        member::poll(self, wait).await
    }

    /// What the last poll has passed over: records that nobody can read any more.
    pub fn skipped(&self) -> &[SkippedRecords] {
        &self.skipped
    }

    /// Polls, and has `work` done for every record: for those with one key one after another, in
    /// their order, for others up to `workers` at once. Answers how many there were; the next poll
    /// commits them. However long the work takes, the group hears that the member lives, if it does not block
    /// the thread: `tokio::spawn` or `spawn_blocking` within `work` keeps it free, and uses more than one core.
    /// If this future is dropped, nothing of the page is finished.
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
        let key = |read: &GroupRecord| {
            let key = read.record.key.as_ref().or(read.record.key_base64.as_ref());
            key.map(|key| (read.topic.clone(), read.record.partition, key.clone()))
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
    /// Any [`ClientError`]. After `unknown_member`, others have the member's records; the next poll joins again.
    pub async fn heartbeat(&self) -> Result<(), ClientError> {
        if self.request.generation.unwrap_or(0) == 0 {
            return Ok(());
        }
        let heartbeat = CommitRequest {
            member: self.request.member.clone(),
            generation: self.request.generation,
            commit: Vec::new(),
        };
        let client = self.client.within(self.session() / 3);
        client.commit(&self.group, &heartbeat).await
    }

    /// What the last poll has given is not finished: it comes again, to this member or another one. For whoever
    /// polls by hand and has failed with a record; [`each`](Self::each) sees to it by itself.
    pub fn discard(&mut self) {
        self.next.clear();
    }

    /// What the last poll has given, to be finished in a [`transact`](Client::transact) together with
    /// the records that were made of it. The next poll does not commit it again.
    pub fn finished(&mut self) -> TransactionGroup {
        TransactionGroup {
            group: self.group.to_string(),
            member: self.request.member.clone(),
            generation: self.request.generation,
            commit: std::mem::take(&mut self.next),
        }
    }

    /// Commits what the last poll has given, and leaves the group. A member that has a name (`instance`) is
    /// about to come back: it keeps what it has until its session ends.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn leave(self) -> Result<(), ClientError> {
        member::leave(self).await
    }
}

#[doc(hidden)]
impl Member for Consumer {
    type Record = GroupRecord;
    type Position = GroupPosition;
    type Id = String;
    type Error = ClientError;

    async fn send_poll(
        &mut self,
        commit: Vec<GroupPosition>,
        wait: Duration,
    ) -> Result<Vec<GroupRecord>, ClientError> {
        self.request.commit = commit;
        self.request.wait = Some(format!("{}ms", wait.as_millis()));
        if self.request.member.is_none() {
            self.request.member = Some(format!("{:016x}", rand::random::<u64>()));
            self.request.generation = Some(0);
        }
        // A node that hangs must be given up while the member is still known.
        let session = self.session();
        let patience = (session * 2 / 3).saturating_sub(wait);
        let patience = patience.max(session / 9).max(Duration::from_secs(1));
        let client = self.client.within(patience);
        let polled = client.poll(&self.group, &self.request, wait).await?;
        self.request.member = Some(polled.membership.member);
        self.request.generation = Some(polled.membership.generation);
        self.next = polled.membership.next;
        self.skipped = polled.membership.skipped;
        Ok(polled.records)
    }

    async fn send_heartbeat(&self) -> Result<(), ClientError> {
        self.heartbeat().await
    }

    async fn send_commit(&self, commit: Vec<GroupPosition>) -> Result<(), ClientError> {
        let request = CommitRequest {
            member: self.id(),
            generation: self.request.generation,
            commit,
        };
        self.client.commit(&self.group, &request).await
    }

    async fn send_leave(&self, member: String) -> Result<(), ClientError> {
        self.client
            .request(Method::POST, &path(&self.group, "/leave"))
            .with(|call| call.json(&LeaveRequest { member }))
            .repeatable(true)
            .answer()
            .await
            .map(drop)
    }

    fn id(&self) -> Option<String> {
        self.request.member.clone()
    }

    fn is_static(&self) -> bool {
        self.request.instance.is_some()
    }

    fn code(error: &ClientError) -> Option<Code> {
        error.code()
    }

    fn session(&self) -> Duration {
        let session = self.request.session_timeout.as_deref();
        session.and_then(parse_span).unwrap_or(SESSION)
    }

    fn uncommitted(&mut self) -> &mut Vec<GroupPosition> {
        &mut self.next
    }

    fn forget(&mut self) {
        (self.request.member, self.request.generation) = (None, None);
    }
}
