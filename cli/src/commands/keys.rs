//! Keys for encryption at rest: `keys generate|status|rotate|rewrap`.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use futures_util::{StreamExt, stream};
use pilgrimage::api::v1::{Encryption, TopicEncryption};
use pilgrimage::broker::{EncryptionError, MasterKeys};
use pilgrimage::client::Client;
use pilgrimage::types::TopicName;
use pilgrimage_core::text_file;
use serde_json::json;

use crate::connection::target::Target;
use crate::failure::Failure;
use crate::output::{self, Output};

/// Generate, rotate and replace the keys for encryption at rest.
#[derive(Debug, Args)]
pub(crate) struct KeysArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Write a new master key to a file that only its owner can read.
    Generate {
        /// The file, outside the storage directory.
        file: PathBuf,
        /// Adds the key to an existing file, as the first step of replacing the master key.
        #[arg(long)]
        append: bool,
    },
    /// Show whether records are encrypted, and which master keys the nodes have.
    Status,
    /// Start new data keys. Stored records keep theirs.
    Rotate {
        /// Only for this topic.
        #[arg(long, short)]
        topic: Option<TopicName>,
    },
    /// Replace the master key by the last key in the nodes' key files. No node restarts.
    Rewrap,
}

impl From<EncryptionError> for Failure {
    fn from(error: EncryptionError) -> Self {
        Self::failed(error.to_string())
    }
}

/// Runs `keys`.
pub(crate) async fn run(args: KeysArgs, target: &Target, output: Output) -> Result<(), Failure> {
    match args.action {
        Action::Generate { file, append } => generate(&file, append, output),
        Action::Status => {
            let client = target.client()?;
            let encryption = client.encryption().await?;
            if encryption.enabled {
                warn_of_plaintext(&client).await;
            }
            output.one(&encryption, || status(&encryption))
        }
        Action::Rotate { topic } => {
            let rotated = target.client()?.rotate_data_keys(topic.as_ref()).await?;
            output.one(&rotated, || match &topic {
                Some(topic) => format!("topic {topic} has a new data key"),
                None => format!("topics with a new data key: {}", rotated.topics),
            })
        }
        Action::Rewrap => {
            let done = target.client()?.rewrap_data_keys().await?;
            let id = &done.master_key;
            output.one(&done, || match done.rewrapped {
                0 => format!(
                    "nothing changed: master key {id}, the last in the key file, is in use already"
                ),
                _ => format!(
                    "master key {id} is in use; older keys can be removed from the key files"
                ),
            })
        }
    }
}

/// Names the topics that still hold records from before encryption was switched on, as far as the user may see them.
async fn warn_of_plaintext(client: &Client) {
    const NAMED: usize = 10;
    const CONCURRENT_REQUESTS: usize = 16;
    let listed = client.all_topics(None).await.unwrap_or_default();
    let names: Vec<TopicName> = listed.into_iter().map(|it| it.topic.name).collect();
    let with_plaintext = |topic: TopicName| async move {
        let found = client.topic_encryption(&topic).await.ok()?;
        let mut partitions = found.partitions.iter();
        partitions
            .any(|it| it.has_plaintext)
            .then(|| topic.to_string())
    };
    let each = stream::iter(names).map(with_plaintext);
    let found: Vec<_> = each.buffered(CONCURRENT_REQUESTS).collect().await;
    let mut topics: Vec<String> = found.into_iter().flatten().collect();
    if topics.is_empty() {
        return;
    }
    let others = topics.len().saturating_sub(NAMED);
    topics.truncate(NAMED);
    topics.extend((others != 0).then(|| format!("and {others} more")));
    output::warn(&format!(
        "older records stay in plaintext until they are deleted, in these topics: {}",
        topics.join(", ")
    ));
}

