//! Tests of the settings and the stores, and of the client against a scripted broker on loopback.

mod admin;
mod broker;
mod connection;
mod oauth;
mod settings;
mod stores;

use std::path::Path;

use crate::{Settings, SettingsError};

/// The script `make` in this directory creates its files.
const STORES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/tests/stores");

fn fixture(name: &str) -> Vec<u8> {
    std::fs::read(Path::new(STORES).join(name)).unwrap()
}

/// Reads a properties file with these contents that lies beside the stores.
fn read(contents: impl AsRef<[u8]>) -> Result<Settings, SettingsError> {
    let directory = tempfile::tempdir().unwrap();
    for entry in std::fs::read_dir(STORES).unwrap().flatten() {
        std::fs::copy(entry.path(), directory.path().join(entry.file_name())).unwrap();
    }
    let path = directory.path().join("client.properties");
    std::fs::write(&path, contents).unwrap();
    Settings::read(&path)
}
