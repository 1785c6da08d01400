//! The files that get the signing secrets of new subscriptions.

use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use pilgrimage::types::Secret;
use tempfile::NamedTempFile;

use super::model::{Definitions, Kind, Mistake, mistake};
use super::plan::Step;
use crate::failure::Failure;
use crate::output;

const ROTATE: &str = "`pilgrimage subscription rotate-secret` prints a new one";

/// Where signing secrets go.
#[derive(Clone, Copy)]
pub(crate) struct SecretsOut<'a> {
    pub(crate) dir: Option<&'a Path>,
    /// Whether a new subscription is refused without a directory.
    pub(crate) is_required: bool,
    pub(crate) existing: ExistingSecret,
}

/// What happens if a secret's file exists.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExistingSecret {
    Refuse,
    Rename,
    Overwrite,
}

/// Gives a file a name that no other has, if it exists.
fn rename_existing(path: &Path) -> io::Result<()> {
    if path.symlink_metadata().is_ok() {
        let kept = path.with_extension(format!("secret.{}", uuid::Uuid::now_v7().simple()));
        std::fs::rename(path, &kept)?;
        output::warn(&format!(
            "the earlier {} is kept as {}",
            path.display(),
            kept.display()
        ));
    }
    Ok(())
}

fn generates_secret(step: &Step) -> bool {
    step.create && step.kind == Kind::Subscription && !step.body.contains_key("secret")
}

impl SecretsOut<'_> {
    fn path(self, step: &Step) -> Option<PathBuf> {
        Some(self.dir?.join(format!("{}.secret", step.name)))
    }

    /// Says which secrets of these steps could not be stored.
    pub(super) fn check(
        self,
        definitions: &Definitions,
        steps: &[Step],
    ) -> Result<Vec<Mistake>, Failure> {
        let mut mistakes = Vec::new();
        for step in steps.iter().filter(|it| generates_secret(it)) {
            let why = match self.path(step) {
                None if self.is_required => {
                    "name a directory for its signing secret with --secrets-out".to_owned()
                }
                // It may be the only copy of another cluster's secret.
                Some(path)
                    if self.existing == ExistingSecret::Refuse
                        && path.symlink_metadata().is_ok() =>
                {
                    format!(
                        "{} exists: move it, name another --secrets-out, or add --overwrite-secrets",
                        path.display()
                    )
                }
                _ => {
                    self.prepare(step)?;
                    continue;
                }
            };
            mistakes.push(mistake(definitions, &step.id(), "", &why));
        }
        Ok(mistakes)
    }

    /// A new file that only its owner can read, if the step needs one.
    pub(super) fn prepare(self, step: &Step) -> Result<Option<NamedTempFile>, Failure> {
        let Some(dir) = self.dir.filter(|_| generates_secret(step)) else {
            return Ok(None);
        };
        let created = std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(dir);
        let file = created.and_then(|()| NamedTempFile::new_in(dir)).map(Some);
        file.map_err(|error| Failure::usage(format!("--secrets-out {}: {error}", dir.display())))
    }

    pub(super) fn store(
        self,
        step: &Step,
        file: Option<NamedTempFile>,
        secret: &Secret,
    ) -> Result<(), Failure> {
        if !generates_secret(step) {
            return Ok(());
        }
        let name = &step.name;
        let Some((mut file, path)) = file.zip(self.path(step)) else {
            output::warn(&format!(
                "without --secrets-out, the signing secret of {name} is not written; {ROTATE}"
            ));
            return Ok(());
        };
        let written =
            writeln!(file, "{}", secret.expose()).and_then(|()| file.as_file().sync_all());
        let stored = written.and_then(|()| {
            let moved = match self.existing {
                ExistingSecret::Refuse => file.persist_noclobber(path),
                ExistingSecret::Rename => {
                    rename_existing(&path)?;
                    file.persist_noclobber(path)
                }
                ExistingSecret::Overwrite => file.persist(path),
            };
            moved.map(drop).map_err(|it| it.error)
        });
        stored.map_err(|error| {
            Failure::failed(format!("write the signing secret of {name}: {error}")).hint(ROTATE)
        })
    }
}
