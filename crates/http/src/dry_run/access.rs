//! Dry runs for users and ACLs.

use super::{Trial, Tried};
use crate::auth::accounts::secured;
use crate::codec::settings;
use crate::error::in_field;
use pilgrimage_api::v1::{AclRule, UserPatch};
use pilgrimage_core::auth::{ADMIN, AuthError, Operation, Resource, names};
use pilgrimage_core::types::Code;

impl Trial {
    async fn require_admin(&self) -> Tried {
        self.caller
            .require(Operation::Admin, Resource::Cluster)
            .await?;
        secured(&self.app).map(|_| ())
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
        Ok(())
    }

    pub(super) async fn delete_user(&self, name: &str) -> Tried {
        self.require_admin().await?;
        Ok(self.unless_replaced(self.app.access.check_delete_user(name).await)?)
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

    pub(super) async fn put_acl(&self, body: &[u8]) -> Tried {
        self.require_admin().await?;
        let rule: AclRule = settings::patch(body)?;
        Ok(self.app.access.check_create_acl(rule).await?)
    }

    pub(super) async fn delete_acl(&self, id: &str) -> Tried {
        self.require_admin().await?;
        Ok(self.app.access.check_delete_acl(id).await?)
    }
}
