//! Which object store a node uses, and how.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use reqwest::Url;

use crate::ObjectStoreError;
use pilgrimage_core::types::{Code, Secret};

/// The address of an object store: `s3://bucket/prefix`, or `file:///dir` for a directory that all nodes share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectStoreUrl(pub(crate) Location);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Location {
    S3 { bucket: String, prefix: String },
    Directory(PathBuf),
}

impl ObjectStoreUrl {
    /// Its path, if the store is a directory.
    pub fn directory(&self) -> Option<&std::path::Path> {
        match &self.0 {
            Location::S3 { .. } => None,
            Location::Directory(path) => Some(path),
        }
    }
}

impl FromStr for ObjectStoreUrl {
    type Err = ObjectStoreError;

    fn from_str(text: &str) -> Result<Self, ObjectStoreError> {
        // The text is not quoted: it may hold keys.
        let invalid = |why: &str| ObjectStoreError::new(Code::InvalidSettings, why);
        let text = text.trim();
        let (scheme, rest) = text.split_once("://").unwrap_or_default();
        match scheme.to_ascii_lowercase().as_str() {
            "s3" if rest.contains(['?', '#']) => Err(invalid(
                "an s3:// address takes no query; use AWS_ENDPOINT_URL and AWS_REGION",
            )),
            "s3" => {
                let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
                let is_allowed = |c: char| c.is_ascii_alphanumeric() || ".-_".contains(c);
                if bucket.is_empty() || !bucket.chars().all(is_allowed) {
                    return Err(invalid(
                        "an s3:// address starts with the name of a bucket; the server goes into \
                         AWS_ENDPOINT_URL, and keys into AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
                    ));
                }
                let prefix = object_store::path::Path::parse(prefix.trim_matches('/'));
                let prefix = prefix.map_err(|_| {
                    invalid("the prefix has an empty part, `.`, `..` or a control character")
                })?;
                let (bucket, prefix) = (bucket.to_owned(), prefix.into());
                Ok(Self(Location::S3 { bucket, prefix }))
            }
            "file" => {
                let url = Url::parse(text).ok();
                let url = url.filter(|url| url.query().is_none() && url.fragment().is_none());
                let path = url.and_then(|url| url.to_file_path().ok());
                let path = path.filter(|path| path.parent().is_some());
                path.map(|path| Self(Location::Directory(path)))
                    .ok_or_else(|| {
                        invalid("a file address is an absolute path after file://, as in file:///srv/bucket")
                    })
            }
            _ => Err(invalid(
                "an object store is s3://bucket/prefix or file:///directory; for an S3-compatible server, also \
                 set AWS_ENDPOINT_URL",
            )),
        }
    }
}

impl fmt::Display for ObjectStoreUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Location::S3 { bucket, prefix } if prefix.is_empty() => write!(f, "s3://{bucket}"),
            Location::S3 { bucket, prefix } => write!(f, "s3://{bucket}/{prefix}"),
            Location::Directory(path) => match Url::from_file_path(path) {
                Ok(url) => url.fmt(f),
                Err(()) => write!(f, "file://{}", path.display()),
            },
        }
    }
}

/// How a node uses an object store. See `object_storage` in the manual.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ObjectStoreOptions {
    /// The same store for all nodes of a cluster.
    pub url: ObjectStoreUrl,
    /// Where the node would found a cluster, it rebuilds the one in the store.
    pub restore: bool,
    /// Lets that restore go on without the records of missing or corrupt objects.
    pub accept_data_loss: bool,
    /// Takes back a store that was emptied or taken over, if the cluster's claim has this generation. That raises the
    /// generation, so the setting acts once.
    pub reclaim_generation: Option<u64>,
    /// The time between restore points; one minute by default, and at least a second.
    pub upload_interval: Duration,
    /// Memory for records that were read from the store; 128 MiB by default.
    pub cache_bytes: u64,
    /// The `AWS_*` variables: credentials, region and endpoint.
    pub variables: BTreeMap<String, Secret>,
}

impl ObjectStoreOptions {
    /// The defaults, with the `AWS_*` variables of this process.
    pub fn new(url: ObjectStoreUrl) -> Self {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            let name = name.to_str().filter(|name| name.starts_with("AWS_"))?;
            Some((name.to_owned(), value.to_str()?.into()))
        });
        Self {
            url,
            restore: false,
            accept_data_loss: false,
            reclaim_generation: None,
            upload_interval: Duration::from_secs(60),
            cache_bytes: 128 << 20,
            variables: variables.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_people_type_them_and_errors_quote_no_keys() {
        for (typed, shown) in [
            ("s3://logs", "s3://logs"),
            (" S3://logs/a/b/\n", "s3://logs/a/b"),
            ("file:///srv/my bucket", "file:///srv/my%20bucket"),
            ("file://localhost/srv", "file:///srv"),
        ] {
            let url: ObjectStoreUrl = typed.parse().unwrap();
            assert_eq!(url.to_string(), shown);
            assert_eq!(shown.parse(), Ok(url));
        }
        for (typed, advice) in [
            ("s3://key:hunter2@logs/a", "AWS_ACCESS_KEY_ID"),
            ("s3://minio:9000/logs", "AWS_ENDPOINT_URL"),
            ("s3://logs?region=x", "AWS_REGION"),
            ("s3://logs/a/../b", "`..`"),
            ("file://srv/bucket", "absolute"),
            ("file:///", "absolute"),
            ("/srv/bucket", "file:///directory"),
            ("https://logs.example.com", "AWS_ENDPOINT_URL"),
        ] {
            let error = typed.parse::<ObjectStoreUrl>().unwrap_err().to_string();
            assert!(
                error.contains(advice) && !error.contains("hunter2"),
                "{typed}: {error}"
            );
        }
    }
}
