//! Consumer groups: `group list|describe|reset|delete`, and reading as a member of one.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use indicatif::ProgressBar;
use pilgrimage::api::v1::{
    Group, GroupList, GroupOffset, GroupRecord, GroupState, GroupSummary, Message, PollRequest,
    ResetRequest, ResetResult,
};
use pilgrimage::client::{Client, ClientError, Consumer, ConsumerError, Verdict, Worker};
use pilgrimage::types::{Code, GroupName, TopicName, kafka_group_id, kafka_group_name};
use serde::Serialize;
use tokio::sync::Notify;

use crate::commands::previews::Change;
use crate::connection::target::Target;
use crate::failure::{Exit, Failure};
use crate::output::printer::{LAST, Printer};
use crate::output::{self, Output};

/// List, describe, reset and delete consumer groups.
#[derive(Debug, Args)]
pub(crate) struct GroupArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the groups.
    List,
    /// Show a group's members, their partitions, and its offsets and lag.
    Describe {
        /// The group's name, or its Kafka group id.
        #[arg(value_parser = kafka_group_name)]
        group: GroupName,
    },
    /// Move a group's offsets forward or back. HTTP members continue from there; Kafka members must stop first.
    Reset {
        /// The group's name, or its Kafka group id.
        #[arg(value_parser = kafka_group_name)]
        group: GroupName,
        #[command(flatten)]
        reset: ResetArgs,
    },
    /// Delete a group without members, or its offsets in one topic.
    Delete {
        /// The group's name, or its Kafka group id.
        #[arg(value_parser = kafka_group_name)]
        group: GroupName,
        /// Only its offsets in this topic.
        #[arg(long, short)]
        topic: Option<TopicName>,
        /// Only show what it would give up.
        #[arg(long)]
        dry_run: bool,
    },
}

/// The target of an offset reset.
#[derive(Debug, Clone, Args)]
#[group(required = true, multiple = true, args = ["to", "shift"])]
pub(crate) struct ResetArgs {
    /// Target position: earliest, latest, an offset, or a time (2026-01-31, RFC 3339, -1h,
    /// timestamp:MILLISECONDS).
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    to: Option<String>,
    /// Shift by this many records; negative (-100) moves back.
    #[arg(long, value_name = "RECORDS", allow_negative_numbers = true)]
    shift: Option<i64>,
    /// Only partitions of this topic.
    #[arg(long, short)]
    topic: Option<TopicName>,
    /// Only this partition.
    #[arg(long, short)]
    partition: Option<u32>,
    /// Only show what would happen.
    #[arg(long)]
    dry_run: bool,
}

impl ResetArgs {
    pub(crate) fn request(self) -> ResetRequest {
        ResetRequest {
            topic: self.topic.map(String::from),
            partition: self.partition,
            to: self.to,
            shift: self.shift.unwrap_or(0),
            dry_run: self.dry_run,
        }
    }
}

#[derive(Debug, Serialize)]
struct Deleted {
    deleted: GroupName,
}

/// Runs `group`.
pub(crate) async fn run(args: GroupArgs, target: &Target, output: Output) -> Result<(), Failure> {
    let client = target.client()?;
    match args.action {
        Action::List => {
            let GroupList {
                groups, missing, ..
            } = client.groups().await?;
            if let Some(missing) = missing {
                output::remark(&format!("the list may be incomplete: {missing}"));
            }
            output.many(&groups, || list(&groups))
        }
        Action::Describe { group } => {
            let group = client.group(&group).await?;
            output.one(&group, || describe(&group))
        }
        Action::Reset { group, reset } => {
            let result = client.reset_group(&group, &reset.request()).await?;
            output.one(&result, || moved(&result))
        }
        Action::Delete {
            group,
            topic,
            dry_run,
        } => {
            if dry_run {
                return Change::deletion("group", &group)
                    .with(&serde_json::json!({"topic": topic}))?
                    .print(&client, output)
                    .await;
            }
            let only = topic.as_ref().map(TopicName::as_str);
            client.delete_group(&group, only).await?;
            let id = label(group.as_str());
            output.one(
                &Deleted {
                    deleted: group.clone(),
                },
                || match only {
                    None => format!("group {id} deleted"),
                    Some(topic) => format!("offsets of group {id} in {topic} deleted"),
                },
            )
        }
    }
}

