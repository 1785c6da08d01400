//! Files in the user's configuration directory, which only the user can read.

use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use crate::failure::Failure;

/// `PILGRIMAGE_CONFIG_DIR`, else `$XDG_CONFIG_HOME/pilgrimage`, else `~/.config/pilgrimage`.
fn dir() -> Option<PathBuf> {
    let var = |name| {
        std::env::var_os(name)
            .filter(|value| !value.is_empty())
            .map(PathBuf::from)
    };
    var("PILGRIMAGE_CONFIG_DIR")
        .or_else(|| var("XDG_CONFIG_HOME").map(|dir| dir.join("pilgrimage")))
        .or_else(|| var("HOME").map(|dir| dir.join(".config/pilgrimage")))
}

/// Whether the file is there. It is not in a directory that cannot be entered, such as another user's home.
pub(crate) fn exists(name: &str) -> bool {
    dir().is_some_and(|dir| dir.join(name).exists())
}

/// A file's path and contents, if it exists.
pub(crate) fn read(name: &str) -> Result<Option<(PathBuf, Vec<u8>)>, Failure> {
    let Some(path) = dir().map(|dir| dir.join(name)) else {
        return Ok(None);
    };
    match std::fs::read(&path).and_then(pilgrimage_core::text_file::decode) {
        Ok(text) => Ok(Some((path, text.into_bytes()))),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Failure::failed(format!("read {}: {error}", path.display()))),
    }
}

/// Replaces a file atomically, with mode 0600.
pub(crate) fn write(name: &str, text: &[u8]) -> Result<(), Failure> {
    let dir = dir().ok_or_else(|| {
        Failure::failed(format!("there is no home directory to store {name} in"))
            .hint("set PILGRIMAGE_CONFIG_DIR")
    })?;
    let path = dir.join(name);
    let write = || {
        std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&dir)?;
        // tempfile creates it with mode 0600.
        let mut new = tempfile::NamedTempFile::new_in(&dir)?;
        new.write_all(text)?;
        new.as_file().sync_all()?;
        new.persist(&path)?;
        Ok(())
    };
    write().map_err(|error: std::io::Error| {
        Failure::failed(format!("write {}: {error}", path.display()))
    })
}
