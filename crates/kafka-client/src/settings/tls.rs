//! The `ssl.*` settings.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use pilgrimage_tls::{Certificate, ServerVerifier};
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;

use super::{Setting, SettingsError, Source, read_file};
use crate::store::{Identities, Store, StoreError, certify};

pub(super) const NAME_CHECK: &str = "ssl.endpoint.identification.algorithm";
const KEYSTORE_PASSWORD: &str = "ssl.keystore.password";
const KEY_PASSWORD: &str = "ssl.key.password";
const CONVERSION: &str = "convert a store with `keytool -importkeystore -srckeystore OLD -destkeystore new.p12 -deststoretype PKCS12`, \
    a key with `openssl pkey -in OLD -out key.pem`, or a certificate with `openssl x509 -inform DER -in OLD -out certificate.pem`";

pub(super) fn read(source: &mut Source<'_>) -> Result<ClientConfig, SettingsError> {
    source.refuse_classes(&["ssl.engine.factory.class"])?;
    // The contents of a file show its type.
    for name in ["ssl.truststore.type", "ssl.keystore.type"] {
        let kind = source.value(name)?.unwrap_or_default().to_ascii_uppercase();
        if kind == "PKCS11" || kind.starts_with("WINDOWS-") || kind.starts_with("KEYCHAIN") {
            let problem = "names a store of a device or of the system, which cannot be read; use a JKS, PKCS12 or PEM file";
            return Err(source.error(name, problem));
        }
    }
    let algorithm = source.value(NAME_CHECK)?.map(|it| it.to_ascii_lowercase());
    let checks_name = match algorithm.as_deref() {
        None | Some("https") => true,
        Some("" | "none") => false,
        _ => {
            return Err(source.error(
                NAME_CHECK,
                "must be https, or empty to skip the check of the host name",
            ));
        }
    };
    let verifier = match truststore(source)? {
        Some(roots) => ServerVerifier::for_truststore(roots),
        None => {
            let problem = "is missing, and the system has no CA certificates; set it";
            let roots = pilgrimage_tls::system_roots()
                .map_err(|_| source.error("ssl.truststore.location", problem))?;
            ServerVerifier::new(roots)
        }
    };
    let builder = pilgrimage_tls::trusting(verifier.checking_name(checks_name))
        .map_err(|cause| source.error("security.protocol", format!("needs TLS: {cause}")))?;
    Ok(match identities(source)? {
        Some(all) => builder.with_client_cert_resolver(Arc::new(all)),
        None => builder.with_no_client_auth(),
    })
}

fn truststore(
    source: &mut Source<'_>,
) -> Result<Option<Vec<CertificateDer<'static>>>, SettingsError> {
    let names = [
        "ssl.truststore.certificates",
        "ssl.truststore.location",
        "ssl.ca.pem",
        "ssl.ca.location",
    ];
    // With `probe`, librdkafka looks for the system's certificates.
    let Some(setting) = source.take(&names)?.filter(|it| it.value != "probe") else {
        return Ok(None);
    };
    let password = source
        .take(&["ssl.truststore.password"])?
        .map(|it| it.value);
    let certificates = match std::fs::read_dir(locate(source, &setting)) {
        Ok(entries) => {
            let files = entries
                .flatten()
                .map(|it| it.path())
                .filter(|it| it.is_file());
            let stores = files.filter_map(|it| Store::parse(&read_file(&it).ok()?, None).ok());
            stores.flat_map(|it| it.certificates).collect()
        }
        Err(_) => {
            load(
                source,
                &setting,
                "ssl.truststore.password",
                password.as_deref(),
            )?
            .certificates
        }
    };
    match certificates
        .iter()
        .any(|it| Certificate::parse(it).is_some())
    {
        true => Ok(Some(certificates)),
        false => Err(source.error(
            setting.name,
            "has no certificate; add that of the brokers' CA",
        )),
    }
}

