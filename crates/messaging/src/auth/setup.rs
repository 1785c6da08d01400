//! Switching authentication on, and the first user.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use uuid::Uuid;

use super::audit::{self, Audit};
use super::oidc::Provider;
use super::single_sign_on::Client;
use super::{Access, AuditEvent, Enabled, random_hex};
use pilgrimage_core::auth::directory::{self, UserChange};
use pilgrimage_core::auth::{ADMIN, AuthError, Directory, OidcOptions, Quota};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Code, Secret};

/// The file in the storage directory that a generated password is written to.
const PASSWORD_FILE: &str = "admin-password";
/// How long creating the first user may wait for a metadata quorum.
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// How a broker authenticates its callers.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct AuthOptions {
    /// The password with which the user `admin` is created. Without one, it is generated into the file
    /// `admin-password` in the storage directory.
    pub admin_password: Option<Secret>,
    /// Sets the password and the role of `admin` even if the cluster has had users before.
    pub reset_admin_password: bool,
    /// How long a login lasts. Default 12 hours.
    pub session_ttl: Option<Duration>,
    /// A provider whose tokens are accepted.
    pub oidc: Option<OidcOptions>,
}

impl Access {
    /// Makes this broker's HTTP API require credentials, starts the audit log, and closes the storage directory to
    /// other local users.
    #[boxed]
    pub async fn enable_auth(
        self: &Arc<Self>,
        options: AuthOptions,
    ) -> Result<Option<PathBuf>, AuthError> {
        let oidc = options
            .oidc
            .clone()
            .map(Provider::new)
            .transpose()?
            .map(Arc::new);
        let oidc_client = options
            .oidc
            .as_ref()
            .map(Client::new)
            .transpose()?
            .flatten();
        let (audit, messages) = Audit::new();
        let enabled = Enabled {
            session_ttl: options.session_ttl,
            oidc: oidc.clone(),
            oidc_client,
            audit,
        };
        if self.enabled.set(enabled).is_err() {
            return Err(AuthError::Failed(
                Code::Conflict,
                "authentication is already enabled".into(),
            ));
        }
        let storage = &self.node.options().storage;
        if let Err(error) = make_private(storage).await {
            tracing::warn!(%error, storage = %storage.display(), "other local users may read the key that signs sessions: restrict the storage directory");
        }
        let tasks = self.node.tasks();
        let writing = audit::run(Arc::downgrade(self), messages);
        let writing = tasks.stopping().run_until_cancelled_owned(writing);
        tasks.spawn("audit", async { writing.await.unwrap_or_default() });
        if let Some(oidc) = oidc {
            let fetching = tasks.stopping().run_until_cancelled_owned(oidc.run());
            tasks.spawn("oidc-keys", async { fetching.await.unwrap_or_default() });
        }
        if !options.reset_admin_password && self.latest_directory().await.is_initialized {
            return Ok(None);
        }
        self.set_up_admin(&options).await
    }

    async fn set_up_admin(&self, options: &AuthOptions) -> Result<Option<PathBuf>, AuthError> {
        let is_reset = options.reset_admin_password;
        let (password, file) = match &options.admin_password {
            Some(password) => (password.clone(), None),
            None => {
                // Written first: after a crash, no stored password is unknown.
                let path = self.node.options().storage.join(PASSWORD_FILE);
                (generate_password(path.clone(), is_reset).await?, Some(path))
            }
        };
        let hash = self.passwords.hash(&password).await?;
        let deadline = Instant::now() + SETUP_TIMEOUT;
        let is_ours = loop {
            match self
                .edit_directory(|directory| self.admin_writes(directory, &hash, is_reset))
                .await
            {
                Err(error) if error.code().retryable() && Instant::now() < deadline => {
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
                done => break done?,
            }
        };
        if !is_ours {
            // Another node was faster, and this password is nobody's.
            if let Some(file) = file {
                let _ = tokio::fs::remove_file(file).await;
            }
            return Ok(None);
        }
        self.audit(AuditEvent {
            event: "change",
            principal: None,
            address: None,
            action: "set the password of admin at startup".into(),
            result: "success",
            detail: None,
        });
        Ok(file)
    }

    /// The writes that set `admin` up, and whether it has this password afterwards.
    fn admin_writes(
        &self,
        directory: &Directory,
        hash: &Secret,
        is_reset: bool,
    ) -> Result<(Vec<directory::Write>, bool), AuthError> {
        let existing = directory.user(ADMIN).ok();
        if directory.is_initialized && !is_reset {
            // An attempt with an unknown outcome may have stored it.
            let stored = existing.and_then(|admin| admin.password_hash.as_ref());
            return Ok((Vec::new(), stored == Some(hash)));
        }
        let mut roles = existing
            .map(|admin| admin.roles.clone())
            .unwrap_or_default();
        roles.push(ADMIN.into());
        let change = UserChange {
            password_hash: Some(hash.clone()),
            roles: Some(roles),
            limits: Some(Quota::default()),
        };
        let (write, _) = directory.put_user(ADMIN, change, self.node.now(), Uuid::new_v4())?;
        Ok((vec![write, directory::put("initialized", &true)], true))
    }
}

/// A new password in the file at `path`. Unless it is to be replaced, one from an interrupted start is kept:
/// that start may have stored it.
async fn generate_password(path: PathBuf, replace: bool) -> Result<Secret, AuthError> {
    let shown = path.display().to_string();
    let generate = move || {
        if let Some(text) = fs::read_to_string(&path).ok().filter(|_| !replace) {
            return Ok(text.trim().into());
        }
        let password = random_hex::<16>();
        write_private(&path, &password).map(|()| password.into())
    };
    let generated = tokio::task::spawn_blocking(generate).await;
    generated
        .unwrap_or_else(|error| Err(io::Error::other(error)))
        .map_err(|error| {
            AuthError::Failed(Code::StorageFailed, format!("writing {shown}: {error}"))
        })
}

/// Closes a directory to everyone but its owner. The metadata holds the key that signs sessions.
async fn make_private(directory: &Path) -> io::Result<()> {
    let mode = tokio::fs::metadata(directory).await?.permissions().mode();
    tokio::fs::set_permissions(directory, fs::Permissions::from_mode(mode & !0o077)).await
}

fn write_private(path: &Path, line: &str) -> io::Result<()> {
    let draft = path.with_extension("new");
    let _ = fs::remove_file(&draft);
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&draft)?;
    writeln!(file, "{line}")?;
    file.sync_all()?;
    fs::rename(&draft, path)?;
    File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()
}
