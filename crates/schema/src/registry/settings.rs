//! Configuration and modes. A subject inherits them from its context, and a context from the registry.
#![allow(missing_docs, reason = "exported only to our other crates")]

use super::edit::{Edit, Write};
use super::{Registry, key};
use crate::{RegistryConfig, RegistryError, RegistryMode, SubjectName};

impl RegistryConfig {
    fn or(self, other: Self) -> Self {
        Self {
            compatibility_level: self.compatibility_level.or(other.compatibility_level),
            compatibility_policy: self.compatibility_policy.or(other.compatibility_policy),
            normalize: self.normalize.or(other.normalize),
        }
    }
}

impl Registry<'_> {
    /// What was set for exactly this scope.
    pub fn own_config(self, scope: &SubjectName) -> Result<RegistryConfig, RegistryError> {
        let own = self.json(&key!("config", scope));
        let own = own.or_else(|| scope.parent().is_none().then(RegistryConfig::default));
        own.ok_or_else(|| {
            let message =
                format!("Subject '{scope}' does not have subject-level compatibility configured");
            RegistryError::new(RegistryError::NO_CONFIG, message)
        })
    }

    /// The configuration that applies; it always has a level.
    pub fn config(self, scope: &SubjectName) -> RegistryConfig {
        let own: RegistryConfig = self.json(&key!("config", scope)).unwrap_or_default();
        own.or(self.inherited_config(scope))
    }

    fn inherited_config(self, scope: &SubjectName) -> RegistryConfig {
        match scope.parent() {
            Some(parent) => self.config(&parent),
            None => crate::CompatibilityLevel::default().into(),
        }
    }

    /// Changes the settings that `config` has, and keeps the others.
    pub fn set_config(
        self,
        scope: &SubjectName,
        config: RegistryConfig,
    ) -> Result<(Vec<Write>, ()), RegistryError> {
        self.check_writable(scope)?;
        let mut edit = Edit::default();
        let merged = config.or(self.own_config(scope).unwrap_or_default());
        edit.put_json(key!("config", scope), &merged);
        Ok((edit.finish(self)?, ()))
    }

    /// Removes the scope's own configuration. Gives what applied before, and what applies now.
    pub fn reset_config(
        self,
        scope: &SubjectName,
    ) -> Result<(Vec<Write>, [RegistryConfig; 2]), RegistryError> {
        self.own_config(scope)?;
        self.check_writable(scope)?;
        let mut edit = Edit::default();
        edit.delete(key!("config", scope));
        let configs = [self.config(scope), self.inherited_config(scope)];
        Ok((edit.finish(self)?, configs))
    }

    pub fn own_mode(self, scope: &SubjectName) -> Result<RegistryMode, RegistryError> {
        let own = self.json(&key!("mode", scope));
        let own = own.or_else(|| scope.parent().is_none().then(RegistryMode::default));
        own.ok_or_else(|| {
            let message = format!("Subject '{scope}' does not have subject-level mode configured");
            RegistryError::new(RegistryError::NO_MODE, message)
        })
    }

    /// The mode that applies.
    pub fn mode(self, scope: &SubjectName) -> RegistryMode {
        let own = self.json(&key!("mode", scope));
        let mode = own.or_else(|| Some(self.mode(&scope.parent()?)));
        mode.unwrap_or_default()
    }

    pub(super) fn check_writable(self, scope: &SubjectName) -> Result<(), RegistryError> {
        if self.mode(scope) != RegistryMode::Readonly {
            return Ok(());
        }
        let message = match scope.as_str() {
            "" => "The registry is in read-only mode".to_owned(),
            scope => format!("Subject '{scope}' is in read-only mode"),
        };
        Err(RegistryError::new(RegistryError::NOT_PERMITTED, message))
    }

    /// Sets the mode. An import into a scope that has schemas needs `force`, because ids may collide.
    pub fn set_mode(
        self,
        scope: &SubjectName,
        mode: RegistryMode,
        force: bool,
    ) -> Result<(Vec<Write>, ()), RegistryError> {
        let covers = |subject: &SubjectName| {
            scope.as_str().is_empty()
                || subject == scope
                || subject.parent().as_ref() == Some(scope)
        };
        let starts_import = mode == RegistryMode::Import && self.mode(scope) != mode;
        if starts_import
            && !force
            && self
                .all_versions()
                .any(|one| !one.deleted && covers(&one.subject))
        {
            let message =
                "Cannot import since found existing subjects. Set force=true to import beside them";
            return Err(RegistryError::new(RegistryError::NOT_PERMITTED, message));
        }
        let mut edit = Edit::default();
        edit.put_json(key!("mode", scope), &mode);
        Ok((edit.finish(self)?, ()))
    }

    /// Removes the scope's own mode, and gives it.
    pub fn reset_mode(
        self,
        scope: &SubjectName,
    ) -> Result<(Vec<Write>, RegistryMode), RegistryError> {
        let (own, mut edit) = (self.own_mode(scope)?, Edit::default());
        edit.delete(key!("mode", scope));
        Ok((edit.finish(self)?, own))
    }
}
