//! What coordinators know, in SQLite: `consumers.db`, for their next start and for whoever asks with SQL.
//!
//! The log decides. The table follows it by seconds, says for each partition up to where, and is rebuilt
//! from the log when it is lost, damaged, or from another history. A coordinator that takes over
//! begins with it and reads only what came since.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use futures_util::TryStreamExt;
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, Row, query, raw_sql};
use tokio::sync::{mpsc, oneshot};

use super::Subject;
use super::encoded::Encoded;
use super::state::{State, Stored, SubjectState};
use pilgrimage_core::tasks::Tasks;
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::{Offset, Partition, TopicId};
use pilgrimage_engine::group::classic::has_offset_metadata;
use pilgrimage_engine::group::{Topics, schedule_of};
use pilgrimage_metadata::MasterKeys;
use pilgrimage_storage::deduplication::DeduplicationMemory;

/// Up to where a log is taken in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) topic: TopicId,
    pub(super) partition: Partition,
    /// Everything below.
    pub(super) end: Offset,
    /// Checksum of the header of the batch that ends there: tells the log from any other.
    pub(super) header_crc: u32,
}

/// What has changed since the last checkpoint of a partition.
pub(super) struct Checkpoint {
    pub(super) position: Position,
    /// With their new state; none if they are no more.
    pub(super) subjects: Changes,
    /// The earlier rows of the partition are deleted first.
    pub(super) replaces_all: bool,
    /// The file it is for ([`Table::file`]).
    pub(super) file: u64,
    pub(super) topics: Arc<Topics>,
    /// Hears how long it took, once it is written down. Dropped if it is not: the table then says
    /// nothing, or too little, of this partition.
    pub(super) done: oneshot::Sender<Duration>,
}

/// The subjects of a checkpoint. Ended transactions and idle ids stay compact while they wait for the file.
pub(super) struct Changes(Vec<(Subject, Change)>);

enum Change {
    Live(Box<Stored>),
    Ended(Encoded, Offset),
    Gone,
}

impl FromIterator<(Subject, Option<Stored>)> for Changes {
    fn from_iter<I: IntoIterator<Item = (Subject, Option<Stored>)>>(subjects: I) -> Self {
        let change = |stored: Stored| match Encoded::of(&stored.value).zip(stored.snapshot) {
            Some((encoded, snapshot)) => Change::Ended(encoded, snapshot),
            None => Change::Live(Box::new(stored)),
        };
        let changes = subjects
            .into_iter()
            .map(|(subject, stored)| (subject, stored.map_or(Change::Gone, change)));
        Self(changes.collect())
    }
}

/// What the table says of a partition.
pub(super) type Known = (Position, State);

enum Message {
    Checkpoint(Checkpoint),
    Load(Partition, oneshot::Sender<Option<Known>>),
    /// Another node coordinates it from now on.
    Left(Partition),
}

/// The cheap end of the file's owner.
#[derive(Debug, Clone)]
pub struct Table {
    messages: mpsc::Sender<Message>,
    files: Arc<AtomicU64>,
    pub(super) memory: Option<Arc<DeduplicationMemory>>,
}

/// Messages that wait for the file: a few for each partition.
const WAITING: usize = 64;
/// The file's name in a node's storage.
const FILE: &str = "consumers.db";
const SCHEMA: &str = include_str!("../../migrations/consumers.sql");
/// `PRAGMA user_version` of that.
const VERSION: i64 = 1;
const LARGE_ROWS: &str = "SELECT concat(subject, ' ', whole_at, ' ', crc, ' ', state) \
    FROM subjects WHERE partition = ? AND 2000 <= octet_length(state)";
/// A page of them as the lines of one result, because each result costs a switch of threads.
const SMALL_ROWS: &str = "SELECT group_concat(concat(subject, ' ', whole_at, ' ', crc, ' ', state), char(10)), max(subject) \
    FROM (SELECT * FROM subjects WHERE partition = ? AND ? < subject AND octet_length(state) < 2000 ORDER BY subject LIMIT ?)";
const PAGE_ROWS: u32 = 1_000;

impl Table {
    /// Starts the owner of the file in `storage`, which comes into being with the first checkpoint. Without
    /// it coordinators work all the same.
    pub fn start(storage: &Path, tasks: &Tasks) -> Self {
        Self::start_with(storage, None, None, tasks)
    }

