//! Dry runs for users, API keys and ACLs.

use super::{Trial, Tried};
use crate::auth::accounts::secured;
use crate::codec::settings;
use crate::error::{ApiError, in_field};
use crate::extract::cut;
use pilgrimage_api::v1::{
    AclRule, Loss, ObjectKind, ObjectName, PlannedAction, PlannedChange, UserPatch,
};
use pilgrimage_core::auth::{ADMIN, AuthError, names};
use pilgrimage_core::types::Code;

fn stop(object: ObjectName) -> Option<Loss> {
    let kind = match object.kind {
        ObjectKind::Subscription => "subscription",
        ObjectKind::Schedule => "schedule",
        ObjectKind::Source => "source",
        _ => return None,
    };
    Some(Loss::new(format!("stops {kind} {}", object.name)).of_object(object))
}

fn planned(action: PlannedAction, kind: ObjectKind, name: &str) -> PlannedChange {
    PlannedChange::new(action, ObjectName::new(kind, name))
}

impl Trial<'_> {
    /// Notes what this change of a user or an ACL stops.
    async fn lose_rights(&mut self, change: PlannedChange) -> Tried {
        if !self.is_last {
            return Ok(());
        }
        let changes = [change];
        let found = self.app.impact(self.caller.user(), &changes).await;
        let impact = found.map_err(|it| ApiError::new(Code::NotReady, it.to_string()))?;
        for change in impact.changes {
            let keys = change.api_keys.len() as u64;
            let ended = Loss::new("ends its API keys").counting(Some(keys), "keys");
            self.result.losses.extend((keys != 0).then_some(ended));
            self.result
                .losses
                .extend(change.affects.into_iter().filter_map(stop));
        }
        Ok(())
    }

    pub(super) async fn delete_api_key(&mut self, id: &str) -> Tried {
        self.require_admin().await?;
        let Some(key) = self.app.api_keys().await.into_iter().find(|it| it.id == id) else {
            let detail = format!("there is no API key {}", cut(id));
            return Err(ApiError::new(Code::RouteNotFound, detail));
        };
        for (kind, names) in [
            (ObjectKind::Subscription, key.subscriptions),
            (ObjectKind::Schedule, key.schedules),
            (ObjectKind::Source, key.sources),
        ] {
            let stopped = names.into_iter().map(|it| ObjectName::new(kind, it));
            self.result.losses.extend(stopped.filter_map(stop));
        }
        Ok(())
    }

    async fn require_admin(&self) -> Tried {
        self.require_cluster().await?;
        secured(self.app).map(|_| ())
    }

    /// The only conflict is the loss of the last admin, which an earlier step may have prevented.
    fn unless_replaced(&self, checked: Result<(), AuthError>) -> Result<(), AuthError> {
        match checked {
            Err(error) if error.code() == Code::Conflict && self.has_new_admin => Ok(()),
            checked => checked,
        }
    }

    pub(super) async fn put_user(&mut self, name: &str, body: &[u8]) -> Tried {
        self.require_admin().await?;
        let patch: UserPatch = settings::patch(body)?;
        let access = &self.app.access;
        access.check_put_user(name, None, None).await?;
        if let Some(password) = &patch.password {
            names::password(password).map_err(in_field("password"))?;
        }
        let limits = access.check_put_user(name, None, patch.limits).await;
        limits.map_err(in_field("limits"))?;
        let roles = access.check_put_user(name, patch.roles.clone(), None).await;
        self.unless_replaced(roles).map_err(in_field("roles"))?;
        let mut roles = patch.roles.iter().flatten();
        self.has_new_admin |= roles.any(|it| it.trim().eq_ignore_ascii_case(ADMIN));
        let mut change = planned(PlannedAction::Put, ObjectKind::User, name);
        change.roles = patch.roles;
        self.lose_rights(change).await
    }

    pub(super) async fn delete_user(&mut self, name: &str) -> Tried {
        self.require_admin().await?;
        self.unless_replaced(self.app.access.check_delete_user(name).await)?;
        self.lose_rights(planned(PlannedAction::Delete, ObjectKind::User, name))
            .await
    }

    pub(super) async fn compare_user(&mut self, name: &str, body: &[u8]) -> Tried {
        self.require_admin().await?;
        let patch: UserPatch = settings::patch(body)?;
        if let Some(password) = &patch.password
            && !self.app.access.is_password_of(name, password).await?
        {
            self.result.differs.push("password".into());
        }
        Ok(())
    }

    pub(super) async fn put_acl(&mut self, body: &[u8]) -> Tried {
        self.require_admin().await?;
        let rule: AclRule = settings::patch(body)?;
        self.app.access.check_create_acl(rule.clone()).await?;
        let mut change = planned(PlannedAction::Put, ObjectKind::Acl, "new");
        change.rule = Some(rule.normalized()?);
        self.lose_rights(change).await
    }

    pub(super) async fn delete_acl(&mut self, id: &str) -> Tried {
        self.require_admin().await?;
        self.app.access.check_delete_acl(id).await?;
        self.lose_rights(planned(PlannedAction::Delete, ObjectKind::Acl, id))
            .await
    }
}
