//! Reads a `client.properties` of Java's client or of librdkafka.

mod jaas;
mod login;
mod oauth;
mod properties;
mod providers;
mod tls;

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::ClientConfig;

use crate::Address;
use crate::sasl::Login;
use properties::Property;
use providers::Providers;

/// Largest properties file or store.
const MAX_FILE_BYTES: u64 = 4 << 20;
const DEFAULT_CLIENT_ID: &str = "pilgrimage-mirror";

/// Why a `client.properties` cannot be used.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages explain the fields")]
pub enum SettingsError {
    /// The file itself cannot be read.
    #[error("cannot read {}: {cause}", file.display())]
    Read { file: PathBuf, cause: io::Error },
    /// A setting is missing, invalid or not supported. `problem` includes the remedy.
    #[error("{}: {setting} {problem}", file.display())]
    Setting {
        file: PathBuf,
        setting: &'static str,
        problem: String,
    },
}

/// What a `client.properties` says. Clones share it.
#[derive(Clone)]
pub struct Settings(pub(crate) Arc<Values>);

pub(crate) struct Values {
    bootstrap: Vec<Address>,
    pub(crate) client_id: String,
    pub(crate) tls: Option<Arc<ClientConfig>>,
    pub(crate) login: Option<Login>,
    unused: Vec<String>,
}

impl Settings {
    /// Reads the file and the stores that it names. Blocking.
    pub fn read(path: &Path) -> Result<Self, SettingsError> {
        let bytes = read_file(path).map_err(|cause| SettingsError::Read {
            file: path.into(),
            cause,
        })?;
        let mut source = Source::new(path, properties::parse(&bytes));
        source.providers = Providers::read(&mut source)?;
        let bootstrap = bootstrap(&mut source)?;
        let client_id = source.take(&["client.id"])?.map(|it| it.value);
        let protocol = source.take(&["security.protocol"])?;
        let protocol = protocol.map_or("PLAINTEXT".into(), |it| it.value.to_ascii_uppercase());
        let (has_sasl, has_tls) = match protocol.as_str() {
            "PLAINTEXT" => (false, false),
            "SSL" => (false, true),
            "SASL_PLAINTEXT" => (true, false),
            "SASL_SSL" => (true, true),
            _ => {
                let problem = "must be PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL";
                return Err(source.error("security.protocol", problem));
            }
        };
        let login = has_sasl.then(|| login::read(&mut source)).transpose()?;
        let tls = has_tls.then(|| tls::read(&mut source)).transpose()?;
        let mut left = Vec::from_iter(source.left.into_values());
        left.sort_by_key(|it| it.line);
        let explain = |Property { line, name, value }| {
            // A stray line may be part of a secret.
            let is_name = name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
                && (name.contains('.') || name.chars().all(|c| c.is_ascii_lowercase()))
                && !value.trim_matches('=').is_empty();
            let is_off =
                (name.starts_with("sasl.") && !has_sasl) || (name.starts_with("ssl.") && !has_tls);
            match (is_name, is_off) {
                (false, _) => format!("Line {line} of {} has no effect.", path.display()),
                (true, true) => format!(
                    "The setting {name} has no effect, because security.protocol is {protocol}."
                ),
                (true, false) => format!("The setting {name} has no effect on mirroring."),
            }
        };
        Ok(Self(Arc::new(Values {
            bootstrap,
            client_id: client_id.unwrap_or_else(|| DEFAULT_CLIENT_ID.into()),
            tls: tls.map(Arc::new),
            login,
            unused: left.into_iter().map(explain).collect(),
        })))
    }

    /// One sentence for each setting that has no effect. None contains a value.
    pub fn unused(&self) -> &[String] {
        &self.0.unused
    }

    /// The bootstrap servers. There is at least one.
    pub fn bootstrap(&self) -> &[Address] {
        &self.0.bootstrap
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings")
            .field("bootstrap", &self.0.bootstrap)
            .field("tls", &self.0.tls.is_some())
            .field("sasl", &self.0.login.as_ref().map(Login::mechanism))
            .finish_non_exhaustive()
    }
}

fn bootstrap(source: &mut Source<'_>) -> Result<Vec<Address>, SettingsError> {
    let list = source.take(&["bootstrap.servers", "metadata.broker.list"])?;
    let list = list.map(|it| it.value).unwrap_or_default();
    let entries = list.split([',', ' ', '\t']).filter(|it| !it.is_empty());
    let addresses: Option<Vec<_>> = entries.map(Address::parse).collect();
    let problem = "must list Kafka's brokers, as in bootstrap.servers=kafka-1:9092,kafka-2:9092";
    (addresses.filter(|it| !it.is_empty()))
        .ok_or_else(|| source.error("bootstrap.servers", problem))
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let length = File::open(path)?
        .take(MAX_FILE_BYTES + 1)
        .read_to_end(&mut bytes)?;
    match length as u64 <= MAX_FILE_BYTES {
        true => Ok(bytes),
        false => Err(io::Error::other("the file is larger than 4 MiB")),
    }
}

/// A class's name without its package. Programs that embed Kafka's client often move it to another one.
fn simple_name(class: &str) -> &str {
    class.rsplit_once('.').map_or(class, |it| it.1)
}

/// The file, with the properties that nothing has used yet.
struct Source<'a> {
    path: &'a Path,
    left: BTreeMap<String, Property>,
    providers: Providers,
}

struct Setting {
    name: &'static str,
    value: String,
}

impl<'a> Source<'a> {
    fn new(path: &'a Path, properties: impl IntoIterator<Item = Property>) -> Self {
        let named = properties.into_iter().map(|it| (it.name.clone(), it));
        Self {
            path,
            left: named.collect(),
            providers: Providers::default(),
        }
    }

    fn error(&self, setting: &'static str, problem: impl ToString) -> SettingsError {
        let (file, problem) = (self.path.into(), problem.to_string());
        SettingsError::Setting {
            file,
            setting,
            problem,
        }
    }

    /// Uses the first of these settings that has a value.
    fn take(&mut self, names: &[&'static str]) -> Result<Option<Setting>, SettingsError> {
        for &name in names {
            if let Some(value) = self.value(name)?.filter(|it| !it.is_empty()) {
                return Ok(Some(Setting { name, value }));
            }
        }
        Ok(None)
    }

    /// Uses a setting, even an empty one.
    fn value(&mut self, name: &'static str) -> Result<Option<String>, SettingsError> {
        let property = self.left.remove(name);
        let value = property.map(|it| self.providers.resolve(&it.value));
        value
            .transpose()
            .map_err(|problem| self.error(name, problem))
    }

    /// Fails if one of these settings is there, each of which plugs a Java class into the client.
    fn refuse_classes(&mut self, names: &[&'static str]) -> Result<(), SettingsError> {
        let problem = "names a Java class, which cannot run here; remove it if the login works without it, or else copy the topics with MirrorMaker 2";
        self.take(names)?
            .map_or(Ok(()), |it| Err(self.error(it.name, problem)))
    }
}
