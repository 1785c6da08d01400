//! Stores that keytool and OpenSSL wrote.

use super::fixture;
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
    for name in ["truststore.jks", "truststore.p12"] {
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
    assert_eq!(certify(all, &key).unwrap().cert, store.certificates);
    assert!(certify(others, &key).is_err());
}
