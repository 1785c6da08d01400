//! Changes the registry in a draft: a copy of the metadata that is never stored.

use std::sync::Arc;

use super::{Schemas, Stored, is_bound};
use pilgrimage_metadata::{Catalog, View};
use pilgrimage_schema::registry::{Requested, Write};
use pilgrimage_schema::{Registry, RegistryConfig, RegistryError, SubjectName};

impl Schemas {
    /// Changes a subject's configuration in `draft`.
    pub async fn try_config(
        &self,
        draft: &mut View,
        subject: SubjectName,
        config: RegistryConfig,
    ) -> Result<(), RegistryError> {
        self.try_edit(draft, move |catalog| {
            let (writes, ()) = Registry(&Stored(catalog)).set_config(&subject, config)?;
            Ok(writes)
        })
        .await
    }

    /// Registers a schema in `draft`.
    pub async fn try_register(
        &self,
        draft: &mut View,
        request: Requested,
    ) -> Result<(), RegistryError> {
        self.try_edit(draft, move |catalog| {
            let stored = Stored(catalog);
            let registry = Registry(&stored);
            // The cache is bypassed, because a draft's references may mean other schemas than the real ones will.
            let load = |context: &str, id: u32| registry.load(context, id).map(|it| Arc::new(it.0));
            let (writes, _) = registry.register(&request, &load)?;
            Ok(writes)
        })
        .await
    }

    /// Soft-deletes one version in `draft`, or with none the whole subject.
    pub async fn try_delete(
        &self,
        draft: &mut View,
        subject: SubjectName,
        version: Option<u32>,
    ) -> Result<(), RegistryError> {
        self.try_edit(draft, move |catalog| {
            let (stored, bound) = (Stored(catalog), is_bound(catalog, &subject));
            let registry = Registry(&stored);
            Ok(match version {
                Some(it) => {
                    registry
                        .delete_version(&subject, it.into(), false, bound)?
                        .0
                }
                None => registry.delete_subject(&subject, false, bound)?.0,
            })
        })
        .await
    }

    async fn try_edit(
        &self,
        draft: &mut View,
        decide: impl FnOnce(&Catalog) -> Result<Vec<Write>, RegistryError> + Send + 'static,
    ) -> Result<(), RegistryError> {
        let decided = self.schema_work(draft.catalog.clone(), move |catalog, _| decide(catalog));
        let writes = decided.await?;
        draft.catalog = draft.catalog.with_writes(writes);
        Ok(())
    }
}
