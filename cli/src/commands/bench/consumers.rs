//! How fast groups and queues are: polls beside plain reads, commits, messages, moves of partitions,
//! and what remembering costs.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use futures_util::future::{join_all, try_join_all};
use pilgrimage::api::v1::{
    AcknowledgeRequest, AcquireRequest, CommitRequest, GroupPosition, Membership, PollRequest,
};
use pilgrimage::client::{Client, Idempotency, ProduceOptions, Read, ReadBatches, Start};
use pilgrimage::record::{BatchBuilder, Codec, Producer, Record};
use pilgrimage::types::{Clock, GroupName, Offset, Partition, SystemClock, TopicName, TopicPatch};
use tokio::task::JoinSet;

use super::spawn::Spawned;
use crate::connection::endpoint::Endpoint;
use crate::connection::target::Target;
use crate::failure::Failure;

mod figure;
mod repeatable;

pub(super) use figure::text;
use figure::{Figure, compared, figure};

#[derive(Debug, Args)]
pub(super) struct ConsumersArgs {
    /// Start a temporary node and stop it at the end.
    #[arg(long, conflicts_with_all = ["url", "context"])]
    spawn: bool,
    /// Data directory of the --spawn node. Default: a temporary directory.
    #[arg(long, short, value_name = "DIR")]
    storage: Option<PathBuf>,
    /// Number of records to read, 100 bytes each.
    #[arg(long, short = 'n', default_value_t = 200_000, value_parser = clap::value_parser!(u64).range(1000..))]
    records: u64,
    /// Duration of each timed measurement.
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = crate::input::span)]
    duration: Duration,
    /// Members of the group in the rebalance measurement; half of them join later.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(2..=1000))]
    members: u32,
    /// Partitions in the rebalance measurement.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    partitions: u32,
}

/// Has everybody work in a task of its own, as programs of their own would.
async fn side_by_side<F>(work: impl Iterator<Item = F>) -> Result<(), Failure>
where
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    let mut workers: JoinSet<_> = work.collect();
    while let Some(worked) = workers.join_next().await {
        worked.map_err(|error| Failure::failed(format!("a reader: {error}")))??;
    }
    Ok(())
}

async fn read_all(
    client: Client,
    topic: TopicName,
    partition: Partition,
    until: u64,
    binary: bool,
) -> Result<(), Failure> {
    if binary {
        let read = ReadBatches::range(Offset(0), Offset(until));
        let mut batches = client.batches(&topic, partition, read);
        while batches.next().await?.is_some() {}
        return Ok(());
    }
    let mut at = 0;
    while at < until {
        let read = Read {
            from: Start::Offset(Offset(at)),
            limit: Some(PAGE),
            ..Read::default()
        };
        let page = client.read(&topic, Some(partition), &read).await?;
        at += page.records.len() as u64;
    }
    Ok(())
}

async fn poll(
    client: &Client,
    group: &GroupName,
    request: &PollRequest,
    binary: bool,
) -> Result<Membership, Failure> {
    Ok(match binary {
        true => {
            let (membership, mut batches) =
                client.poll_batches(group, request, Duration::ZERO).await?;
            while batches.next().await?.is_some() {}
            membership
        }
        false => {
            client
                .poll(group, request, Duration::ZERO)
                .await?
                .membership
        }
    })
}

/// Goes on as a member that has one partition, and commits with the first poll after `pause`: with no
/// pause each page with the next poll.
async fn poll_all(
    client: Client,
    group: GroupName,
    mut request: PollRequest,
    until: u64,
    binary: bool,
    pause: Duration,
) -> Result<(), Failure> {
    // As much at a time as a plain reader.
    (request.limit, request.max_bytes) = match binary {
        true => (
            Some(100_000),
            Some(ReadBatches::range(Offset(0), Offset(0)).max_bytes),
        ),
        false => (Some(PAGE), None),
    };
    let mut committed = Instant::now();
    while request.position.first().is_none_or(|at| at.offset < until) {
        let membership = poll(&client, &group, &request, binary).await?;
        request.generation = Some(membership.generation);
        if !membership.next.is_empty() {
            request.position = membership.next;
        }
        request.commit.clear();
        if pause <= committed.elapsed() {
            request.commit = request.position.clone();
            committed = Instant::now();
        }
    }
    request.commit = request.position.clone();
    request.limit = Some(1);
    poll(&client, &group, &request, binary).await?;
    Ok(())
}

/// How often everything is read in each way.
const ROUNDS: usize = 9;
/// Records per request.
const PAGE: usize = 1000;
/// Consumers at once.
const WORKERS: usize = 16;

