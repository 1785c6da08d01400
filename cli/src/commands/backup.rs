//! `backup` and `restore`: a copy of a running cluster in a directory, and a node's storage made from it.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use indicatif::ProgressBar;
use pilgrimage::api::v1::archive::is_restore_point;
use pilgrimage::broker::{MasterKeys, restore_backup};
use pilgrimage::client::BackupDownload;
use pilgrimage::server;
use pilgrimage::types::TopicName;
use serde_json::json;

use crate::commands::produce::progress;
use crate::commands::start::absolute;
use crate::connection::target::Target;
use crate::failure::Failure;
use crate::output::{Output, bytes, span};

/// Take a consistent backup of a running cluster: records, groups, schemas, users and settings.
#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    /// The directory to write; it must be empty or absent.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

/// Make the data directory of a single node from a backup. Other nodes can join it afterwards.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// The directory that `pilgrimage backup` wrote.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// The data directory to make; it must be empty or absent.
    #[arg(
        long,
        short,
        value_name = "DATA",
        env = "PILGRIMAGE_STORAGE",
        hide_env_values = true
    )]
    storage: PathBuf,
    /// The master key, if the cluster was encrypted.
    #[arg(
        long,
        value_name = "FILE",
        env = "PILGRIMAGE_MASTER_KEY_FILE",
        hide_env_values = true
    )]
    master_key_file: Option<PathBuf>,
}

/// Runs `backup`.
pub(crate) async fn backup(
    args: BackupArgs,
    target: &Target,
    output: Output,
) -> Result<(), Failure> {
    let (root, shown) = (absolute(&args.directory), args.directory.display());
    check_empty(&root)?;
    let download = target.client()?.backup().await?;
    let mut directory = Directory::create(&root).map_err(failed_at(&root))?;
    let bar = progress(false, Some(download.estimated_bytes()));
    let saved = tokio::select! {
        saved = save(download, &mut directory, &bar) => saved,
        () = server::interrupted() => Err(Failure::failed("interrupted")),
    };
    bar.finish_and_clear();
    let (files, size) = saved.map_err(|cause| {
        let message = format!("the backup in {shown} is incomplete: {}", cause.message);
        Failure::failed(message).hint("it cannot be restored; delete it and take another")
    })?;
    let done = json!({"directory": root.to_string_lossy(), "files": files, "bytes": size});
    output.one(&done, || {
        format!("backup complete: {} in {shown}", bytes(size))
    })
}

/// Returns the number of files and their size.
async fn save(
    mut download: BackupDownload,
    directory: &mut Directory,
    bar: &ProgressBar,
) -> Result<(u64, u64), Failure> {
    let (mut files, mut size) = (0, 0);
    while let Some((path, contents)) = download.next_file().await? {
        tokio::task::block_in_place(|| directory.write(&path, &contents))
            .map_err(failed_at(&directory.root.join(&path)))?;
        (files, size) = (files + 1, size + contents.len() as u64);
        bar.set_length(download.estimated_bytes().max(size));
        bar.set_position(size);
    }
    Ok((files, size))
}

fn failed_at(path: &Path) -> impl Fn(io::Error) -> Failure {
    move |error| Failure::failed(format!("{}: {error}", path.display()))
}

