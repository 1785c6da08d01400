//! The schema registry: subjects, versions, compatibility, configuration and modes.

use reqwest::Method;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::{Call, Client, ClientError};
use pilgrimage_api::v1::{
    CompatibilityReport, Problem, RegistryConfig, RegistryError, RegistryMode, SchemaDefinition,
    SchemaVersion, VersionId,
};
use pilgrimage_core::types::Code;

/// Why a request to the schema registry failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RegistryClientError {
    /// The registry returned one of its error codes.
    #[error(transparent)]
    Registry(#[from] RegistryError),
    /// Any other failure, such as a lost connection or a missing permission.
    #[error(transparent)]
    Client(ClientError),
}

impl RegistryClientError {
    /// The registry's error code: one of the constants of [`RegistryError`].
    pub fn error_code(&self) -> Option<u32> {
        match self {
            Self::Registry(error) => Some(error.error_code),
            Self::Client(_) => None,
        }
    }

    /// The HTTP status, if there was a response.
    pub fn status(&self) -> Option<u16> {
        match self {
            Self::Registry(error) => Some(error.status()),
            Self::Client(error) => error.status(),
        }
    }
}

impl From<ClientError> for RegistryClientError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Registry { error, .. } => Self::Registry(error),
            other => Self::Client(other),
        }
    }
}

/// The error for a response that is no problem document.
pub(super) fn error_of(what: &str, status: u16, body: &[u8]) -> ClientError {
    let Ok(error) = serde_json::from_slice::<RegistryError>(body) else {
        return super::unexpected(what, status, body);
    };
    let what = what.to_owned();
    // These come from the node's middleware, and must lead to a login or to another node as on any route.
    let code = match error.error_code {
        401 | 403 => Code::Forbidden,
        503 => Code::NotReady,
        _ => {
            return ClientError::Registry {
                what,
                status,
                error,
            };
        }
    };
    let mut problem = Box::new(Problem::new(code, error.message));
    problem.status = status;
    ClientError::Problem { what, problem }
}

#[derive(Deserialize)]
struct ModeSetting {
    mode: RegistryMode,
}

type Result<T, E = RegistryClientError> = std::result::Result<T, E>;

/// A subject as one path segment, so that it cannot reach another route.
fn segment(subject: &str) -> Result<String> {
    // URL parsers remove these segments, even when they are escaped.
    if matches!(subject, "" | "." | "..") {
        let message = format!("{subject:?} is not a valid subject");
        return Err(RegistryError::new(RegistryError::INVALID_SUBJECT, message).into());
    }
    let mut segment = String::new();
    for byte in subject.bytes() {
        match byte.is_ascii_alphanumeric() || b"._-".contains(&byte) {
            true => segment.push(byte.into()),
            false => segment.push_str(&format!("%{byte:02X}")),
        }
    }
    Ok(segment)
}

/// The path of the setting `name` of a subject, or of the registry.
fn setting(name: &str, subject: Option<&str>) -> Result<String> {
    Ok(match subject {
        Some(subject) => format!("/{name}/{}", segment(subject)?),
        None => format!("/{name}"),
    })
}

/// As [`setting`], and a subject without one of its own gives the registry's.
fn inherited_setting(name: &str, subject: Option<&str>) -> Result<String> {
    Ok(setting(name, subject)? + subject.map_or("", |_| "?defaultToGlobal=true"))
}

impl Call<'_> {
    /// Sends `body`. Every registry request that has one is idempotent, so it may be retried.
    async fn submit<T: DeserializeOwned>(self, body: &impl serde::Serialize) -> Result<T> {
        let call = self.repeatable(true).with(|request| request.json(body));
        Ok(call.json().await?)
    }
}

/// The schema registry, with the method names of `Broker`. The manual has the
/// rules and error codes.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use pilgrimage_client::api::v1::{RegistryError, SchemaDefinition, SchemaType};
///
/// let client = pilgrimage_client::Client::new("http://localhost:8080")?;
/// let schema = SchemaDefinition::new(SchemaType::Avro, r#""long""#);
/// match client.register_schema("orders-key", &schema).await {
///     Ok(registered) => println!("version {}, id {}", registered.version, registered.id),
///     Err(error) if error.error_code() == Some(RegistryError::INCOMPATIBLE) => println!("{error}"),
///     Err(error) => return Err(error.into()),
/// }
/// # Ok(())
/// # }
/// ```
impl Client {
    /// Adds a version to `subject`, or returns the version that has this schema already.
    ///
    /// # Errors
    /// [`RegistryError::INCOMPATIBLE`], [`RegistryError::INVALID_SCHEMA`], or any [`RegistryClientError`].
    pub async fn register_schema(
        &self,
        subject: &str,
        schema: &SchemaDefinition,
    ) -> Result<SchemaVersion> {
        let path = format!("/subjects/{}/versions", segment(subject)?);
        self.request(Method::POST, &path).submit(schema).await
    }