/// A group's name as a Kafka client wrote it, unless that has control characters, which a terminal would obey.
fn label(name: &str) -> String {
    let id = name.parse().ok().map(|name| kafka_group_id(&name));
    id.filter(|id| !id.chars().any(char::is_control))
        .unwrap_or_else(|| name.to_owned())
}

fn number(of: Option<u64>) -> String {
    of.map_or_else(|| "-".to_owned(), |number| number.to_string())
}

fn list(groups: &[GroupSummary]) -> String {
    let rows = groups.iter().map(|group| {
        vec![
            label(&group.group),
            state(group.state),
            group.members.to_string(),
            group.lag.to_string(),
        ]
    });
    output::table(&["NAME", "STATE", "MEMBERS>", "LAG>"], rows.collect())
}

/// As it is written in JSON.
fn state(state: GroupState) -> String {
    let state = serde_json::to_value(state).ok();
    let state = state.and_then(|state| state.as_str().map(str::to_owned));
    state.unwrap_or_default()
}

fn describe(group: &Group) -> String {
    let head = output::fields(&[
        ("Group", label(&group.group)),
        ("State", state(group.state)),
        ("Generation", group.generation.to_string()),
        ("Lag", format!("{} records", group.lag)),
    ]);
    let members = group.members.iter().map(|member| {
        let has: usize = member
            .assignment
            .iter()
            .map(|topic| topic.partitions.len())
            .sum();
        vec![
            member.member.clone(),
            member.instance.clone().unwrap_or_else(|| "-".into()),
            member.client.clone().unwrap_or_else(|| "-".into()),
            member.topics.join(","),
            has.to_string(),
        ]
    });
    let members = output::table(
        &["MEMBER", "INSTANCE", "CLIENT", "TOPICS", "PARTITIONS>"],
        members.collect(),
    );
    let offsets = group.offsets.iter().map(|at| {
        vec![
            at.topic.clone(),
            at.partition.to_string(),
            number(at.offset),
            number(at.high_watermark),
            number(at.lag),
            at.lag_ms.map_or_else(|| "-".into(), output::span),
            at.member.clone().unwrap_or_else(|| "-".into()),
        ]
    });
    let offsets = output::table(
        &[
            "TOPIC",
            "PARTITION>",
            "OFFSET>",
            "END>",
            "LAG>",
            "LAG AGE>",
            "MEMBER",
        ],
        offsets.collect(),
    );
    match group.members.is_empty() {
        true => format!("{head}\n\n{offsets}"),
        false => format!("{head}\n\n{members}\n\n{offsets}"),
    }
}

/// What a reset has done, or would do.
pub(crate) fn moved(result: &ResetResult) -> String {
    let rows = result.offsets.iter().map(|at| {
        vec![
            at.topic.clone(),
            at.partition.to_string(),
            number(at.before),
            at.after.to_string(),
        ]
    });
    let table = output::table(
        &["TOPIC", "PARTITION>", "BEFORE>", "AFTER>"],
        rows.collect(),
    );
    match result.dry_run {
        true => format!("{table}\nNothing was changed: this is a dry run."),
        false => table,
    }
}

/// How long a reader that does not follow waits for records that other members may hand over.
const IDLE: Duration = Duration::from_secs(3);
const WAIT: Duration = Duration::from_secs(30);
/// Short, because a shutdown waits for the acquire: cancelling it could leave messages locked.
const ACQUIRE_WAIT: Duration = Duration::from_secs(1);
/// How long the last acquire and its acknowledgement may take after a signal.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

fn at_once(printer: &Printer, most: usize) -> usize {
    usize::try_from(printer.left()).map_or(most, |left| left.min(most))
}