fn identities(source: &mut Source<'_>) -> Result<Option<Identities>, SettingsError> {
    let keys = [
        "ssl.keystore.key",
        "ssl.keystore.location",
        "ssl.key.pem",
        "ssl.key.location",
    ];
    let chains = [
        "ssl.keystore.certificate.chain",
        "ssl.certificate.pem",
        "ssl.certificate.location",
    ];
    let (setting, chain) = match (source.take(&keys)?, source.take(&chains)?) {
        (Some(setting), chain) => (setting, chain),
        (None, None) => return Ok(None),
        (None, Some(chain)) => {
            return Err(source.error(
                chain.name,
                "needs its private key; set ssl.keystore.key or ssl.key.location",
            ));
        }
    };
    let store_password = source.take(&[KEYSTORE_PASSWORD])?.map(|it| it.value);
    let key_password = source.take(&[KEY_PASSWORD])?.map(|it| it.value);
    let mut store = load(
        source,
        &setting,
        KEYSTORE_PASSWORD,
        store_password.as_deref(),
    )?;
    if let Some(chain) = chain {
        (store.certificates).extend(load(source, &chain, KEYSTORE_PASSWORD, None)?.certificates);
    }
    let passwords = [key_password, store_password].map(Option::unwrap_or_default);
    let (mut all, mut refusal) = (Vec::new(), None);
    for key in &store.keys {
        // As in Java, a key without a password of its own has that of its store.
        let key = (key.decrypt(&passwords[0])).or_else(|_| key.decrypt(&passwords[1]));
        let key = key.map_err(|cause| unreadable(source, &setting, KEY_PASSWORD, cause));
        let certified = key.and_then(|key| {
            certify(&store.certificates, &key).map_err(|it| source.error(setting.name, it))
        });
        match certified {
            Ok(certified) => all.extend(certified.into_iter().map(Arc::new)),
            // The brokers may want another key.
            Err(error) => refusal = refusal.or(Some(error)),
        }
    }
    if all.is_empty() {
        let problem =
            "has no private key; remove the setting if the brokers need no client certificate";
        return Err(refusal.unwrap_or_else(|| source.error(setting.name, problem)));
    }
    let insists = !setting.name.starts_with("ssl.keystore.");
    Ok(Some(Identities { all, insists }))
}

/// Java resolves a relative path from the working directory. If nothing is there, it may be beside the file.
fn locate(source: &Source<'_>, setting: &Setting) -> PathBuf {
    let path = Path::new(&setting.value);
    let beside = source.path.parent().map(|it| it.join(path));
    beside
        .filter(|it| !path.exists() && it.exists())
        .unwrap_or_else(|| path.into())
}

/// Reads the store that the setting names or contains.
fn load(
    source: &Source<'_>,
    setting: &Setting,
    password_name: &'static str,
    password: Option<&str>,
) -> Result<Store, SettingsError> {
    // PEM text in place of a path must not appear in an error.
    let bytes = if setting.name.ends_with(".location") && !setting.value.contains("-----") {
        let path = locate(source, setting);
        read_file(&path).map_err(|cause| {
            source.error(
                setting.name,
                format!("names {}, which cannot be read: {cause}", path.display()),
            )
        })?
    } else {
        setting.value.clone().into_bytes()
    };
    Store::parse(&bytes, password)
        .map_err(|cause| unreadable(source, setting, password_name, cause))
}

fn unreadable(
    source: &Source<'_>,
    store: &Setting,
    password_name: &'static str,
    cause: StoreError,
) -> SettingsError {
    match cause {
        StoreError::Password => source.error(
            password_name,
            format!(
                "is missing or wrong; set it to the password for {}",
                store.name
            ),
        ),
        StoreError::Format => source.error(
            store.name,
            format!("is not JKS, PKCS12 or PEM with a supported encryption; {CONVERSION}"),
        ),
    }
}