    /// Registers a schema under the id and version that it had in another registry.
    ///
    /// # Errors
    /// [`RegistryError::NOT_PERMITTED`] unless the mode is `IMPORT`, or any [`RegistryClientError`].
    pub async fn import_schema(
        &self,
        subject: &str,
        schema: &SchemaDefinition,
        id: u32,
        version: u32,
    ) -> Result<SchemaVersion> {
        self.import(subject, schema, (id, version), None).await
    }

    /// As [`import_schema`](Self::import_schema), and keeps the GUID by which records may name the schema.
    ///
    /// # Errors
    /// As `import_schema`; [`RegistryError::INVALID_SCHEMA`] if `guid` is not a UUID.
    pub async fn import_schema_with_guid(
        &self,
        subject: &str,
        schema: &SchemaDefinition,
        id: u32,
        version: u32,
        guid: &str,
    ) -> Result<SchemaVersion> {
        self.import(subject, schema, (id, version), Some(guid))
            .await
    }

    async fn import(
        &self,
        subject: &str,
        schema: &SchemaDefinition,
        (id, version): (u32, u32),
        guid: Option<&str>,
    ) -> Result<SchemaVersion> {
        let path = format!("/subjects/{}/versions", segment(subject)?);
        let mut body = serde_json::to_value(schema).map_err(ClientError::from)?;
        body["id"] = id.into();
        body["version"] = version.into();
        body["guid"] = guid.into();
        self.request(Method::POST, &path).submit(&body).await
    }

    /// The version of `subject` that has this schema.
    ///
    /// # Errors
    /// [`RegistryError::SUBJECT_NOT_FOUND`], [`RegistryError::SCHEMA_NOT_FOUND`], or any [`RegistryClientError`].
    pub async fn find_schema(
        &self,
        subject: &str,
        schema: &SchemaDefinition,
    ) -> Result<SchemaVersion> {
        let path = format!("/subjects/{}", segment(subject)?);
        self.request(Method::POST, &path).submit(schema).await
    }

    /// Checks a schema against the subject's compatibility level without registering it.
    ///
    /// # Errors
    /// [`RegistryError::INVALID_SCHEMA`], or any [`RegistryClientError`]. An incompatible schema is no error.
    pub async fn check_schema(
        &self,
        subject: &str,
        schema: &SchemaDefinition,
    ) -> Result<CompatibilityReport> {
        let subject = segment(subject)?;
        let path = format!("/compatibility/subjects/{subject}/versions?verbose=true");
        self.request(Method::POST, &path).submit(schema).await
    }

    /// The schema with this id in the default context.
    ///
    /// # Errors
    /// [`RegistryError::SCHEMA_NOT_FOUND`], or any [`RegistryClientError`].
    pub async fn schema_by_id(&self, id: u32) -> Result<SchemaDefinition> {
        let path = format!("/schemas/ids/{id}");
        Ok(self.request(Method::GET, &path).json().await?)
    }

    /// One version of a subject.
    ///
    /// # Errors
    /// [`RegistryError::SUBJECT_NOT_FOUND`], [`RegistryError::VERSION_NOT_FOUND`], or any [`RegistryClientError`].
    pub async fn schema_version(&self, subject: &str, version: VersionId) -> Result<SchemaVersion> {
        let path = format!("/subjects/{}/versions/{version}", segment(subject)?);
        Ok(self.request(Method::GET, &path).json().await?)
    }

    /// The subjects that the caller may describe, without the soft-deleted ones.
    ///
    /// # Errors
    /// Any [`RegistryClientError`].
    pub async fn subjects(&self) -> Result<Vec<String>> {
        Ok(self.request(Method::GET, "/subjects").json().await?)
    }

