//! Checks changes of users and ACLs without storing them. The caller must be an admin.

use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::Access;
use pilgrimage_core::auth::directory::UserChange;
use pilgrimage_core::auth::{AclRule, AuthError, Quota};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::Secret;

impl Access {
    /// Checks that a user of this name can have these roles and limits.
    pub async fn check_put_user(
        &self,
        name: &str,
        roles: Option<Vec<String>>,
        limits: Option<Quota>,
    ) -> Result<(), AuthError> {
        let change = UserChange {
            password_hash: None,
            roles,
            limits,
        };
        let directory = self.latest_directory().await;
        directory
            .put_user(name, change, self.node.now(), Uuid::nil())
            .map(drop)
    }

    /// Checks that a user can be deleted.
    pub async fn check_delete_user(&self, name: &str) -> Result<(), AuthError> {
        self.latest_directory().await.delete_user(name).map(drop)
    }

    /// Checks that an ACL can be added.
    pub async fn check_create_acl(&self, rule: AclRule) -> Result<(), AuthError> {
        let rule = rule.normalized()?;
        self.latest_directory().await.add_acl(&rule).map(drop)
    }

    /// Checks that an ACL can be deleted.
    pub async fn check_delete_acl(&self, id: &str) -> Result<(), AuthError> {
        self.latest_directory().await.delete_acl(id).map(drop)
    }

    /// Whether this is the user's password.
    #[boxed]
    pub async fn is_password_of(&self, name: &str, password: &Secret) -> Result<bool, AuthError> {
        let directory = self.latest_directory().await;
        let Some(hash) = directory.user(name)?.password_hash.clone() else {
            return Ok(false);
        };
        // No user has a name with a colon, so these attempts delay no login.
        let account: [u8; 32] = Sha256::digest(format!("compare:{name}")).into();
        self.passwords
            .compare(&(None, account), password, hash)
            .await
    }
}