#[derive(Clone)]
struct Run {
    client: Client,
    name: String,
    duration: Duration,
}

pub(super) async fn run(args: &ConsumersArgs, target: &Target) -> Result<Vec<Figure>, Failure> {
    let temporary = tempfile::tempdir()?;
    let storage = args
        .storage
        .clone()
        .unwrap_or_else(|| temporary.path().join("node"));
    if args.spawn {
        target.warn_if_named("--spawn starts its own node");
    }
    let node = match args.spawn {
        true => Some(Spawned::start(&storage, 1).await?),
        false => None,
    };
    let endpoint = match &node {
        Some(node) => Endpoint::anonymous(&node.url),
        None => target.endpoint()?,
    };
    let run = Run {
        client: endpoint.uncompressed_client(Default::default())?,
        name: format!("bench-{}", hex::encode(rand::random::<[u8; 6]>())),
        duration: args.duration,
    };
    let mut figures = Vec::new();
    for readers in [1, 8] {
        figures.extend(run.reading(args.records, readers).await?);
    }
    figures.push(run.commits().await?);
    figures.extend(run.messages().await?);
    figures.push(run.moves(args.members, args.partitions).await?);
    figures.extend(run.repeatable().await?);
    figures.extend(run.memory(args.records).await?);
    Ok(figures)
}

impl Run {
    fn group(&self, what: &str) -> Result<GroupName, Failure> {
        Ok(format!("{}-{what}", self.name).parse()?)
    }

    async fn topic(&self, what: &str, partitions: u32) -> Result<TopicName, Failure> {
        let topic: TopicName = format!("{}-{what}", self.name).parse()?;
        let settings = TopicPatch {
            partitions: Some(partitions),
            ..TopicPatch::default()
        };
        self.client.create_topic(&topic, &settings).await?;
        Ok(topic)
    }

    async fn fill(&self, topic: &TopicName, records: u64) -> Result<(), Failure> {
        self.fill_partition(topic, None, records).await
    }

    async fn fill_partition(
        &self,
        topic: &TopicName,
        partition: Option<Partition>,
        records: u64,
    ) -> Result<(), Failure> {
        let value = Record::text("x".repeat(100));
        // Retention takes what is old.
        let now = SystemClock.now();
        let mut left = records;
        while left != 0 {
            let mut builder = BatchBuilder::default();
            for _ in 0..left.min(PAGE as u64) {
                builder.push(&value, now);
            }
            left -= builder.len() as u64;
            let batch = builder.build(Codec::None, Producer::default());
            let batches: Vec<_> = batch.into_iter().collect();
            let options = ProduceOptions {
                idempotency: Idempotency::Off,
                partition,
                ..ProduceOptions::default()
            };
            self.client
                .produce_batches(topic, &batches, &options)
                .await?;
        }
        Ok(())
    }

    /// The same records, read plainly and by members of a group, each from a partition of its own. They
    /// commit each page with the next poll, or once a second.
    async fn reading(&self, records: u64, readers: u32) -> Result<[Figure; 4], Failure> {
        let topic = self.topic(&format!("read{readers}"), readers).await?;
        let each = records.div_ceil(u64::from(readers) * PAGE as u64) * PAGE as u64;
        for partition in 0..readers {
            self.fill_partition(&topic, Some(Partition(partition)), each)
                .await?;
        }
        let mut pairs: [Vec<[f64; 2]>; 4] = Default::default();
        for round in 0..ROUNDS {
            for binary in [false, true] {
                let polled = |seconds| {
                    self.polled(
                        &topic,
                        readers,
                        each,
                        binary,
                        Duration::from_secs(seconds as u64),
                    )
                };
                // The plain read stands between the two, which change places.
                let (first, last) = (round % 2, 1 - round % 2);
                let before = polled(first).await?;
                let plain = self.plain(&topic, readers, each, binary).await?;
                let after = polled(last).await?;
                pairs[usize::from(binary) + 2 * first].push([plain, before]);
                pairs[usize::from(binary) + 2 * last].push([plain, after]);
            }
        }
        let what = match readers {
            1 => [
                "a member polls JSON, over a plain read",
                "a member polls batches, over a plain read",
                "the same JSON, committed once a second",
                "the same batches, committed once a second",
            ],
            _ => [
                "8 members poll JSON, over 8 plain readers",
                "8 members poll batches, over 8 plain readers",
                "the same JSON, committed once a second",
                "the same batches, committed once a second",
            ],
        };
        Ok([0, 1, 2, 3].map(|i| compared(what[i], &pairs[i], "records/s")))
    }

