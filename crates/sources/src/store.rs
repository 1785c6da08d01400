//! Sources in the catalog.

use serde::{Deserialize, Serialize};

use crate::former::Former;
use crate::settings::Settings;
use crate::{Result, SourceError, Sources};
use pilgrimage_core::record::seal::random;
use pilgrimage_core::types::memory::cost;
use pilgrimage_core::types::{Code, GroupName, Secret, Timestamp, TopicName};
use pilgrimage_messaging::auth::Owner;
use pilgrimage_messaging::definitions::{Owned, Protected};
use pilgrimage_messaging::objects::EntryCost;
use pilgrimage_metadata::Catalog;
use pilgrimage_metadata::data_keys::STATE;

pub(crate) const COST: EntryCost = EntryCost {
    bytes: cost::SOURCE,
    ..EntryCost::new("a source", |key| key.starts_with(Definition::PREFIX))
};

/// A source as it is stored.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Definition {
    pub(crate) name: GroupName,
    /// Random and never shown. A later source of the same name has another.
    pub(crate) id: u64,
    pub(crate) topic: TopicName,
    pub(crate) settings: Settings,
    /// An older node ignores them, and then recognises only what the present settings have stored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) former: Vec<Former>,
    pub(crate) owner: Option<Owner>,
    pub(crate) created_at: Timestamp,
    pub(crate) saved_at: Timestamp,
    pub(crate) secret_count: usize,
    pub(crate) secrets: Protected<Vec<Secret>>,
}

impl Owned for Definition {
    type Error = SourceError;
    type Secrets = Vec<Secret>;
    const NOUN: &'static str = "source";
    const PREFIX: &'static str = "source/name/";
    const GUARD: &'static str = "source/revision";

    fn failed(code: Code, detail: String) -> SourceError {
        SourceError::Failed(code, detail)
    }

    fn name(&self) -> &GroupName {
        &self.name
    }

    fn owner(&self) -> Option<&Owner> {
        self.owner.as_ref()
    }

    fn protected(&self) -> &Protected<Vec<Secret>> {
        &self.secrets
    }

    fn protected_mut(&mut self) -> &mut Protected<Vec<Secret>> {
        &mut self.secrets
    }

    fn audit_detail(&self) -> String {
        format!("topic {}", self.topic)
    }
}

impl Sources {
    /// The id of the API key and the name of each source that writes with a key.
    pub fn api_key_uses(&self) -> Vec<(String, GroupName)> {
        self.definitions.api_key_uses()
    }
}

pub(crate) fn random_id() -> u64 {
    u64::from_le_bytes(random())
}

/// The names of all sources, in order.
pub(crate) fn names(catalog: &Catalog) -> impl Iterator<Item = &str> {
    Definition::entries(catalog).map(|(name, _)| name)
}

/// The sources whose secrets were stored before encryption was switched on.
fn exposed(sources: &Sources) -> Vec<String> {
    let catalog = sources.node.store().catalog();
    if catalog.get(STATE).is_none() {
        return Vec::new();
    }
    let all =
        names(&catalog).filter_map(|name| sources.table.load(&sources.node, name).ok().flatten());
    let plain = all.filter(|it| it.definition.secrets.is_exposed(&catalog));
    plain.map(|it| it.definition.name.to_string()).collect()
}

pub(crate) async fn encrypt_plain_secrets(sources: &Sources) -> Result<()> {
    for name in exposed(sources) {
        let unchanged = |catalog: &Catalog| Definition::existing(catalog, &name);
        sources.definitions.put(unchanged).await?;
    }
    Ok(())
}
