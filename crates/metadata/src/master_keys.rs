//! Master keys: their file, and wrapping other secrets with them.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;

use pilgrimage_core::record::seal::{SealingKey, derive, random};
use pilgrimage_core::types::{Code, Secret};

const MAX_KEYS: usize = MasterKeys::MAX_PER_FILE;
const SALT_LEN: usize = 16;

/// Why keys could not be read or changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
pub struct EncryptionError {
    code: Code,
    detail: String,
}

impl EncryptionError {
    /// An error with this code.
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        let detail = detail.into();
        Self { code, detail }
    }

    /// The keys or the cluster are not in a state that allows this.
    pub fn conflict(detail: impl Into<String>) -> Self {
        Self::new(Code::Conflict, detail)
    }

    /// The code on the wire.
    pub fn code(&self) -> Code {
        self.code
    }
}

#[derive(Clone)]
struct MasterKey {
    /// Names the key without revealing it.
    id: String,
    secret: Zeroizing<[u8; 32]>,
}

impl MasterKey {
    fn new(secret: [u8; 32]) -> Self {
        let secret = Zeroizing::new(secret);
        let hash = derive(&secret, &[b"pilgrimage/master-id/1"]);
        let id = hex::encode(&hash[..8]);
        Self { id, secret }
    }

    /// Each value has its own key, so there is no limit on how many are wrapped.
    fn sealing_key(&self, salt: &[u8; SALT_LEN]) -> SealingKey {
        SealingKey::from_bytes(*derive(&self.secret, &[b"pilgrimage/wrap/1", salt]))
    }
}

/// The master key of a node. While it is being replaced there are several, the newest last. `Debug` shows only
/// their ids. See `encryption` in the manual.
#[derive(Clone)]
pub struct MasterKeys {
    /// Never empty.
    keys: Vec<MasterKey>,
    file: Option<PathBuf>,
}

impl std::fmt::Debug for MasterKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "MasterKeys({})", self.ids().join(", "))
    }
}

impl MasterKeys {
    /// Most keys in a file.
    pub const MAX_PER_FILE: usize = 8;

    /// A new key from the operating system's randomness.
    pub fn generate() -> Self {
        Self::from_bytes(random())
    }

    /// The key of these bytes, which must be random.
    pub fn from_bytes(key: [u8; 32]) -> Self {
        Self {
            keys: vec![MasterKey::new(key)],
            file: None,
        }
    }

    /// These keys, followed by newer ones.
    #[must_use]
    pub fn followed_by(mut self, newer: Self) -> Self {
        self.keys.extend(newer.keys);
        self.file = None;
        self
    }

    /// Reads a file with one key in base64 on each line. A broker reads it again when the master key is
    /// replaced. Blocking.
    ///
    /// # Errors
    /// If the file cannot be read, or holds anything else.
    pub fn read(path: impl AsRef<Path>) -> Result<Self, EncryptionError> {
        let path = path.as_ref();
        let failed = |why: String| {
            EncryptionError::conflict(format!("master key file {}: {why}", path.display()))
        };
        let text =
            pilgrimage_core::text_file::read(path).map_err(|error| failed(error.to_string()))?;
        Ok(Self {
            keys: parse(Zeroizing::new(text).as_bytes()).map_err(failed)?,
            file: Some(std::path::absolute(path).unwrap_or_else(|_| path.to_owned())),
        })
    }

    /// The text of a file with these keys.
    pub fn to_text(&self) -> Secret {
        let lines = self
            .keys
            .iter()
            .map(|key| STANDARD.encode(*key.secret) + "\n");
        lines.collect::<String>().into()
    }

    /// The ids of the keys, the newest last. An id is no secret.
    pub fn ids(&self) -> Vec<String> {
        self.keys.iter().map(|key| key.id.clone()).collect()
    }

    /// The file that the keys were read from.
    pub fn file(&self) -> Option<&Path> {
        self.file.as_deref()
    }

    /// Refuses a key file inside `storage`, where every copy of the data would include it.
    pub fn check_outside(&self, storage: &Path) -> Result<(), EncryptionError> {
        let file = self.file().and_then(|file| file.canonicalize().ok());
        match file.zip(storage.canonicalize().ok()) {
            Some((file, storage)) if file.starts_with(&storage) => {
                Err(EncryptionError::conflict(format!(
                    "the master key file {} is inside the storage directory: keep it on another disk",
                    file.display()
                )))
            }
            _ => Ok(()),
        }
    }