    async fn plain(
        &self,
        topic: &TopicName,
        readers: u32,
        each: u64,
        binary: bool,
    ) -> Result<f64, Failure> {
        let begun = Instant::now();
        let reads = (0..readers).map(|partition| {
            let (client, topic) = (self.client.clone(), topic.clone());
            read_all(client, topic, Partition(partition), each, binary)
        });
        side_by_side(reads).await?;
        Ok((each * u64::from(readers)) as f64 / begun.elapsed().as_secs_f64())
    }

    async fn polled(
        &self,
        topic: &TopicName,
        readers: u32,
        each: u64,
        binary: bool,
        pause: Duration,
    ) -> Result<f64, Failure> {
        let group = self.group(&format!("read-{:032x}", rand::random::<u128>()))?;
        // Not measured: until each has its partition. Who has one goes on polling until all have:
        // what it has is not settled before.
        let settled: Vec<AtomicBool> = (0..readers).map(|_| AtomicBool::new(false)).collect();
        let joins = settled.iter().map(|own| async {
            let mut request = PollRequest {
                topics: vec![topic.to_string()],
                limit: Some(1),
                ..PollRequest::default()
            };
            loop {
                let membership = poll(&self.client, &group, &request, binary).await?;
                let mut has = membership.assignment.iter();
                let alone = has.next().is_some_and(|topic| topic.partitions.len() == 1);
                request.member = Some(membership.member);
                request.generation = Some(membership.generation);
                own.store(alone, Ordering::Relaxed);
                if settled.iter().all(|one| one.load(Ordering::Relaxed)) {
                    return Ok::<_, Failure>(request);
                }
            }
        });
        let joins: Vec<_> = joins.collect();
        // Whoever fails ends it: the others would wait for it for ever.
        let joined = try_join_all(joins).await?;
        let begun = Instant::now();
        let members = joined.into_iter().map(|request| {
            let (client, group) = (self.client.clone(), group.clone());
            poll_all(client, group, request, each, binary, pause)
        });
        side_by_side(members).await?;
        Ok((each * u64::from(readers)) as f64 / begun.elapsed().as_secs_f64())
    }

    /// Does something in `WORKERS` places at once until the time is over; answers how often.
    async fn times<F>(&self, work: impl Fn(usize, u64) -> F) -> Result<f64, Failure>
    where
        F: Future<Output = Result<u64, Failure>>,
    {
        let (begun, done) = (Instant::now(), AtomicU64::new(0));
        let workers = (0..WORKERS).map(|worker| {
            let (work, done) = (&work, &done);
            async move {
                let mut turn = 0;
                while begun.elapsed() < self.duration {
                    turn += 1;
                    done.fetch_add(work(worker, turn).await?, Ordering::Relaxed);
                }
                Ok::<_, Failure>(())
            }
        });
        let workers: Vec<_> = workers.collect();
        for worked in join_all(workers).await {
            worked?;
        }
        Ok(done.into_inner() as f64 / begun.elapsed().as_secs_f64())
    }

    async fn commits(&self) -> Result<Figure, Failure> {
        let topic = self.topic("commit", 1).await?;
        // More than there are ever commits of one group: nobody commits beyond the end.
        self.fill(&topic, 500_000).await?;
        let rate = self.times(|worker, turn| {
            let commit = CommitRequest {
                commit: vec![GroupPosition {
                    topic: topic.to_string(),
                    partition: 0,
                    offset: turn,
                    from: None,
                }],
                ..CommitRequest::default()
            };
            async move {
                let group = self.group(&format!("commit{worker}"))?;
                self.client.commit(&group, &commit).await?;
                Ok(1)
            }
        });
        Ok(figure(
            "offset commits, 16 groups at once",
            rate.await?,
            "commits/s",
        ))
    }

    async fn messages(&self) -> Result<Vec<Figure>, Failure> {
        let mut figures = Vec::new();
        for (what, max) in [
            ("queue: acquire and accept one by one", 1),
            ("queue: acquire and accept 100 at once", 100),
        ] {
            let topic = self.topic(&format!("queue{max}"), 4).await?;
            self.fill(&topic, 400_000).await?;
            let queue: GroupName = topic.as_str().parse()?;
            let acquire = AcquireRequest {
                max: Some(max),
                ..AcquireRequest::default()
            };
            let rate = self.times(|_, _| async {
                let acquired = self
                    .client
                    .acquire(&queue, &acquire, Duration::ZERO)
                    .await?;
                let tokens = acquired.messages.into_iter().map(|message| message.token);
                let accept = AcknowledgeRequest {
                    accept: tokens.collect(),
                    ..AcknowledgeRequest::default()
                };
                if accept.accept.is_empty() {
                    return Ok(0);
                }
                Ok(self.client.acknowledge(&queue, &accept).await?.acknowledged as u64)
            });
            figures.push(figure(what, rate.await?, "messages/s"));
        }
        Ok(figures)
    }

