//! Dry runs for sources.

use super::{Trial, Tried};
use crate::codec::settings::patch;
use crate::error::in_field;
use pilgrimage_api::v1::SourceSettings;
use pilgrimage_core::types::GroupName;

impl Trial {
    pub(super) async fn put_source(&mut self, name: &str, body: &[u8]) -> Tried {
        let (name, given): (GroupName, SourceSettings) = (name.parse()?, patch(body)?);
        let sources = self.app.sources.as_user(self.caller.user());
        let topic = sources.check_put(&name, &given).await?;
        self.use_topic(&topic).await.map_err(in_field("topic"))
    }

    pub(super) async fn delete_source(&self, name: &str) -> Tried {
        let name: GroupName = name.parse()?;
        let sources = self.app.sources.as_user(self.caller.user());
        Ok(sources.check_delete(&name).await?)
    }

    pub(super) async fn compare_source(&mut self, name: &str, body: &[u8]) -> Tried {
        let (name, given): (GroupName, SourceSettings) = (name.parse()?, patch(body)?);
        let sources = self.app.sources.as_user(self.caller.user());
        self.result = sources.compare(&name, &given).await?;
        Ok(())
    }
}
