//! Resolves `{env: NAME}` and `{file: PATH}`. No message has a secret's value.

use std::path::Path;

use pilgrimage::api::v1::setting_tables::Type;
use reqwest::Url;
use serde_json::Value;

use super::model::{Definitions, Kind, Mistake, Settings, field, items};

/// Reads what the definitions refer to, with paths relative to `dir`. Only a missing schema is a mistake yet.
pub(super) fn resolve(definitions: &mut Definitions, dir: &Path) -> Vec<Mistake> {
    let mut mistakes = Vec::new();
    for (id, wanted) in definitions {
        for name in id.0.names_of(Type::Secret) {
            let secret = match (name, wanted.settings.get(name)) {
                (_, None) => continue,
                ("headers", Some(given)) => headers(given, dir),
                ("secrets", Some(given)) => items(given)
                    .iter()
                    .map(|it| line(it, dir))
                    .collect::<Result<Value, String>>(),
                (_, Some(given)) => line(given, dir).map(Value::from),
            };
            wanted.secrets.insert(name.into(), secret);
        }
        let mut failed = Vec::new();
        if let (Kind::Schema, Some(Value::Array(versions))) =
            (id.0, wanted.settings.get_mut("versions"))
        {
            for (index, version) in versions.iter_mut().enumerate() {
                match text(&version["schema"], dir) {
                    Ok(schema) => version["schema"] = schema.into(),
                    Err(why) => failed.push((format!("versions.{index}"), why)),
                }
            }
        }
        mistakes.extend(failed.iter().map(|(at, why)| wanted.mistake(id, at, why)));
    }
    mistakes
}

/// The part of a URL that a node returns: no user, password or query.
pub(super) fn public_part(text: &str) -> Result<String, String> {
    let url = Url::parse(text.trim()).ok();
    let url = url.filter(|url| matches!(url.scheme(), "http" | "https"));
    let url = url.ok_or("it is not an http or https URL")?;
    Ok(url.origin().ascii_serialization() + url.path())
}

/// A secret field without what the file spells out of it.
pub(super) fn masked(name: &str, given: &Value) -> Value {
    let is_reference = given["env"].is_string() || given["file"].is_string();
    match given {
        Value::Object(all) if is_reference && all.len() == 1 => given.clone(),
        Value::Object(all) => all.iter().map(|(at, it)| (at, masked("", it))).collect(),
        Value::Array(all) => all.iter().map(|it| masked("", it)).collect(),
        Value::String(url) if name == "url" => public_part(url).unwrap_or_default().into(),
        _ => "(secret)".into(),
    }
}

/// The paths of all `{file: PATH}`.
pub(super) fn referenced_files(definitions: &Definitions) -> Vec<&str> {
    let mut given = Vec::<&Value>::new();
    for ((kind, _), wanted) in definitions {
        let (settings, secrets) = (&wanted.settings, kind.names_of(Type::Secret));
        given.extend(secrets.map(|name| field(settings, name)));
        given.extend(items(field(settings, "secrets")));
        given.extend(
            field(settings, "headers")
                .as_object()
                .into_iter()
                .flat_map(Settings::values),
        );
        given.extend(
            items(field(settings, "versions"))
                .iter()
                .map(|it| &it["schema"]),
        );
    }
    given
        .into_iter()
        .filter_map(|it| it["file"].as_str())
        .collect()
}

fn text(given: &Value, dir: &Path) -> Result<String, String> {
    if let Some(name) = given["env"].as_str() {
        let value = std::env::var(name).ok().filter(|it| !it.is_empty());
        return value.ok_or_else(|| format!("the variable {name} is not set"));
    }
    match given["file"].as_str().map(|path| dir.join(path)) {
        Some(path) => pilgrimage_core::text_file::read(&path)
            .map_err(|error| format!("read {}: {error}", path.display())),
        None => Ok(given.as_str().unwrap_or_default().to_owned()),
    }
}

/// The same without the line end and the blank lines that a secret gets from a file.
fn line(given: &Value, dir: &Path) -> Result<String, String> {
    Ok(pilgrimage_core::text_file::trim_secret(&text(given, dir)?).to_owned())
}

/// Headers by name, or one reference to lines of `NAME: VALUE`.
fn headers(given: &Value, dir: &Path) -> Result<Value, String> {
    let named = given.as_object().cloned().unwrap_or_default();
    let mut headers = Settings::new();
    if named.len() == 1 && (given["env"].is_string() || given["file"].is_string()) {
        for header in line(given, dir)?.lines().filter(|it| !it.trim().is_empty()) {
            let header = header.split_once(':');
            let (name, value) = header.ok_or("each line must be NAME: VALUE")?;
            headers.insert(name.trim().into(), value.trim().into());
        }
    } else {
        for (name, value) in named {
            headers.insert(name, line(&value, dir)?.into());
        }
    }
    Ok(headers.into())
}
