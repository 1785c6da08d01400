//! Members of a group that are killed, that sleep for longer than their session, and whose requests
//! come again when nobody expects them, while their nodes are killed and sleep.

mod history;
mod processes;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use pilgrimage::api::v1::{CommitRequest, Group, GroupPosition, Membership, PollRequest};
use pilgrimage::client::{Client, ClientError, ClientOptions};
use pilgrimage::types::{Code, GroupName, Outcome, TopicName, TopicPatch};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use super::PARTITIONS;
use crate::consumers::pipeline::{RECORDS, fill, may_pass};
use crate::support::Rng;
use crate::support::cluster::{Cluster, NODES, rounds};
use crate::support::{keep_deadlines, wait_for, wait_until};
use history::{Commit, History, Look, Polled, broken_promises};

const MEMBERS: usize = 4;
/// So long a member may be silent: longer than it waits for a node that sleeps.
const SESSION: &str = "2s";
const PATIENCE: Duration = Duration::from_millis(800);
const WAIT: Duration = Duration::from_millis(200);
/// A member asks no faster than this: nodes that are dead refuse at once.
const PACE: Duration = Duration::from_millis(5);
/// How often each node is asked how the group is.
const LOOKS: Duration = Duration::from_millis(50);

enum Note {
    Polled(Polled),
    Commit(Commit),
    Look(Look),
}

/// What everybody needs who speaks to the group.
#[derive(Clone)]
struct Speaker {
    clients: Vec<Client>,
    group: GroupName,
    topic: TopicName,
    began: Instant,
    notes: mpsc::UnboundedSender<Note>,
    /// Grows with each round.
    round: watch::Receiver<usize>,
}

/// A commit on its way. Noted when it is answered, or when its sender dies.
struct Sending<'a>(&'a Speaker, Commit);

impl Sending<'_> {
    fn answered<T>(mut self, answer: &Result<T, ClientError>) {
        self.1.outcome = answer
            .as_ref()
            .map_or_else(ClientError::outcome, |_| Outcome::Applied);
    }
}

impl Drop for Sending<'_> {
    fn drop(&mut self) {
        self.1.to = self.0.now();
        self.0.note(Note::Commit(self.1.clone()));
    }
}

fn commit_of(poll: &PollRequest) -> CommitRequest {
    CommitRequest {
        member: poll.member.clone(),
        generation: poll.generation,
        commit: poll.commit.clone(),
    }
}

fn offsets(positions: &[GroupPosition]) -> BTreeMap<u32, u64> {
    let positions = positions.iter();
    positions.map(|at| (at.partition, at.offset)).collect()
}

impl Speaker {
    fn now(&self) -> u64 {
        self.began.elapsed().as_nanos() as u64
    }

    fn note(&self, note: Note) {
        // When the test has failed nobody wants to know.
        let _ = self.notes.send(note);
    }

