//! Dry runs for sources.

use serde_json::json;

use super::{Trial, Tried};
use crate::codec::settings::patch;
use crate::error::{ApiError, in_field};
use pilgrimage_api::v1::{Loss, ObjectKind, SourceSettings, loss_rules};
use pilgrimage_core::types::{Code, GroupName};

impl Trial<'_> {
    pub(super) async fn put_source(&mut self, name: &str, body: &[u8]) -> Tried {
        let (name, given): (GroupName, SourceSettings) = (name.parse()?, patch(body)?);
        let sources = self.app.sources.as_user(self.caller.user());
        let topic = sources.check_put(&name, &given).await?;
        match sources.describe(&name).await.map_err(ApiError::from) {
            Ok(old) => {
                let before = json!({"key_from": old.key_from, "id_from": old.id_from});
                let (key_from, id_from) = (
                    given.key_from.or(old.key_from),
                    given.id_from.or(old.id_from),
                );
                let after = json!({"key_from": key_from, "id_from": id_from});
                self.result.losses = loss_rules::of_changes(ObjectKind::Source, &before, &after);
            }
            Err(error) if error.problem().code == Code::GroupNotFound => {}
            Err(error) => return Err(error),
        }
        self.use_topic(&topic).await.map_err(in_field("topic"))
    }

    pub(super) async fn delete_source(&mut self, name: &str) -> Tried {
        let name: GroupName = name.parse()?;
        let sources = self.app.sources.as_user(self.caller.user());
        sources.check_delete(&name).await?;
        let loss = loss_rules::of_deletion(ObjectKind::Source).map(Loss::new);
        self.result.losses.extend(loss);
        Ok(())
    }

    pub(super) async fn compare_source(&mut self, name: &str, body: &[u8]) -> Tried {
        let (name, given): (GroupName, SourceSettings) = (name.parse()?, patch(body)?);
        let sources = self.app.sources.as_user(self.caller.user());
        self.result = sources.compare(&name, &given).await?;
        Ok(())
    }
}
