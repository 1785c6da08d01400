//! All settings of a node: those of [`Options`], and the later ones beside them.

use std::path::Path;

use serde::Deserialize;
use toml::Spanned;
use toml::de::{DeTable, Deserializer};

use super::{Config, ConfigError, Options};

/// All settings as they were given; an absent one has its default. In the file they stand side by side.
#[derive(Debug, Clone, Default, Deserialize)]
#[non_exhaustive]
pub struct NodeOptions {
    /// Listener, storage, topics and cluster.
    #[serde(skip)]
    pub base: Options,
    /// Founds a cluster only when this many nodes, this one and those of `join`, all confirm that they have none.
    pub bootstrap_expect: Option<u32>,
}

/// The keys of the file that are not those of [`Options`].
const OWN_KEYS: &[&str] = &["bootstrap_expect"];

impl NodeOptions {
    fn over(self, below: Self) -> Self {
        Self {
            base: self.base.over(below.base),
            bootstrap_expect: self.bootstrap_expect.or(below.bootstrap_expect),
        }
    }

    fn read(path: &Path) -> Result<Self, ConfigError> {
        let text = std::fs::read_to_string(path).map_err(|source| ConfigError::Read {
            path: path.to_owned(),
            source,
        })?;
        Self::parse(&text).map_err(|mut source| {
            source.set_input(Some(&text));
            ConfigError::Parse {
                path: path.to_owned(),
                source: Box::new(source),
            }
        })
    }

    fn parse(text: &str) -> Result<Self, toml::de::Error> {
        let table = DeTable::parse(text)?;
        let span = table.span();
        let (own, base): (DeTable<'_>, DeTable<'_>) = table
            .into_inner()
            .into_iter()
            .partition(|(key, _)| OWN_KEYS.contains(&key.get_ref().as_ref()));
        let reader = |table| Deserializer::from(Spanned::new(span.clone(), table));
        Ok(Self {
            base: Options::deserialize(reader(base))?,
            ..Self::deserialize(reader(own))?
        })
    }
}

/// A complete, valid configuration of a node.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct NodeConfig {
    /// Listener, storage, topics and cluster.
    pub base: Config,
    /// See [`NodeOptions::bootstrap_expect`].
    pub bootstrap_expect: Option<u32>,
}

impl NodeConfig {
    /// The configuration that `options`, and below them the file, ask for.
    ///
    /// # Errors
    /// The first setting that is not valid.
    pub fn load(options: NodeOptions, file: Option<&Path>) -> Result<Self, ConfigError> {
        let below = file.map(NodeOptions::read).transpose()?;
        let options = options.over(below.unwrap_or_default());
        Ok(Self {
            base: Config::new(options.base)?,
            bootstrap_expect: options.bootstrap_expect,
        })
    }
}

impl From<Config> for NodeConfig {
    fn from(base: Config) -> Self {
        Self {
            base,
            bootstrap_expect: None,
        }
    }
}