fn generate(file: &Path, append: bool, output: Output) -> Result<(), Failure> {
    let key = MasterKeys::generate();
    let written = if append {
        // Refuses to extend anything but a key file.
        let count = MasterKeys::read(file)?.ids().len();
        if MasterKeys::MAX_PER_FILE <= count {
            let full = format!("{} has {count} keys already", file.display());
            return Err(Failure::failed(full)
                .hint("remove those that `pilgrimage keys status` does not need"));
        }
        append_to(file, key.to_text().expose())
    } else {
        create(file, key.to_text().expose())
    };
    written.map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => Failure::failed(format!("{} exists already", file.display()))
            .hint("records would be lost with the key in it; --append adds a new one"),
        _ => Failure::failed(format!("write {}: {error}", file.display())),
    })?;
    let id = key.ids().concat();
    output.one(
        &json!({ "file": file.to_string_lossy(), "master_key": id }),
        || {
            let next = match append {
                true => "Copy the file to every node, then run `pilgrimage keys rewrap`.",
                false => "Keep a copy apart from the data: without it, no record can be read.",
            };
            format!("master key {id} is in {}\n{next}", file.display())
        },
    )
}

fn create(file: &Path, text: &str) -> io::Result<()> {
    let dir = file.parent().filter(|dir| *dir != Path::new(""));
    let dir = dir.unwrap_or(Path::new("."));
    fs::create_dir_all(dir)?;
    // tempfile creates it with mode 0600.
    let mut new = tempfile::NamedTempFile::new_in(dir)?;
    new.write_all(text.as_bytes())?;
    new.as_file().sync_all()?;
    new.persist_noclobber(file)?;
    File::open(dir)?.sync_all()
}

/// In place, so that the file keeps its owner and mode.
fn append_to(file: &Path, text: &str) -> io::Result<()> {
    let contents = fs::read(file)?;
    let separator = match text_file::decode(contents.clone())?.ends_with('\n') {
        true => "",
        false => "\n",
    };
    let mut open = OpenOptions::new().append(true).open(file)?;
    open.write_all(&text_file::encode_like(
        &contents,
        &format!("{separator}{text}"),
    ))?;
    open.sync_all()
}

fn status(encryption: &Encryption) -> String {
    let has_key = |keys: &Option<Vec<String>>| keys.as_ref().is_some_and(|ids| !ids.is_empty());
    let is_pending = encryption.nodes.iter().any(|at| has_key(&at.master_keys));
    let state = match (encryption.enabled, is_pending) {
        (true, _) => "on",
        (false, true) => "off until every node has the master key",
        (false, false) => "off",
    };
    let mut fields = vec![("Encryption", state.to_owned())];
    fields.extend(encryption.master_key.clone().map(|id| ("Master key", id)));
    if !encryption.previous_master_keys.is_empty() {
        let ids = encryption.previous_master_keys.join(", ");
        let advice = format!("{ids}; run `pilgrimage keys rewrap` again");
        fields.push(("Still needed", advice));
    }
    let rows = encryption.nodes.iter().map(|node| {
        let keys = match &node.master_keys {
            None => "unreachable".to_owned(),
            Some(ids) if ids.is_empty() => "none".to_owned(),
            Some(ids) => ids.join(", "),
        };
        vec![node.node.clone(), keys]
    });
    let table = output::table(&["NODE", "MASTER KEYS"], rows.collect());
    format!("{}\n\n{table}", output::fields(&fields))
}

/// The topic's encryption for `topic describe`; none if it is off.
pub(crate) async fn of_topic(
    client: &Client,
    topic: &TopicName,
) -> Result<Option<TopicEncryption>, Failure> {
    let found = client.topic_encryption(topic).await?;
    Ok(found.enabled.then_some(found))
}

/// The last section of `topic describe`, for a topic with this many partitions.
pub(crate) fn describe(encryption: Option<&TopicEncryption>, partitions: u32) -> String {
    let Some(encryption) = encryption else {
        return String::new();
    };
    let rows = (0..partitions).map(|partition| {
        let found = &encryption.partitions;
        let at = found.binary_search_by_key(&partition, |found| found.partition);
        let (from, older) = match at.ok().and_then(|at| found.get(at)) {
            Some(found) if found.has_plaintext => (found.encrypted_from.to_string(), "plaintext"),
            Some(found) => (found.encrypted_from.to_string(), "none"),
            None => ("?".to_owned(), "?"),
        };
        vec![partition.to_string(), from, older.to_owned()]
    });
    let headings = ["PARTITION>", "ENCRYPTED FROM>", "OLDER RECORDS"];
    let key = encryption.data_key.map(|id| format!(" with data key {id}"));
    format!(
        "\n\nNew records are encrypted{}.\n{}",
        key.unwrap_or_default(),
        output::table(&headings, rows.collect())
    )
}