/// Reads as a member of a consumer group, or takes messages of a queue.
pub(crate) async fn share(
    client: &Client,
    group: GroupName,
    is_queue: bool,
    member: PollRequest,
    topics: &[String],
    follow: bool,
    mut printer: Printer,
) -> Result<(), Failure> {
    let known;
    let topics = match topics {
        [] if !is_queue => {
            known = topics_of(client, &group).await?;
            &known
        }
        topics => topics,
    };
    check_topics(client, &group, is_queue, topics).await?;
    if printer.left() != 0 {
        let mut progress = Progress::new(client, &group, is_queue);
        let signal = Signal::default();
        if is_queue {
            let mut worker = client.worker(group.clone()).pipelined();
            worker.request().topics = (!topics.is_empty()).then(|| topics.to_vec());
            let taking = take(&mut worker, follow, &mut printer, &mut progress, &signal);
            signal.drains(taking).await?;
        } else {
            let mut consumer = client.consumer(group.clone(), topics.to_vec());
            let request = consumer.request();
            (request.instance, request.start) = (member.instance, member.start);
            consume(consumer, follow, &mut printer, &mut progress, &signal).await?;
        }
        if printer.is_for_people() {
            progress.end().await;
        }
        if signal.came.get() {
            return printer.break_off().await;
        }
    }
    printer.finish().await
}

/// What a signal finds. Records that are just being printed get a last moment for that, and count as
/// finished then.
#[derive(Default)]
struct Signal {
    prints: Cell<bool>,
    came: Cell<bool>,
    arrival: Notify,
}

impl Signal {
    /// Does the work until it ends, or a signal has come and nothing is being printed.
    async fn ends(&self, work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
        let mut work = std::pin::pin!(work);
        tokio::select! {
            ended = &mut work => return ended,
            () = pilgrimage::server::interrupted() => self.came.set(true),
        }
        match self.prints.get() {
            true => tokio::time::timeout(LAST, work).await.unwrap_or(Ok(())),
            false => Ok(()),
        }
    }

    /// Does work that ends by itself after a signal, once it has settled its messages. A second signal does not wait.
    async fn drains(&self, work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
        let mut work = std::pin::pin!(work);
        tokio::select! {
            ended = &mut work => return ended,
            () = pilgrimage::server::interrupted() => self.came.set(true),
        }
        self.arrival.notify_one();
        tokio::select! {
            ended = work => return ended,
            _ = tokio::time::timeout(DRAIN_TIMEOUT, pilgrimage::server::interrupted()) => {}
        }
        output::remark(UNSETTLED);
        Ok(())
    }

    /// Returns when the output has had its last moment in [`drains`](Self::drains).
    async fn output_deadline(&self) {
        self.arrival.notified().await;
        tokio::time::sleep(LAST).await;
    }
}

const UNSETTLED: &str = "the last messages may not have been accepted, and may be redelivered";

/// How far a group or a queue is, for people. While it reads it draws on stderr, if that is a terminal and the
/// records go into a file: what a pipe leads to may write to the same terminal.
struct Progress<'a> {
    client: &'a Client,
    group: &'a GroupName,
    is_queue: bool,
    bar: ProgressBar,
    read: usize,
    due: Instant,
}

/// How often it is asked what is left.
const LOOK: Duration = Duration::from_secs(1);
/// How long the answer may take.
const PATIENCE: Duration = Duration::from_millis(500);

fn writes_to_file() -> bool {
    let own = std::io::stdout().as_fd().try_clone_to_owned();
    let kind = own.and_then(|own| std::fs::File::from(own).metadata());
    kind.is_ok_and(|kind| kind.is_file())
}

impl<'a> Progress<'a> {
    fn new(client: &'a Client, group: &'a GroupName, is_queue: bool) -> Self {
        Self {
            client,
            group,
            is_queue,
            bar: match writes_to_file() {
                true => ProgressBar::new_spinner(),
                false => ProgressBar::hidden(),
            },
            read: 0,
            due: Instant::now(),
        }
    }

    async fn went_on(&mut self, records: usize) {
        self.read += records;
        if !self.bar.is_hidden() && self.due <= Instant::now() {
            self.bar.set_message(self.text().await);
            self.bar.tick();
            self.due = Instant::now() + LOOK;
        }
    }

