//! Sources in the catalog. Their secrets are encrypted with the key of the subscriptions' secrets.

use std::future::ready;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::settings::Settings;
use crate::{Result, SourceError, Sources};
use pilgrimage_core::record::seal::random;
use pilgrimage_core::types::memory::cost;
use pilgrimage_core::types::{Code, GroupName, Secret, Timestamp, TopicName};
use pilgrimage_messaging::auth::Owner;
use pilgrimage_messaging::objects::EntryCost;
use pilgrimage_metadata::Catalog;
use pilgrimage_metadata::data_keys::{STATE, SUBSCRIPTION_KEY};
use pilgrimage_node::node::Node;

/// What the keys of the definitions start with.
const PREFIX: &str = "source/name/";
/// The entry that every change of a source replaces.
const REVISION: &str = "source/revision";
pub(crate) const COST: EntryCost = EntryCost {
    bytes: cost::SOURCE,
    ..EntryCost::new("a source", |key| key.starts_with(PREFIX))
};

/// A source as it is stored.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Definition {
    pub(crate) name: GroupName,
    /// Random and never shown. A later source of the same name has another.
    pub(crate) id: u64,
    pub(crate) topic: TopicName,
    pub(crate) settings: Settings,
    pub(crate) owner: Option<Owner>,
    pub(crate) created_at: Timestamp,
    pub(crate) saved_at: Timestamp,
    pub(crate) secret_count: usize,
    pub(crate) secrets: StoredSecrets,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum StoredSecrets {
    Plain(Vec<Secret>),
    Encrypted(String),
}

impl Definition {
    pub(crate) fn open_secrets(&self, node: &Node, catalog: &Catalog) -> Result<Vec<Secret>> {
        let decrypt = |text: &str| -> Option<Vec<Secret>> {
            let json = node
                .secrets_key(catalog)?
                .open(text, &key_of(self.name.as_str()))?;
            serde_json::from_slice(json.as_slice()).ok()
        };
        match &self.secrets {
            StoredSecrets::Plain(secrets) => Ok(secrets.clone()),
            StoredSecrets::Encrypted(text) => {
                decrypt(text).ok_or_else(|| unreadable(self.name.as_str()))
            }
        }
    }

    /// The text to store, with the secrets encrypted if encryption is on.
    fn text(&self, node: &Node, catalog: &Catalog) -> Option<Arc<str>> {
        let mut stored = self.clone();
        if let StoredSecrets::Plain(secrets) = &self.secrets
            && catalog.get(SUBSCRIPTION_KEY).is_some()
        {
            let (key, json) = (
                node.secrets_key(catalog)?,
                serde_json::to_vec(secrets).ok()?,
            );
            stored.secrets =
                StoredSecrets::Encrypted(key.wrap(None, &json, &key_of(self.name.as_str()))?);
        }
        serde_json::to_string(&stored).ok().map(Arc::from)
    }
}

impl Sources {
    /// The id of the API key and the name of each source that writes with a key.
    pub fn api_key_uses(&self) -> Vec<(String, GroupName)> {
        let catalog = self.node.store().catalog();
        let all = names(&catalog).filter_map(|name| existing(&catalog, name).ok());
        all.filter_map(|it| Some((it.owner?.api_key?, it.name)))
            .collect()
    }
}

/// The error never quotes the entry, which holds the secrets.
pub(crate) fn unreadable(name: &str) -> SourceError {
    let detail = format!("source {name} cannot be read from the metadata");
    SourceError::Failed(Code::Internal, detail)
}

pub(crate) fn key_of(name: &str) -> String {
    [PREFIX, name].concat()
}

pub(crate) fn random_id() -> u64 {
    u64::from_le_bytes(random())
}

/// The names of all sources, in order.
pub(crate) fn names(catalog: &Catalog) -> impl Iterator<Item = &str> {
    catalog.under(PREFIX).map(|(key, _)| &key[PREFIX.len()..])
}

pub(crate) fn find(catalog: &Catalog, name: &str) -> Result<Option<Definition>> {
    let text = catalog.get(&key_of(name));
    let parsed = text.map(|text| serde_json::from_str(text)).transpose();
    parsed.map_err(|_| unreadable(name))
}

pub(crate) fn existing(catalog: &Catalog, name: &str) -> Result<Definition> {
    find(catalog, name)?.ok_or_else(|| {
        SourceError::Failed(Code::GroupNotFound, format!("there is no source {name}"))
    })
}

/// The latest catalog. Without a controller it may be outdated, and is returned only if it has this source.
pub(crate) async fn catalog_for(node: &Node, name: &str) -> Result<Arc<Catalog>> {
    let (catalog, is_confirmed) = node.confirmed_catalog().await;
    if !is_confirmed && catalog.get(&key_of(name)).is_none() {
        let detail = "cannot read the source: there is no controller";
        return Err(SourceError::Failed(Code::NotReady, detail.into()));
    }
    Ok(catalog)
}

/// Stores and returns the definition that `decide` returns, or deletes the source if it returns none.
pub(crate) async fn write(
    sources: &Sources,
    name: &str,
    decide: impl Fn(&Catalog) -> Result<Option<Definition>>,
) -> Result<Option<Definition>> {
    let _permit = sources.editing.acquire().await;
    let node = &sources.node;
    node.create_secrets_key()
        .await
        .map_err(|it| SourceError::Failed(it.code(), it.to_string()))?;
    let edit = |catalog: &Catalog| -> Result<_> {
        let definition = decide(catalog)?;
        let text = definition
            .as_ref()
            .map(|it| it.text(node, catalog).ok_or_else(|| unreadable(name)));
        let revision = Arc::<str>::from(format!("\"{}\"", random_id()));
        let writes = vec![
            (key_of(name), text.transpose()?),
            (REVISION.to_owned(), Some(revision)),
        ];
        Ok((writes, definition))
    };
    let edit = |catalog: Arc<Catalog>| ready(edit(&catalog));
    node.edit_catalog(REVISION, edit).await
}

/// The sources whose secrets were stored before encryption was switched on.
fn exposed(sources: &Sources) -> Vec<String> {
    let catalog = sources.node.store().catalog();
    if catalog.get(STATE).is_none() {
        return Vec::new();
    }
    let all =
        names(&catalog).filter_map(|name| sources.table.load(&sources.node, name).ok().flatten());
    let plain = all.filter(|it| matches!(it.definition.secrets, StoredSecrets::Plain(_)));
    plain.map(|it| it.definition.name.to_string()).collect()
}

pub(crate) async fn encrypt_plain_secrets(sources: &Sources) -> Result<()> {
    for name in exposed(sources) {
        let unchanged = |catalog: &Catalog| find(catalog, &name);
        write(sources, &name, unchanged).await?;
    }
    Ok(())
}
