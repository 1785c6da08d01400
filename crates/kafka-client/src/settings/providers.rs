//! Kafka's config providers, which replace `${NAME:PATH:KEY}` with a secret from a file or the environment.

use std::collections::BTreeMap;
use std::path::Path;

use super::{SettingsError, Source, properties, read_file};

/// The class of each provider that the file declares, by name.
#[derive(Default)]
pub(super) struct Providers(BTreeMap<String, String>);

impl Providers {
    pub(super) fn read(source: &mut Source<'_>) -> Result<Self, SettingsError> {
        let names = source.take(&["config.providers"])?;
        let names = names.map(|it| it.value).unwrap_or_default();
        let declared = names.split(',').map(str::trim).filter_map(|name| {
            let class = source
                .left
                .remove(&format!("config.providers.{name}.class"))?;
            Some((name.to_owned(), class.value))
        });
        Ok(Self(declared.collect()))
    }

    /// Replaces the variables of a value. An error continues a sentence about its setting.
    pub(super) fn resolve(&self, mut rest: &str) -> Result<String, String> {
        let mut resolved = String::new();
        while let Some((before, after)) = rest.split_once("${")
            && let Some((variable, after)) = after.split_once('}')
        {
            resolved += before;
            resolved += &match variable.split_once(':') {
                Some((name, place)) => self.look_up(name, place)?,
                None => format!("${{{variable}}}"),
            };
            rest = after;
        }
        Ok((resolved + rest).trim_ascii().to_owned())
    }

    fn look_up(&self, name: &str, place: &str) -> Result<String, String> {
        let Some(class) = self.0.get(name) else {
            // The text may be part of a password.
            return Err("has a variable ${...} of a provider that config.providers does not declare; declare it, or write the value itself into the file".into());
        };
        let (path, key) = place.split_once(':').unwrap_or(("", place));
        let read = |path: &Path| {
            read_file(path).map_err(|cause| {
                format!(
                    "refers to {}, which cannot be read: {cause}",
                    path.display()
                )
            })
        };
        match super::simple_name(class) {
            "EnvVarConfigProvider" => std::env::var(key).map_err(|_| {
                format!("refers to the environment variable {key}, which has no value; set it")
            }),
            "FileConfigProvider" => {
                let mut all = properties::parse(&read(path.as_ref())?).into_iter();
                let found = all.rfind(|it| it.name == key).map(|it| it.value);
                found.ok_or_else(|| format!("refers to {key} in {path}, which lacks it; add it"))
            }
            "DirectoryConfigProvider" => {
                let bytes = read(&Path::new(path).join(key))?;
                Ok(String::from_utf8_lossy(&bytes).into_owned())
            }
            _ => Err(format!(
                "needs the Java class {class}, which cannot run here; use Kafka's FileConfigProvider, \
                 DirectoryConfigProvider or EnvVarConfigProvider, or write the value itself into the file"
            )),
        }
    }
}