    /// As [`start`](Self::start); with master keys, states that hold contents of records are encrypted.
    pub fn start_with(
        storage: &Path,
        masters: Option<Arc<ArcSwap<MasterKeys>>>,
        memory: Option<Arc<DeduplicationMemory>>,
        tasks: &Tasks,
    ) -> Self {
        let (messages, mailbox) = mpsc::channel(WAITING);
        let (path, stop) = (storage.join(FILE), tasks.stopping());
        let files = Arc::new(AtomicU64::new(0));
        let removed = files.clone();
        let transactions = memory.clone();
        tasks.spawn("consumer-table", async move {
            let mut file = File {
                path,
                removed,
                masters,
                transactions,
                open: None,
                topics: Arc::default(),
            };
            tokio::select! {
                () = stop.cancelled() => {}
                () = file.serve(mailbox) => {}
            }
            file.close().await;
        });
        Self {
            messages,
            files,
            memory,
        }
    }

    /// Number of the file, which changes when it is recreated. A new file has none of the earlier checkpoints.
    pub(super) fn file(&self) -> u64 {
        self.files.load(Ordering::Relaxed)
    }

    /// Has it written down; false if the file is too far behind.
    pub(super) fn write(&self, checkpoint: Checkpoint) -> bool {
        self.messages
            .try_send(Message::Checkpoint(checkpoint))
            .is_ok()
    }

    /// What is known of a partition.
    pub(super) async fn load(&self, partition: Partition) -> Option<Known> {
        let (reply, answer) = oneshot::channel();
        let load = Message::Load(partition, reply);
        self.messages.send(load).await.ok()?;
        answer.await.ok()?
    }

    /// This node does not coordinate it any more.
    pub(super) async fn left(&self, partition: Partition) {
        // Only while the node closes is nobody there to hear it.
        let _ = self.messages.send(Message::Left(partition)).await;
    }
}

struct File {
    path: PathBuf,
    /// How many were lost or damaged before it.
    removed: Arc<AtomicU64>,
    masters: Option<Arc<ArcSwap<MasterKeys>>>,
    /// Holds the ended transactions that are loaded.
    transactions: Option<Arc<DeduplicationMemory>>,
    open: Option<SqliteConnection>,
    /// Those whose names are written down.
    topics: Arc<Topics>,
}

impl File {
    async fn serve(&mut self, mut mailbox: mpsc::Receiver<Message>) {
        while let Some(message) = mailbox.recv().await {
            let done = match message {
                Message::Checkpoint(checkpoint) => self.write(checkpoint).await,
                Message::Load(partition, reply) => match self.load(partition).await {
                    Ok(known) => {
                        // Whoever asked may have gone.
                        let _ = reply.send(known);
                        Ok(())
                    }
                    Err(error) => Err(error),
                },
                Message::Left(partition) => self.left(partition).await,
            };
            if let Err(error) = done {
                tracing::warn!(path = %self.path.display(), %error, "rebuilding the table of groups and queues");
                self.removed.fetch_add(1, Ordering::Relaxed);
                self.renew().await;
            }
        }
    }

    /// The file, made if it is `wanted` and not there.
    async fn file(&mut self, wanted: bool) -> Result<Option<&mut SqliteConnection>, sqlx::Error> {
        if self.open.is_none() && (wanted || self.path.exists()) {
            self.begin().await?;
        }
        Ok(self.open.as_mut())
    }

    async fn begin(&mut self) -> Result<(), sqlx::Error> {
        let options = SqliteConnectOptions::new()
            .filename(&self.path)
            .create_if_missing(true)
            // Without it, a power cut during a checkpoint can corrupt the file on macOS.
            .pragma("fullfsync", "ON")
            .pragma("trusted_schema", "OFF")
            // Large results pass through the journal, which would keep its greatest size for ever.
            .pragma("wal_autocheckpoint", "256")
            .pragma("journal_size_limit", "1048576")
            .disable_statement_logging();
        // Nothing reads the file before the connection is in its place, from where it is closed.
        let open = self.open.insert(options.connect().await?);
        // What a power cut takes away is read from the log.
        let journal = raw_sql("PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL");
        journal.execute(&mut *open).await?;
        let version = query("PRAGMA user_version").fetch_one(&mut *open).await?;
        if version.try_get::<i64, _>(0)? != VERSION {
            empty(open).await?;
        }
        // Who leads now is told by the next checkpoint.
        let retired = query("UPDATE coordinators SET leads = 0");
        retired.execute(open).await?;
        self.topics = Arc::default();
        Ok(())
    }

