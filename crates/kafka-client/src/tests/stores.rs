//! Stores that keytool and OpenSSL wrote.

use rcgen::{CertificateParams, CertifiedIssuer, DnType, KeyPair};
use rustls::RootCertStore;

use super::{fixture, read};
use crate::store::{Store, StoreError, certify};

fn parse(name: &str, password: Option<&str>) -> Result<Store, StoreError> {
    Store::parse(&fixture(name), password)
}

#[test]
fn every_format_gives_the_same_key_and_certificates() {
    let certificates = |name| parse(name, None).unwrap().certificates;
    let chain = [certificates("leaf.pem"), certificates("ca.pem")].concat();
    let key = parse("key.pem", None).unwrap().keys[0].decrypt("").unwrap();
    for (name, password, expected) in [
        ("keystore.jks", "key-secret", &chain[..]),
        ("keystore.p12", "store-secret", &chain),
        ("two-passwords.p12", "key-secret", &chain),
        ("legacy.p12", "store-secret", &chain),
        ("encrypted-key.pem", "key-secret", &[]),
        ("des3-key.pem", "key-secret", &[]),
        ("legacy-key.pem", "key-secret", &[]),
    ] {
        let store = parse(name, Some("store-secret")).unwrap();
        assert_eq!(
            (
                store.keys[0].decrypt(password).unwrap(),
                &store.certificates[..]
            ),
            (key.clone_key(), expected),
            "{name}"
        );
        let wrong = parse(name, Some("wrong")).and_then(|it| it.keys[0].decrypt("wrong"));
        assert_eq!(wrong.err(), Some(StoreError::Password), "{name}");
    }
    for name in ["truststore.jks", "truststore.jceks", "truststore.p12"] {
        assert_eq!(
            parse(name, Some("store-secret")).unwrap().certificates,
            chain[1..]
        );
        assert_eq!(parse(name, Some("wrong")).err(), Some(StoreError::Password));
    }
    let keystore = parse("keystore.jks", Some("store-secret")).unwrap();
    assert_eq!(
        keystore.keys[0].decrypt("wrong").err(),
        Some(StoreError::Password)
    );
    assert_eq!(certificates("truststore.jks"), chain[1..]);
    assert_eq!(
        parse("truststore.p12", None).err(),
        Some(StoreError::Password)
    );
}

#[test]
fn a_truncated_store_is_refused_and_a_corrupt_one_does_not_panic() {
    for name in ["keystore.jks", "legacy.p12"] {
        let bytes = fixture(name);
        for length in 0..bytes.len() {
            assert!(Store::parse(&bytes[..length], Some("store-secret")).is_err());
        }
    }
    let bytes = fixture("keystore.jks");
    for at in 0..bytes.len() {
        let mut corrupt = bytes.clone();
        corrupt[at] ^= 0x84;
        assert!(Store::parse(&corrupt, Some("store-secret")).is_err());
        let store = Store::parse(&corrupt, None).unwrap_or_default();
        store
            .keys
            .iter()
            .for_each(|it| drop(it.decrypt("key-secret")));
        store
            .certificates
            .iter()
            .for_each(|it| drop(pilgrimage_tls::Certificate::parse(it)));
    }
}

#[test]
fn an_ec_key_from_keytool_is_paired_only_with_its_own_certificate() {
    let store = parse("self-signed.p12", Some("store-secret")).unwrap();
    let key = store.keys[0].decrypt("store-secret").unwrap();
    let others = parse("ca.pem", None).unwrap().certificates;
    let all = [&others[..], &store.certificates].concat();
    assert_eq!(certify(&all, &key).unwrap()[0].cert, store.certificates);
    assert!(certify(&others, &key).is_err());
}

#[test]
fn of_several_keys_the_broker_gets_the_valid_one_whose_issuer_it_names() {
    let generate = || KeyPair::generate().unwrap();
    let named = |name: &str| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params
    };
    let ca = |name| CertifiedIssuer::self_signed(named(name), generate()).unwrap();
    let (web, namesake, kafka, other) = (ca("web"), ca("kafka"), ca("kafka"), ca("other"));
    // The last certificate has the subject of its CA.
    let (key, mut params) = (generate(), named("kafka"));
    let valid = params.signed_by(&key, &kafka).unwrap();
    params.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let expired = params.signed_by(&key, &kafka).unwrap();
    let keys = [web.key().serialize_pem(), key.serialize_pem()];
    let certificates = [
        web.pem(),
        namesake.pem(),
        kafka.pem(),
        expired.pem(),
        valid.pem(),
    ];
    let store = (keys.concat() + &certificates.concat()).replace(['\r', '\n'], " ");
    let sent = |setting: &str, trusted: Option<&CertifiedIssuer<'_, KeyPair>>| {
        let lines = "bootstrap.servers=a:1\nsecurity.protocol=SSL\nssl.ca.location=ca.pem";
        let settings = read(format!("{lines}\n{setting}={store}")).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.map(|it| it.der().clone()));
        let names = roots.subjects();
        let names = Vec::from_iter(names.iter().map(|it| it.as_ref()));
        let resolver = &settings.0.tls.as_ref().unwrap().client_auth_cert_resolver;
        let algorithms = pilgrimage_tls::provider().signature_verification_algorithms;
        let chosen = resolver.resolve(&names, &algorithms.supported_schemes());
        chosen.map_or(Vec::new(), |it| it.cert.clone())
    };
    let (for_kafka, first) = (
        [valid.der().clone(), kafka.der().clone()],
        [web.der().clone()],
    );
    assert_eq!(sent("ssl.keystore.key", Some(&kafka)), for_kafka);
    assert_eq!(sent("ssl.keystore.key", None), first);
    assert!(sent("ssl.keystore.key", Some(&other)).is_empty());
    assert_eq!(sent("ssl.key.pem", Some(&other)), first);
}