    /// Of who is no member yet, without a name and without offsets.
    fn sends(&self, request: &CommitRequest) -> Sending<'_> {
        let commit = Commit {
            member: request.member.clone().unwrap_or_default(),
            generation: request.generation.unwrap_or_default(),
            offsets: offsets(&request.commit),
            outcome: Outcome::Unknown,
            from: self.now(),
            to: 0,
        };
        Sending(self, commit)
    }

    async fn commit(&self, node: usize, request: &CommitRequest) -> Result<(), ClientError> {
        let sending = self.sends(request);
        let answer = self.clients[node % NODES]
            .commit(&self.group, request)
            .await;
        sending.answered(&answer);
        answer
    }

    async fn poll(&self, node: usize, request: &PollRequest) -> Result<Membership, ClientError> {
        let sending = self.sends(&commit_of(request));
        let from = self.now();
        let answer = self.clients[node % NODES]
            .poll(&self.group, request, WAIT)
            .await;
        sending.answered(&answer);
        let polled = answer?;
        let mut records = BTreeMap::new();
        for read in &polled.records {
            let offset = read.record.offset;
            let known = records
                .entry(read.record.partition)
                .or_insert(offset..offset);
            assert_eq!(known.end, offset, "records without a hole");
            known.end += 1;
        }
        let membership = polled.membership;
        let partitions = membership.assignment.iter();
        self.note(Note::Polled(Polled {
            member: membership.member.clone(),
            generation: membership.generation,
            partitions: partitions
                .flat_map(|topic| topic.partitions.clone())
                .collect(),
            records,
            from,
            to: self.now(),
        }));
        Ok(membership)
    }

    /// Reads for as long as it lives. Does nothing while it is `held`, and then goes on as if no time
    /// had passed.
    async fn read(self, name: usize, mut held: watch::Receiver<bool>) {
        let first = PollRequest {
            topics: vec![self.topic.to_string()],
            instance: Some(name.to_string()),
            session_timeout: Some(SESSION.into()),
            limit: Some(7),
            wait: Some(format!("{}ms", WAIT.as_millis())),
            ..PollRequest::default()
        };
        let (mut request, mut rng) = (first.clone(), Rng(name as u64));
        let (mut node, mut pace) = (name, tokio::time::interval(PACE));
        loop {
            pace.tick().await;
            let _ = held.wait_for(|held| !held).await;
            if rng.index(4) == 0 {
                node = rng.index(NODES);
            }
            if rng.index(16) == 0 {
                let (late, request) = (self.clone(), request.clone());
                tokio::spawn(late.repeat(node, request));
            }
            match self.poll(node, &request).await {
                Ok(membership) => {
                    request.member = Some(membership.member);
                    request.generation = Some(membership.generation);
                    request.commit = membership.next;
                }
                Err(error) => match error.code() {
                    Some(Code::UnknownMember | Code::MemberFenced | Code::GroupNotFound) => {
                        request = first.clone();
                    }
                    Some(Code::StaleMember | Code::NotOwner) => request.commit.clear(),
                    _ => {
                        may_pass(&error);
                        node += 1;
                    }
                },
            }
            if rng.index(4) == 0 && !request.commit.is_empty() {
                let commit = commit_of(&request);
                if self.commit(rng.index(NODES), &commit).await.is_ok() {
                    request.commit.clear();
                }
            }
        }
    }

    /// A request that was on its way for a whole round.
    async fn repeat(mut self, node: usize, request: PollRequest) {
        let _ = self.round.changed().await;
        let _ = self.poll(node, &request).await;
    }

    /// The group as any node sees it.
    async fn group(&self) -> Option<Group> {
        let looks = self.clients.iter().map(|client| client.group(&self.group));
        let looks = join_all(looks).await;
        looks.into_iter().find_map(Result::ok)
    }

    /// Waits until the group has no more than so many records unfinished.
    async fn left(&self, most: u64) {
        wait_until("progress of the group", || async {
            let offsets = self.group().await.map(|group| group.offsets);
            let lags = offsets.iter().flatten().filter_map(|at| at.lag);
            let lags: Vec<u64> = lags.collect();
            lags.len() == PARTITIONS as usize && lags.iter().sum::<u64>() <= most
        })
        .await;
    }

    async fn look(self, node: usize) {
        let mut pace = tokio::time::interval(LOOKS);
        loop {
            pace.tick().await;
            let from = self.now();
            let Ok(group) = self.clients[node % NODES].group(&self.group).await else {
                continue;
            };
            let offsets = group.offsets.iter();
            let owners = offsets.clone();
            self.note(Note::Look(Look {
                generation: group.generation,
                owners: owners
                    .filter_map(|at| Some((at.partition, at.member.clone()?)))
                    .collect(),
                offsets: offsets
                    .map(|at| (at.partition, at.offset.unwrap_or(0)))
                    .collect(),
                from,
                to: self.now(),
            }));
        }
    }
}

/// A member that can be stopped and killed.
struct Member {
    name: usize,
    held: watch::Sender<bool>,
    task: JoinHandle<()>,
}

/// Three nodes with the topic that is read.
async fn cluster() -> (Cluster, TopicName) {
    let cluster = Cluster::start().await;
    let topic = "in".parse().unwrap();
    let patch = TopicPatch {
        partitions: Some(PARTITIONS),
        ..TopicPatch::default()
    };
    cluster.create(&topic, patch).await;
    (cluster, topic)
}

struct Run {
    cluster: Cluster,
    speaker: Speaker,
    round: watch::Sender<usize>,
    notes: mpsc::UnboundedReceiver<Note>,
    members: Vec<Member>,
    lookers: Vec<JoinHandle<()>>,
    joined: usize,
}

impl Run {
    /// Nobody reads yet; the group is looked at through all nodes.
    async fn start(group: &str) -> Self {
        keep_deadlines();
        let (cluster, topic) = cluster().await;
        let (noted, notes) = mpsc::unbounded_channel();
        let (round, seen) = watch::channel(0);
        let options = ClientOptions {
            attempts: 1,
            timeout: PATIENCE,
            ..ClientOptions::default()
        };
        let client = |node: &Client| Client::with_options(node.url(), options.clone()).unwrap();
        let speaker = Speaker {
            clients: cluster.clients().iter().map(client).collect(),
            group: group.parse().unwrap(),
            topic,
            began: Instant::now(),
            notes: noted,
            round: seen,
        };
        let look = |node| tokio::spawn(speaker.clone().look(node));
        Self {
            lookers: (0..NODES).map(look).collect(),
            cluster,
            speaker,
            round,
            notes,
            members: Vec::new(),
            joined: 0,
        }
    }