    /// The longest time for which any partition had nobody to read it while half of the members
    /// joined.
    async fn moves(&self, members: u32, partitions: u32) -> Result<Figure, Failure> {
        let topic = self.topic("moves", partitions).await?;
        let group = self.group("moves")?;
        let begun = Instant::now();
        let seen = Arc::new(
            (0..partitions)
                .map(|_| AtomicU64::new(0))
                .collect::<Vec<_>>(),
        );
        let longest = Arc::new(AtomicU64::new(0));
        let member = async |late: bool| {
            if late {
                tokio::time::sleep(self.duration).await;
            }
            let mut request = PollRequest {
                topics: vec![topic.to_string()],
                wait: Some("100ms".into()),
                ..PollRequest::default()
            };
            while begun.elapsed() < self.duration * 3 {
                let wait = Duration::from_millis(100);
                let polled = self.client.poll(&group, &request, wait).await?;
                let now = begun.elapsed().as_millis() as u64;
                let mine = polled
                    .membership
                    .assignment
                    .iter()
                    .flat_map(|topic| &topic.partitions);
                for partition in mine {
                    let Some(seen) = seen.get(*partition as usize) else {
                        continue;
                    };
                    let before = seen.swap(now, Ordering::Relaxed);
                    if self.duration.as_millis() as u64 <= before {
                        longest.fetch_max(now.saturating_sub(before), Ordering::Relaxed);
                    }
                }
                request.member = Some(polled.membership.member);
                request.generation = Some(polled.membership.generation);
            }
            Ok::<_, Failure>(())
        };
        let members: Vec<_> = (0..members).map(|n| member(n % 2 == 1)).collect();
        for member in join_all(members).await {
            member?;
        }
        let longest = longest.load(Ordering::Relaxed) as f64;
        Ok(figure(
            "longest pause of a partition while members double",
            longest,
            "ms",
        ))
    }

    /// What the node's memory grows by. A run with few `records` adds fewer members.
    async fn memory(&self, records: u64) -> Result<Vec<Figure>, Failure> {
        const GROUPS: usize = 2_000;
        let further = (records as usize / (2 * GROUPS)).clamp(1, 50);
        let topic = self.topic("memory", 1).await?;
        self.fill(&topic, 20_000).await?;
        let memory = async || Ok::<_, Failure>(self.client.node().await?.memory as f64);
        let before = memory().await?;
        let join = PollRequest {
            topics: vec![topic.to_string()],
            limit: Some(1),
            // The first are still there when the last have joined.
            session_timeout: Some("5m".into()),
            ..PollRequest::default()
        };
        let join = &join;
        let one_more_each = async || {
            for chunk in (0..GROUPS).collect::<Vec<_>>().chunks(WORKERS) {
                let joins = chunk.iter().map(|n| async move {
                    let group = self.group(&format!("memory{n}"))?;
                    self.client.poll(&group, join, Duration::ZERO).await?;
                    Ok::<_, Failure>(())
                });
                let joins: Vec<_> = joins.collect();
                for joined in join_all(joins).await {
                    joined?;
                }
            }
            memory().await
        };
        let groups = one_more_each().await?;
        // Of few, what one takes is lost in what was free.
        let mut members = groups;
        for _ in 0..further {
            members = one_more_each().await?;
        }
        let queue: GroupName = topic.as_str().parse()?;
        let acquire = AcquireRequest {
            max: Some(10_000),
            ..AcquireRequest::default()
        };
        let mut taken = 0;
        for _ in 0..2 {
            taken += self
                .client
                .acquire(&queue, &acquire, Duration::ZERO)
                .await?
                .messages
                .len();
        }
        let messages = memory().await?;
        let each = |grown: f64, of: usize| grown.max(0.0) / of.max(1) as f64;
        let figures = [
            (
                "memory of a group with one member",
                each(groups - before, GROUPS),
            ),
            (
                "memory of a further member",
                each(members - groups, further * GROUPS),
            ),
            (
                "memory of a message in flight",
                each(messages - members, taken),
            ),
        ];
        // What found room in what had been freed is not seen.
        let seen = figures.into_iter().filter(|(_, bytes)| 0.0 < *bytes);
        Ok(seen
            .map(|(name, bytes)| figure(name, bytes, "bytes"))
            .collect())
    }
}