    /// The version numbers of a subject, ascending, without the soft-deleted ones.
    ///
    /// # Errors
    /// [`RegistryError::SUBJECT_NOT_FOUND`], or any [`RegistryClientError`].
    pub async fn schema_versions(&self, subject: &str) -> Result<Vec<u32>> {
        let path = format!("/subjects/{}/versions", segment(subject)?);
        Ok(self.request(Method::GET, &path).json().await?)
    }

    /// Soft-deletes all versions of a subject and returns their numbers. `permanent` removes a soft-deleted subject.
    ///
    /// # Errors
    /// [`RegistryError::REFERENCED`], [`RegistryError::SUBJECT_NOT_SOFT_DELETED`], or any [`RegistryClientError`].
    pub async fn delete_subject(&self, subject: &str, permanent: bool) -> Result<Vec<u32>> {
        let path = format!("/subjects/{}?permanent={permanent}", segment(subject)?);
        Ok(self.request(Method::DELETE, &path).json().await?)
    }

    /// Soft-deletes one version and returns its number. `permanent` removes a soft-deleted version.
    ///
    /// # Errors
    /// [`RegistryError::REFERENCED`], [`RegistryError::VERSION_NOT_SOFT_DELETED`], or any [`RegistryClientError`].
    pub async fn delete_schema_version(
        &self,
        subject: &str,
        version: VersionId,
        permanent: bool,
    ) -> Result<u32> {
        let subject = segment(subject)?;
        let path = format!("/subjects/{subject}/versions/{version}?permanent={permanent}");
        Ok(self.request(Method::DELETE, &path).json().await?)
    }

    /// The settings that apply to a subject, or the registry's with `None`.
    ///
    /// # Errors
    /// Any [`RegistryClientError`].
    pub async fn registry_config(&self, subject: Option<&str>) -> Result<RegistryConfig> {
        let path = inherited_setting("config", subject)?;
        Ok(self.request(Method::GET, &path).json().await?)
    }

    /// Changes the settings that `config` sets, for a subject or for the registry.
    ///
    /// # Errors
    /// Any [`RegistryClientError`].
    pub async fn set_registry_config(
        &self,
        subject: Option<&str>,
        config: RegistryConfig,
    ) -> Result<()> {
        let body = json!({
            "compatibility": config.compatibility_level,
            "compatibilityPolicy": config.compatibility_policy,
            "normalize": config.normalize,
        });
        let call = self.request(Method::PUT, &setting("config", subject)?);
        call.submit::<serde::de::IgnoredAny>(&body).await.map(drop)
    }

    /// Removes a subject's own settings, or resets the registry's to the defaults.
    ///
    /// # Errors
    /// Any [`RegistryClientError`].
    pub async fn reset_registry_config(&self, subject: Option<&str>) -> Result<()> {
        let call = self.request(Method::DELETE, &setting("config", subject)?);
        Ok(call.answer().await.map(drop)?)
    }

    /// The mode that applies to a subject, or the registry's with `None`.
    ///
    /// # Errors
    /// Any [`RegistryClientError`].
    pub async fn registry_mode(&self, subject: Option<&str>) -> Result<RegistryMode> {
        let path = inherited_setting("mode", subject)?;
        Ok(self
            .request(Method::GET, &path)
            .json::<ModeSetting>()
            .await?
            .mode)
    }

    /// Sets the mode of a subject or of the registry. `force` allows `IMPORT` although schemas exist.
    ///
    /// # Errors
    /// [`RegistryError::NOT_PERMITTED`], or any [`RegistryClientError`].
    pub async fn set_registry_mode(
        &self,
        subject: Option<&str>,
        mode: RegistryMode,
        force: bool,
    ) -> Result<()> {
        let path = format!("{}?force={force}", setting("mode", subject)?);
        let (call, body) = (self.request(Method::PUT, &path), json!({ "mode": mode }));
        call.submit::<serde::de::IgnoredAny>(&body).await.map(drop)
    }

    /// Removes a subject's own mode, or resets the registry's to `READWRITE`. Returns the mode that was removed.
    ///
    /// # Errors
    /// Any [`RegistryClientError`].
    pub async fn reset_registry_mode(&self, subject: Option<&str>) -> Result<RegistryMode> {
        let call = self.request(Method::DELETE, &setting("mode", subject)?);
        Ok(call.json::<ModeSetting>().await?.mode)
    }
}