fn check_empty(path: &Path) -> Result<(), Failure> {
    match fs::read_dir(path).map(|mut entries| entries.next()) {
        Ok(None) => Ok(()),
        Ok(Some(_)) => Err(Failure::failed(format!("{} is not empty", path.display()))
            .hint("each backup needs a directory of its own")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(failed_at(path)(error)),
    }
}

/// The directory of a backup. Only its owner can read it, because it has records and password hashes.
struct Directory {
    root: PathBuf,
    /// The directories whose new entries are not flushed yet.
    unflushed: BTreeSet<PathBuf>,
}

impl Directory {
    /// `root` is absolute.
    fn create(root: &Path) -> io::Result<Self> {
        let mut directory = Self {
            root: root.to_owned(),
            unflushed: BTreeSet::new(),
        };
        directory.make(root)?;
        // It may have existed. A mount point of another user stays as it is; what is inside is private all the same.
        let _ = fs::set_permissions(root, Permissions::from_mode(0o700));
        Ok(directory)
    }

    fn make(&mut self, directory: &Path) -> io::Result<()> {
        let absent = directory.ancestors().take_while(|path| !path.exists());
        let parents = absent.filter_map(Path::parent);
        self.unflushed.extend(parents.map(Path::to_owned));
        let mut builder = DirBuilder::new();
        builder.recursive(true).mode(0o700).create(directory)
    }

    /// Writes a new file. Everything else is durable before the restore point exists, so that a power cut cannot
    /// leave an incomplete backup that has one.
    fn write(&mut self, name: &str, contents: &[u8]) -> io::Result<()> {
        if is_restore_point(name) {
            self.flush()?;
        }
        let path = self.root.join(name);
        if let Some(parent) = path.parent() {
            self.make(parent)?;
            self.unflushed.insert(parent.to_owned());
        }
        let mut options = OpenOptions::new();
        let mut file = options
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)?;
        file.write_all(contents)?;
        file.sync_all()?;
        if is_restore_point(name) {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        let mut directories = std::mem::take(&mut self.unflushed).into_iter();
        directories.try_for_each(|path| File::open(path)?.sync_all())
    }
}

/// Runs `restore`.
pub(crate) async fn restore(args: RestoreArgs, output: Output) -> Result<(), Failure> {
    let keys = args.master_key_file.as_ref().map(MasterKeys::read);
    let keys = keys.transpose()?;
    if let Some(keys) = &keys {
        keys.check_outside(&args.storage)?;
    }
    let bar = progress(false, Some(0));
    let report = |done, total| {
        bar.set_length(total);
        bar.set_position(done);
    };
    let restored = restore_backup(&args.directory, &args.storage, keys, report).await;
    bar.finish_and_clear();
    let restored = restored.map_err(|error| Failure::failed(error.to_string()))?;
    let taken_at = restored.taken_at.rfc3339();
    let done = json!({
        "storage": absolute(&args.storage).to_string_lossy(),
        "taken_at": taken_at,
        "topics": restored.topics,
        "bytes": restored.bytes,
        "was_secured": restored.was_secured,
        "expiring": Vec::from_iter(restored.expiring.iter().map(|(topic, after)| {
            json!({"topic": topic, "after_ms": after.as_millis() as u64})
        })),
    });
    output.one(&done, || {
        let key = args.master_key_file.as_ref();
        let key = key.map(|file| format!(" --master-key-file {}", file.display()));
        format!(
            "restored the backup of {taken_at}: {} {}, {}\n{}start it with: pilgrimage start --storage {}{}{}",
            restored.topics,
            if restored.topics == 1 { "topic" } else { "topics" },
            bytes(restored.bytes),
            expiry_warning(&restored.expiring).unwrap_or_default(),
            args.storage.display(),
            key.unwrap_or_default(),
            if restored.was_secured { " --auth" } else { "" }
        )
    })
}

/// What retention is about to delete, when, and how to keep it.
fn expiry_warning(expiring: &[(TopicName, Duration)]) -> Option<String> {
    let (first, after) = expiring.first()?;
    let topics = || expiring.iter().map(|(topic, _)| topic);
    let names: Vec<_> = topics().map(TopicName::as_str).collect();
    Some(format!(
        "warning: retention is about to delete records of: {}\n  \
         deletion by age is held for an hour of running time; the first records go {} after the start\n  \
         to keep them, raise each topic's retention before then: pilgrimage topic alter {} --retention none\n",
        names.join(", "),
        span(after.as_millis() as u64),
        topics().find(|topic| !topic.is_internal()).unwrap_or(first)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_is_private_and_overwrites_nothing() {
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("backups/monday");
        assert_eq!(check_empty(&root), Ok(()));
        let mut directory = Directory::create(&root).unwrap();
        assert_eq!(check_empty(&root), Ok(()));
        directory.write("topics/t/0/1.data", b"records").unwrap();
        directory.write("restore-points/1", b"point").unwrap();
        assert_eq!(directory.unflushed, BTreeSet::new());

        let mode = |path| fs::metadata(root.join(path)).unwrap().permissions().mode() & 0o777;
        let paths = ["", "topics/t", "topics/t/0/1.data", "restore-points/1"];
        assert_eq!(paths.map(mode), [0o700, 0o700, 0o600, 0o600]);
        let again = directory.write("restore-points/1", b"other").unwrap_err();
        assert_eq!(again.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read(root.join("restore-points/1")).unwrap(), b"point");
        let refused = check_empty(&root).unwrap_err();
        assert!(refused.message.ends_with("is not empty"), "{refused:?}");
    }
}