    async fn text(&self) -> String {
        let left = async {
            Some(match self.is_queue {
                true => {
                    let queue = self.client.queue(self.group).await.ok()?;
                    format!(", {} waiting", queue.counts.ready)
                }
                false => format!(", lag {}", self.client.group(self.group).await.ok()?.lag),
            })
        };
        // Nobody waits for this who reads on, or wants to go.
        let left = tokio::time::timeout(PATIENCE, left).await;
        let left = left.ok().flatten().unwrap_or_default();
        format!("{}: {} records read{left}", self.group, self.read)
    }

    async fn end(self) {
        self.bar.finish_and_clear();
        output::remark(&self.text().await);
    }
}

/// What a group has read so far.
async fn topics_of(client: &Client, group: &GroupName) -> Result<Vec<String>, Failure> {
    let known = match client.group(group).await {
        Err(error) if error.code() == Some(Code::GroupNotFound) => Vec::new(),
        found => found?.offsets,
    };
    let topics: BTreeSet<String> = known.into_iter().map(|at| at.topic).collect();
    match topics.is_empty() {
        true => Err(Failure::usage(format!(
            "group {group} has no offsets yet: give a --topic, or use --queue {group} to read a queue"
        ))),
        false => Ok(topics.into_iter().collect()),
    }
}

/// A name that was mistyped would be waited on for ever, and a queue made for it.
async fn check_topics(
    client: &Client,
    group: &GroupName,
    is_queue: bool,
    topics: &[String],
) -> Result<(), Failure> {
    let own = [group.to_string()];
    let named = match client.queue(group).await {
        Ok(_) if is_queue && topics.is_empty() => return Ok(()),
        // Its messages would be taken, whichever topic is named.
        Ok(queue) if is_queue && !is_same(&queue.settings.topics, topics) => {
            return Err(Failure::usage(format!(
                "queue {group} consumes {}: leave --topic out, or change the queue with `pilgrimage queue \
                 set`",
                queue.settings.topics.join(", ")
            )));
        }
        _ if topics.is_empty() => &own[..],
        _ => topics,
    };
    for name in named.iter().filter(|name| !name.contains('*')) {
        let name: TopicName = name
            .parse()
            .map_err(|error| Failure::usage(format!("{name}: {error}")))?;
        client.topic(&name).await?;
    }
    Ok(())
}

fn is_same(a: &[String], b: &[String]) -> bool {
    a.iter().all(|name| b.contains(name)) && b.iter().all(|name| a.contains(name))
}

/// How long a reader that follows leaves a node alone that did not answer.
const AGAIN: Duration = Duration::from_millis(500);

/// Whether a reader goes on after this. All wait for their quota, and one that follows also for a node that restarts.
async fn goes_on(error: &ClientError, follow: bool) -> bool {
    let passes = (follow || error.code() == Some(Code::Overloaded)) && error.retryable();
    if passes {
        tokio::time::sleep(AGAIN).await;
    }
    passes
}

/// Whether nothing came because nothing is left, and not because a partition of the member's has no leader.
fn all_read(found: &Group, member: Option<&str>) -> Result<(), Failure> {
    let mine = |at: &&GroupOffset| member.is_some() && at.member.as_deref() == member;
    let mut unread = found.offsets.iter().filter(mine);
    match unread.find(|at| at.high_watermark.is_none()) {
        None => Ok(()),
        Some(at) => Err(Failure::new(
            Exit::Unavailable,
            format!(
                "{}/{} cannot be read now; continuing with the other partitions",
                at.topic, at.partition
            ),
        )),
    }
}