    /// Empties the file; removes it if it cannot be emptied. It is not removed otherwise: whoever has
    /// it open would remove the next one's journal at its end, as that goes by name.
    async fn renew(&mut self) {
        self.topics = Arc::default();
        if let Some(open) = &mut self.open
            && empty(open).await.is_ok()
        {
            return;
        }
        self.close().await;
        for suffix in ["", "-wal", "-shm"] {
            let mut path = self.path.clone().into_os_string();
            path.push(suffix);
            // A file that cannot be removed cannot be opened either, which is told.
            let _ = tokio::fs::remove_file(path).await;
        }
    }

    async fn close(&mut self) {
        if let Some(open) = self.open.take() {
            // What it did not write down is read from the log.
            let _ = open.close().await;
        }
    }

    async fn write(&mut self, checkpoint: Checkpoint) -> Result<(), sqlx::Error> {
        let begun = Instant::now();
        let masters = self.masters.as_ref().map(|masters| masters.load_full());
        self.file(true).await?;
        let names =
            (!Arc::ptr_eq(&self.topics, &checkpoint.topics)).then(|| checkpoint.topics.clone());
        let same = checkpoint.file == self.removed.load(Ordering::Relaxed);
        let Some(open) = self.open.as_mut().filter(|_| same) else {
            return Ok(());
        };
        let mut change = open.begin().await?;
        let Position {
            topic,
            partition,
            end,
            header_crc,
        } = checkpoint.position;
        if checkpoint.replaces_all {
            let clear = query("DELETE FROM subjects WHERE partition = ?").bind(partition.0);
            clear.execute(&mut *change).await?;
        }
        let place = query(
            "INSERT OR REPLACE INTO coordinators (partition, topic_id, position, header_crc, leads) \
             VALUES (?, ?, ?, ?, 1)",
        );
        let place = place.bind(partition.0).bind(topic.to_string());
        let place = place.bind(end.0.cast_signed()).bind(header_crc);
        place.execute(&mut *change).await?;
        for (subject, state) in checkpoint.subjects.0 {
            let stored = match state {
                Change::Live(stored) => Some(*stored),
                Change::Ended(encoded, snapshot) => encoded.decode(Some(snapshot)),
                Change::Gone => None,
            };
            let subject = subject.to_string();
            let Some(stored) = stored else {
                let gone = query("DELETE FROM subjects WHERE partition = ? AND subject = ?");
                let gone = gone.bind(partition.0).bind(subject);
                gone.execute(&mut *change).await?;
                continue;
            };
            let state = encode(&subject, &stored.value, masters.as_deref())?;
            let snapshot = stored.snapshot.map(|snapshot| snapshot.0.cast_signed());
            let crc = checksum(&subject, &state, snapshot);
            let put = query(
                "INSERT OR REPLACE INTO subjects (partition, subject, state, whole_at, crc) \
                 VALUES (?, ?, ?, ?, ?)",
            );
            let put = put.bind(partition.0).bind(subject).bind(state);
            put.bind(snapshot).bind(crc).execute(&mut *change).await?;
        }
        if let Some(topics) = &names {
            query("DELETE FROM topics").execute(&mut *change).await?;
            for (name, shape) in topics.iter() {
                let put = query("INSERT INTO topics (id, name) VALUES (?, ?)");
                let put = put.bind(shape.id.0.to_string()).bind(name.as_str());
                put.execute(&mut *change).await?;
            }
        }
        change.commit().await?;
        self.topics = names.unwrap_or_else(|| self.topics.clone());
        // The coordinator may have ended.
        let _ = checkpoint.done.send(begun.elapsed());
        Ok(())
    }