    /// The key file, if every local user may read it.
    pub fn exposed_file(&self) -> Option<&Path> {
        let is_exposed = |file: &&Path| {
            std::fs::metadata(file).is_ok_and(|found| found.permissions().mode() & 0o004 != 0)
        };
        self.file().filter(is_exposed)
    }

    /// Encrypts `value` under the key with this id, or else the newest, into the JSON string `"ID:BASE64"`.
    /// None if there is no such key.
    pub fn wrap(&self, id: Option<&str>, value: &[u8], context: &str) -> Option<String> {
        let mut keys = self.keys.iter();
        let key = keys.rfind(|key| id.is_none_or(|id| id == key.id))?;
        let salt = random();
        let encrypted = key.sealing_key(&salt).seal(value, context.as_bytes());
        let text = STANDARD.encode([&salt[..], &encrypted.ok()?].concat());
        Some(format!("\"{}:{text}\"", key.id))
    }

    /// The value that [`wrap`](Self::wrap) was given with the same `context`.
    pub fn open(&self, wrapped: &str, context: &str) -> Option<Zeroizing<Vec<u8>>> {
        let (id, text) = split_wrapped(wrapped)?;
        let key = self.keys.iter().find(|key| key.id == id)?;
        let bytes = STANDARD.decode(text).ok()?;
        let (salt, encrypted) = bytes.split_first_chunk::<SALT_LEN>()?;
        let value = key.sealing_key(salt).open(encrypted, context.as_bytes());
        value.ok().map(Zeroizing::new)
    }
}

/// The master key's id and the base64 text of a wrapped value.
pub(super) fn split_wrapped(wrapped: &str) -> Option<(&str, &str)> {
    wrapped
        .strip_prefix('"')?
        .strip_suffix('"')?
        .split_once(':')
}

/// Its errors never quote the text.
fn parse(text: &[u8]) -> Result<Vec<MasterKey>, String> {
    const ADVICE: &str = "`pilgrimage keys generate` writes a key file";
    let mut keys = Vec::new();
    for (line, number) in text.split(|byte| *byte == b'\n').zip(1..) {
        if line.trim_ascii().is_empty() {
            continue;
        }
        let bytes = Zeroizing::new(STANDARD.decode(line.trim_ascii()).unwrap_or_default());
        let secret = <[u8; 32]>::try_from(bytes.as_slice())
            .map_err(|_| format!("line {number} is not 32 bytes in base64; {ADVICE}"))?;
        keys.push(MasterKey::new(secret));
    }
    match keys.len() {
        0 => Err(format!("it is empty; {ADVICE}")),
        1..=MAX_KEYS => Ok(keys),
        _ => Err(format!("it has more than {MAX_KEYS} keys; remove old ones")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrapped_value_opens_only_with_its_master_key_and_context() {
        let (old, new) = (MasterKeys::generate(), MasterKeys::generate());
        let both = old.clone().followed_by(new.clone());
        let wrapped = both.wrap(None, b"secret", "a").unwrap();
        assert_eq!(**new.open(&wrapped, "a").unwrap(), *b"secret");
        assert!(new.open(&wrapped, "b").is_none() && old.open(&wrapped, "a").is_none());
        let wrapped = both.wrap(Some(&old.ids()[0]), b"secret", "a").unwrap();
        assert!(old.open(&wrapped, "a").is_some() && new.open(&wrapped, "a").is_none());
    }

    #[test]
    fn a_file_may_have_blank_lines_and_crlf_and_nothing_else_beside_keys() {
        let keys = MasterKeys::generate().followed_by(MasterKeys::generate());
        let text = keys.to_text().expose().replace('\n', " \r\n\r\n");
        let parsed = parse(text.as_bytes()).unwrap();
        assert!(parsed.into_iter().map(|key| key.id).eq(keys.ids()));
        for (text, why) in [
            (format!("{text}hunter2"), "line 5 is not"),
            ("\n".to_owned(), "empty"),
            (text.repeat(5), "more than 8"),
        ] {
            let error = parse(text.as_bytes()).err().unwrap();
            assert!(error.contains(why) && !error.contains("hunter2"), "{error}");
        }
    }
}