/// Reads as a member of a group. What was printed is committed.
async fn consume(
    mut consumer: Consumer,
    follow: bool,
    printer: &mut Printer,
    progress: &mut Progress<'_>,
    signal: &Signal,
) -> Result<(), Failure> {
    let (client, group) = (progress.client, progress.group);
    let topics = &consumer.request().topics;
    let several = 1 < topics.len() || topics.iter().any(|topic| topic.contains('*'));
    let reading = async {
        let mut wait = Duration::ZERO;
        loop {
            // No more than is printed, because all of it counts as finished.
            consumer.request().limit = Some(at_once(printer, 1000));
            let mut last = false;
            let print = async |records: Vec<GroupRecord>| {
                signal.prints.set(true);
                last = printer.page(records, several)?;
                printer.flush().await
            };
            let read = consumer.page(if follow { WAIT } else { wait }, print).await;
            signal.prints.set(false);
            let read = match read {
                Err(ConsumerError::Poll(error)) if goes_on(&error, follow).await => continue,
                Err(ConsumerError::Poll(error)) => return Err(error.into()),
                Err(ConsumerError::Work(failure)) => return Err(failure),
                Ok(read) => read,
            };
            for gone in consumer.skipped() {
                output::remark(&format!(
                    "{}/{}: {} records from offset {} were gone before {group} read them",
                    gone.topic,
                    gone.partition,
                    gone.to.saturating_sub(gone.from),
                    gone.from
                ));
            }
            if signal.came.get() {
                return Ok(());
            }
            progress.went_on(read).await;
            if last {
                return Ok::<_, Failure>(());
            }
            if read != 0 || !consumer.skipped().is_empty() || follow {
                wait = Duration::ZERO;
                continue;
            }
            let found = client.group(group).await?;
            if wait == IDLE || found.offsets.iter().all(|at| at.lag == Some(0)) {
                return all_read(&found, consumer.request().member.as_deref());
            }
            wait = IDLE;
        }
    };
    // What was printed is committed with the farewell.
    if let Err(failure) = signal.ends(reading).await {
        // What could not be printed is for others, and they need not wait until this one is missed.
        let _ = consumer.leave().await;
        return Err(failure);
    }
    consumer.leave().await?;
    if progress.read == 0
        && let Ok(found) = client.group(group).await
        && found.lag != 0
        && !found.members.is_empty()
    {
        output::remark(&format!(
            "nothing was read, and {} records are uncommitted: other members have their partitions",
            found.lag
        ));
    }
    Ok(())
}

/// Takes messages of a queue. What was printed is accepted.
async fn take(
    worker: &mut Worker,
    follow: bool,
    printer: &mut Printer,
    progress: &mut Progress<'_>,
    signal: &Signal,
) -> Result<(), Failure> {
    let (client, queue) = (progress.client, progress.group);
    let settings = client.queue(queue).await.map(|queue| queue.settings);
    let several = settings.is_ok_and(|settings| 1 < settings.topics.len());
    while !signal.came.get() {
        let wait = if follow { ACQUIRE_WAIT } else { Duration::ZERO };
        let most = at_once(printer, 100);
        let (mut taken, mut printed) = (0, Ok(false));
        let print = async |messages: Vec<Message>| {
            taken = messages.len();
            let printing = async {
                let last = printer.page(messages, several)?;
                printer.flush().await.map(|()| last)
            };
            // Others need not wait for the end of their locks.
            let release = Verdict::Release(Some(Duration::ZERO));
            printed = tokio::select! {
                result = printing => result,
                () = signal.output_deadline() => return release,
            };
            match &printed {
                Ok(_) => Verdict::Accept,
                Err(_) => release,
            }
        };
        let lost_before = worker.lost();
        let mut accepted = worker.page(most, wait, print).await;
        if signal.came.get() || !matches!(printed, Ok(false)) {
            accepted = worker.flush().await.and(accepted);
        }
        let last = printed? || signal.came.get();
        let refused = accepted.as_ref().map_or(0, |accepted| taken - *accepted);
        let lost = refused + worker.lost() - lost_before;
        if lost != 0 {
            output::remark(&format!(
                "{lost} messages were not accepted in time and will be redelivered"
            ));
        }
        match accepted {
            Err(error) if !last && goes_on(&error, follow).await => continue,
            Err(error) if signal.came.get() && error.retryable() => output::remark(UNSETTLED),
            accepted => drop(accepted?),
        }
        progress.went_on(taken).await;
        if last || (taken == 0 && !follow) {
            break;
        }
    }
    if worker.flush().await.is_err() {
        output::remark(UNSETTLED);
    }
    Ok(())
}
