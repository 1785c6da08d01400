//! Turns a cluster's objects into a definitions file.

use std::collections::BTreeSet;

use pilgrimage::api::v1::{CompatibilityLevel, RegistryConfig};
use serde_json::{Value, json};

use super::format::readable;
use super::model::{Kind, State, field};

pub(super) const NEVER_EXPORTED: &str = "An export has no records, offsets, API keys, signing secrets, schema ids, \
    registry modes, autoscaler policy, or configs that only Kafka clients see.";

/// Names what this cluster has and its file cannot state. `registry` is the registry's default configuration.
pub(super) fn omissions(state: &State, registry: RegistryConfig) -> Vec<String> {
    let (mut lines, mut unknown) = (Vec::new(), BTreeSet::new());
    if registry != RegistryConfig::from(CompatibilityLevel::default()) {
        lines.push(format!(
            "the export leaves out the registry's defaults: {}",
            json!(registry)
        ));
    }
    for ((kind, name), found) in state {
        let mut parts = found
            .compared()
            .map(|it| it.omitted.clone())
            .unwrap_or_default();
        if let Some(Err(why)) = &found.comparison {
            unknown.insert(why);
        }
        if found.is_paused() {
            parts.push("pause".into());
        }
        let numbers = found.version_numbers();
        if numbers
            .last()
            .is_some_and(|it| *it as usize != numbers.len())
        {
            parts.push(format!("version numbers {numbers:?}"));
        }
        if !parts.is_empty() {
            lines.push(format!(
                "the export leaves out the {} of {kind} {name}",
                parts.join(" and ")
            ));
        }
    }
    for why in unknown {
        lines.push(format!(
            "the export may leave out SQS attributes and `tiered: false`: {why}"
        ));
    }
    lines
}

/// The file that describes `state`. `has_store` says whether the cluster has an object store.
pub(super) fn file(state: &State, has_store: bool) -> Value {
    let (mut file, mut acls, mut variables) = (json!({}), Vec::new(), BTreeSet::new());
    for ((kind, name), found) in state {
        let is_automatic = *field(&found.settings, "auto_replication") == true;
        let mut object = json!({});
        for (setting, value) in &found.settings {
            // These follow from the cluster, and must not bind another one.
            let follows = match setting.as_str() {
                "replication_factor" | "min_insync_replicas" => is_automatic,
                "tiered" => !has_store && found.differs("tiered") != Some(false),
                "local_retention_ms" | "local_retention_bytes" => !has_store,
                _ => false,
            };
            if !follows {
                object[setting] = readable(setting, value);
            }
        }
        let description = &found.description;
        let has_headers = 0 < description["header_count"].as_u64().unwrap_or(0);
        for (secret, is_set) in [
            ("url", *kind == Kind::Subscription),
            ("headers", has_headers),
            ("password", description["has_password"] == true),
        ] {
            if is_set {
                object[secret] = json!({"env": variable(name, secret, &mut variables)});
            }
        }
        if let Some(count) = description["secret_count"].as_u64() {
            let secrets = ["secret", "old_secret"].into_iter().take(count as usize);
            object["secrets"] = secrets
                .map(|it| json!({"env": variable(name, it, &mut variables)}))
                .collect();
        }
        if *kind == Kind::Subscription {
            object["start"] = "latest".into();
        }
        match kind {
            Kind::Acl => acls.push(object),
            _ => file[kind.section()][name] = object,
        }
    }
    if !acls.is_empty() {
        file[Kind::Acl.section()] = acls.into();
    }
    file
}

/// A variable's name that no other secret of the file has, such as `SHIPPING_URL`.
fn variable(object: &str, secret: &str, taken: &mut BTreeSet<String>) -> String {
    let name = format!("{object}_{secret}").to_ascii_uppercase();
    let mut name = name.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    while name.starts_with(|c: char| c.is_ascii_digit()) || !taken.insert(name.clone()) {
        name.insert(0, '_');
    }
    name
}