    fn join(&mut self) {
        let (held, hold) = watch::channel(false);
        let name = self.joined;
        self.joined += 1;
        let task = tokio::spawn(self.speaker.clone().read(name, hold));
        self.members.push(Member { name, held, task });
    }

    /// One member dies and another comes; one sleeps until the others have forgotten it; and nodes
    /// die or sleep under all of them.
    async fn suffer(&mut self, round: usize) {
        let speaker = self.speaker.clone();
        fill(&self.cluster.clients()[0], &speaker.topic, 0).await;
        speaker.left(450).await;
        let dead = self.members.remove(round % MEMBERS);
        dead.task.abort();
        self.join();
        let sleeper = &self.members[round % (MEMBERS - 1)];
        sleeper.held.send_replace(true);
        let (topic, group) = (&speaker.topic, &speaker.group);
        let progress = speaker.left(300);
        self.cluster.suffer(round, topic, group, progress).await;
        let name = Some(sleeper.name.to_string());
        wait_until("the end of a session", || async {
            let group = speaker.group().await;
            group.is_some_and(|group| group.members.iter().all(|known| known.instance != name))
        })
        .await;
        sleeper.held.send_replace(false);
        self.round.send_replace(round + 1);
        self.cluster.settled(topic).await;
    }

    /// Waits until the group has finished everything, and compares what everybody was told.
    async fn check(mut self) {
        self.speaker.left(0).await;
        let group = wait_for("a response about the group", || self.speaker.group()).await;
        let ends = group.offsets.iter();
        let ends = ends.map(|at| (at.partition, at.high_watermark.unwrap()));
        let ends = ends.collect();
        let tasks = self.members.into_iter().map(|member| member.task);
        tasks.chain(self.lookers).for_each(|task| task.abort());
        drop((self.round, self.speaker));
        let mut history = History::default();
        while let Some(note) = self.notes.recv().await {
            match note {
                Note::Polled(polled) => history.polls.push(polled),
                Note::Commit(commit) => history.commits.push(commit),
                Note::Look(look) => history.looks.push(look),
            }
        }
        let count = |outcome| {
            let commits = history.commits.iter();
            let commits = commits.filter(|commit| !commit.offsets.is_empty());
            commits.filter(|commit| commit.outcome == outcome).count()
        };
        println!(
            "{} in {} generations: {} polls, {} looks; commits: {} accepted, {} refused, {} unknown",
            group.group,
            group.generation,
            history.polls.len(),
            history.looks.len(),
            count(Outcome::Applied),
            count(Outcome::Refused),
            count(Outcome::Unknown),
        );
        let mut broken = broken_promises(&history, &ends);
        let count = broken.len();
        broken.truncate(20);
        assert_eq!(broken, [""; 0], "the first of {count}");
        crate::consumers::pipeline::audited(self.cluster.clients()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_finishes_everything_once_whoever_dies_sleeps_or_repeats_itself() {
    let mut run = Run::start("readers").await;
    (0..MEMBERS).for_each(|_| run.join());
    for round in 0..rounds(3) {
        run.suffer(round).await;
    }
    run.check().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a further drill with a paused node"]
async fn a_coordinator_that_slept_gives_nobody_again_what_was_finished_meanwhile() {
    let (cluster, topic) = cluster().await;
    let group: GroupName = "readers".parse().unwrap();
    let mut ask = PollRequest {
        topics: vec![topic.to_string()],
        limit: Some(2 * RECORDS),
        ..PollRequest::default()
    };
    let nodes = cluster.clients();
    for round in 0..rounds(2) {
        fill(&nodes[0], &topic, 0).await;
        let polled = nodes[round % NODES].poll(&group, &ask, Duration::ZERO);
        let polled = polled.await.unwrap().membership;
        ask.member = Some(polled.member);
        ask.generation = Some(polled.generation);
        ask.commit = polled.next;
        let asleep = cluster.coordinator(&group).await;
        let (old, new) = (&nodes[asleep], &nodes[(asleep + 1) % NODES]);
        cluster.pause(asleep);
        wait_until("a commit without the old coordinator", || async {
            new.commit(&group, &commit_of(&ask)).await.is_ok()
        })
        .await;
        let finished = offsets(&std::mem::take(&mut ask.commit));
        let wake = async {
            // Meanwhile the question has arrived.
            new.group(&group).await.unwrap();
            cluster.resume(asleep);
        };
        let (polled, ()) = tokio::join!(old.poll(&group, &ask, Duration::ZERO), wake);
        let records = polled.unwrap().records.into_iter().map(|read| read.record);
        let again = records.filter(|at| Some(&at.offset) < finished.get(&at.partition));
        assert_eq!((again.count(), finished.len()), (0, PARTITIONS as usize));
        cluster.settled(&topic).await;
    }
}