    async fn load(&mut self, partition: Partition) -> Result<Option<Known>, sqlx::Error> {
        let masters = self.masters.as_ref().map(|masters| masters.load_full());
        let mut state = State::within(self.transactions.as_ref());
        let Some(open) = self.file(false).await? else {
            return Ok(None);
        };
        let place =
            query("SELECT topic_id, position, header_crc FROM coordinators WHERE partition = ?");
        let place = place.bind(partition.0).fetch_optional(&mut *open).await?;
        let Some(place) = place else { return Ok(None) };
        let damaged =
            || sqlx::Error::Decode("a row is corrupt, or under a former master key".into());
        let topic: String = place.try_get("topic_id")?;
        let position = Position {
            topic: TopicId(topic.parse().map_err(|_| damaged())?),
            partition,
            end: Offset(place.try_get::<i64, _>("position")?.cast_unsigned()),
            header_crc: place.try_get("header_crc")?,
        };
        if position.end == Offset::ZERO {
            return Ok(None);
        }
        let mut add = |line: &str| {
            let (subject, stored) = parse_row(line, masters.as_deref()).ok_or_else(damaged)?;
            state.insert(subject, stored);
            Ok::<_, sqlx::Error>(())
        };
        let mut large = query(LARGE_ROWS).bind(partition.0).fetch(&mut *open);
        while let Some(row) = large.try_next().await? {
            add(row.try_get(0)?)?;
        }
        drop(large);
        let mut after = Some(String::new());
        while let Some(last) = after {
            let page = query(SMALL_ROWS).bind(partition.0).bind(last);
            let page = page
                .bind(threshold("coordinator_loaded_rows", 1, PAGE_ROWS))
                .fetch_one(&mut *open)
                .await?;
            let lines: Option<&str> = page.try_get(0)?;
            lines.unwrap_or_default().lines().try_for_each(&mut add)?;
            after = page.try_get(1)?;
        }
        Ok(Some((position, state)))
    }

    async fn left(&mut self, partition: Partition) -> Result<(), sqlx::Error> {
        if let Some(open) = self.file(false).await? {
            let retired = query("UPDATE coordinators SET leads = 0 WHERE partition = ?");
            retired.bind(partition.0).execute(open).await?;
        }
        Ok(())
    }
}

/// Leaves nothing of whatever was there, for whoever reads it all at once.
async fn empty(open: &mut SqliteConnection) -> Result<(), sqlx::Error> {
    let mut change = open.begin().await?;
    // What was made later may refer to what was there.
    let parts = raw_sql(
        "SELECT 'DROP ' || type || ' \"' || replace(name, '\"', '\"\"') || '\"' FROM sqlite_schema \
         WHERE type IN ('table', 'view') AND name NOT LIKE 'sqlite_%' ORDER BY rowid DESC",
    );
    for part in parts.fetch_all(&mut *change).await? {
        let drop: String = part.try_get(0)?;
        raw_sql(AssertSqlSafe(drop)).execute(&mut *change).await?;
    }
    raw_sql(SCHEMA).execute(&mut *change).await?;
    change.commit().await
}

/// A state as JSON. Queues hold keys of records and transactions whole records, so these are encrypted into a JSON
/// string. Groups that hold only offsets and members stay open to SQL.
fn encode(
    subject: &str,
    value: &SubjectState,
    masters: Option<&MasterKeys>,
) -> Result<String, sqlx::Error> {
    let json = serde_json::to_string(value).map_err(|error| sqlx::Error::Encode(error.into()))?;
    // The error of a schedule may quote its record.
    let is_open = matches!(value, SubjectState::Group(group) if schedule_of(group).is_none() && !has_offset_metadata(group));
    match masters.filter(|_| !is_open) {
        None => Ok(json),
        Some(masters) => masters
            .wrap(None, json.as_bytes(), subject)
            .ok_or_else(|| sqlx::Error::Encode("a state cannot be encrypted".into())),
    }
}

fn decode(subject: &str, state: &str, masters: Option<&MasterKeys>) -> Option<SubjectState> {
    match state.starts_with('"') {
        true => serde_json::from_slice(&masters?.open(state, subject)?).ok(),
        false => serde_json::from_str(state).ok(),
    }
}

/// The subject of a row; none if it is not what was written.
fn parse_row(line: &str, masters: Option<&MasterKeys>) -> Option<(Subject, Stored)> {
    let mut fields = line.splitn(4, ' ');
    let (subject, snapshot) = (fields.next()?, fields.next()?.parse().ok());
    let (crc, state) = (fields.next()?, fields.next()?);
    if crc.parse() != Ok(checksum(subject, state, snapshot)) {
        return None;
    }
    let value = decode(subject, state, masters)?;
    let snapshot = snapshot.map(|snapshot| Offset(snapshot.cast_unsigned()));
    Some((subject.parse().ok()?, Stored { value, snapshot }))
}

fn checksum(subject: &str, state: &str, snapshot: Option<i64>) -> u32 {
    let crc = crc32c::crc32c(subject.as_bytes());
    let crc = crc32c::crc32c_append(crc, &snapshot.unwrap_or(-1).to_le_bytes());
    crc32c::crc32c_append(crc, state.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::encoded::tests::ordinary;

    /// The subject whose row has 3 MB.
    const HUGE: u128 = 9_999;

    fn checkpoint(
        table: &Table,
        partition: u32,
        subject: u128,
        replaces_all: bool,
    ) -> oneshot::Receiver<Duration> {
        let mut transaction = ordinary(subject as i64);
        let topics = match subject {
            500 => 2_000,
            HUGE => 1_500_000,
            _ => 1,
        };
        transaction.spread = vec![1; topics];
        let value = SubjectState::Transaction(transaction);
        let snapshot = Some(Offset(subject as u64));
        let (done, written) = oneshot::channel();
        let taken = table.write(Checkpoint {
            position: Position {
                topic: TopicId(uuid::Uuid::nil()),
                partition: Partition(partition),
                end: Offset(1),
                header_crc: 0,
            },
            subjects: Changes::from_iter([(
                Subject::Transaction(subject),
                Some(Stored { value, snapshot }),
            )]),
            replaces_all,
            file: table.file(),
            topics: Arc::default(),
            done,
        });
        assert!(taken);
        written
    }

    async fn subjects(table: &Table, partition: u32) -> Option<Vec<Subject>> {
        let (_, state) = table.load(Partition(partition)).await?;
        Some(
            state
                .subjects
                .ended
                .keys_from(0)
                .map(Subject::Transaction)
                .collect(),
        )
    }

    #[tokio::test]
    async fn the_journal_does_not_keep_the_space_of_a_huge_row() {
        let (dir, tasks) = (tempfile::tempdir().unwrap(), Tasks::new());
        let table = Table::start(dir.path(), &tasks);
        for subject in [HUGE, 1] {
            checkpoint(&table, 0, subject, true).await.unwrap();
        }
        let journal = std::fs::metadata(dir.path().join("consumers.db-wal")).unwrap();
        assert!(journal.len() <= 1 << 20, "{journal:?}");
        tasks.stop();
    }

    #[tokio::test]
    async fn a_load_has_the_large_rows_and_every_page_of_small_ones() {
        let (dir, tasks) = (tempfile::tempdir().unwrap(), Tasks::new());
        let (table, keys) = (
            Table::start(dir.path(), &tasks),
            0..u128::from(PAGE_ROWS) + 5,
        );
        for key in keys.clone() {
            checkpoint(&table, 0, key, false).await.unwrap();
        }
        assert_eq!(
            subjects(&table, 0).await,
            Some(keys.map(Subject::Transaction).collect())
        );
        tasks.stop();
    }

    #[tokio::test]
    async fn a_file_recreated_for_one_partition_never_says_half_of_another() {
        let dir = tempfile::tempdir().unwrap();
        let tasks = Tasks::new();
        let table = Table::start(dir.path(), &tasks);
        checkpoint(&table, 0, 10, true).await.unwrap();
        checkpoint(&table, 1, 11, true).await.unwrap();
        let file = SqliteConnectOptions::new().filename(dir.path().join(FILE));
        let mut open = file.connect().await.unwrap();
        let damage = raw_sql("UPDATE subjects SET state = '{}' WHERE partition = 1");
        damage.execute(&mut open).await.unwrap();
        open.close().await.unwrap();

        let before = table.file();
        assert_eq!(subjects(&table, 1).await, None);
        let after = table.file();
        assert_ne!(
            before, after,
            "coordinators see that they must write all they have"
        );
        // One that had not seen it yet when it wrote its latest change.
        let late = Table {
            files: Arc::new(AtomicU64::new(before)),
            ..table.clone()
        };
        checkpoint(&late, 0, 12, false).await.unwrap_err();
        assert_eq!(subjects(&table, 0).await, None);
        checkpoint(&table, 0, 13, true).await.unwrap();
        let all = vec![Subject::Transaction(13)];
        assert_eq!(subjects(&table, 0).await, Some(all));
        tasks.stop();
    }
}
