//! Connecting, logging in, and the errors that explain a mistake.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use pilgrimage_kafka_wire::messages::*;
use pilgrimage_kafka_wire::{ErrorCode, Request};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ServerConfig, SupportedProtocolVersion};

use super::broker::{Script, respond, settings, start};
use super::fixture;
use crate::store::{Store, certify};
use crate::{Address, Connection, Error};

const PLAIN: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=ada\nsasl.password=right\n";

const OPEN: Script = |header, request, _| match request {
    Request::Metadata(_) => respond(header, MetadataResponse::default()),
    Request::SaslHandshake(_) => respond(
        header,
        SaslHandshakeResponse {
            error_code: ErrorCode::ILLEGAL_SASL_STATE,
            mechanisms: Vec::new(),
        },
    ),
    _ => None,
};

/// Its sessions last a millisecond, and one request.
const SECURED: Script = |header, request, number| match request {
    Request::SaslHandshake(request) => {
        let error_code = if request.mechanism == "PLAIN" {
            ErrorCode::NONE
        } else {
            ErrorCode::UNSUPPORTED_SASL_MECHANISM
        };
        respond(
            header,
            SaslHandshakeResponse {
                error_code,
                mechanisms: vec!["PLAIN".into(), "GSSAPI".into()],
            },
        )
    }
    Request::SaslAuthenticate(request) => {
        let error_code = if request.auth_bytes == "\0ada\0right" {
            ErrorCode::NONE
        } else {
            ErrorCode::SASL_AUTHENTICATION_FAILED
        };
        respond(
            header,
            SaslAuthenticateResponse {
                error_code,
                session_lifetime_ms: 1,
                ..Default::default()
            },
        )
    }
    Request::Metadata(_) if number == 3 => respond(header, MetadataResponse::default()),
    _ => None,
};

async fn call(address: &Address, lines: &str) -> Result<(), Error> {
    let mut connection = Connection::open(&settings(address, lines), address).await?;
    connection.call(&MetadataRequest::default()).await.map(drop)
}

#[track_caller]
fn assert_permanent(result: Result<(), Error>, words: &str) {
    let error = result.unwrap_err();
    assert!(
        !error.is_retryable() && error.to_string().contains(words),
        "{error}"
    );
}

pub(super) fn server(
    certificate: &str,
    key: &str,
    version: &'static SupportedProtocolVersion,
    client_ca: Option<&str>,
) -> ServerConfig {
    let store = |name| Store::parse(&fixture(name), Some("store-secret")).unwrap();
    let keystore = store(key);
    let key = keystore.keys[0].decrypt("store-secret").unwrap();
    let owners = [keystore.certificates, store("leaf.pem").certificates].concat();
    let key = CertifiedKey::new(
        store(certificate).certificates,
        certify(&owners, &key).unwrap().remove(0).key,
    );
    let provider = pilgrimage_tls::provider();
    let builder = ServerConfig::builder_with_provider(provider.clone());
    let builder = builder.with_protocol_versions(&[version]).unwrap();
    let builder = match client_ca {
        None => builder.with_no_client_auth(),
        Some(name) => {
            let mut roots = rustls::RootCertStore::empty();
            roots.add_parsable_certificates(store(name).certificates);
            let verifier =
                rustls::server::WebPkiClientVerifier::builder_with_provider(roots.into(), provider);
            builder.with_client_cert_verifier(verifier.build().unwrap())
        }
    };
    builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(key)))
}

#[tokio::test]
async fn a_certificate_is_accepted_as_java_accepts_it() {
    let (trusted, named) = ("not trusted", "not valid for the name");
    let unnamed = "ca.pem\nssl.endpoint.identification.algorithm=";
    let own = "self-signed.p12\nssl.truststore.password=store-secret";
    for (certificate, key, host, trust, refusal) in [
        ("leaf.pem", "key.pem", "127.0.0.1", "truststore.jks", None),
        ("leaf.pem", "key.pem", "127.0.0.1", "leaf.pem", None),
        ("leaf.pem", "key.pem", "127.0.0.1", own, Some(trusted)),
        ("leaf.pem", "key.pem", "localhost", "ca.pem", Some(named)),
        ("leaf.pem", "key.pem", "localhost", unnamed, None),
        ("common-name.pem", "key.pem", "localhost", "ca.pem", None),
        (
            "common-name.pem",
            "key.pem",
            "127.0.0.1",
            "ca.pem",
            Some(named),
        ),
        ("version-1.pem", "key.pem", "localhost", "ca.pem", None),
        (
            "version-1.pem",
            "key.pem",
            "localhost",
            "other-ca.pem",
            Some(trusted),
        ),
        (
            "version-1.pem",
            "self-signed.p12",
            "localhost",
            "ca.pem",
            Some("Signature"),
        ),
        ("forged.pem", "key.pem", "localhost", unnamed, Some(trusted)),
        (
            "expired.pem",
            "key.pem",
            "localhost",
            unnamed,
            Some("Expired"),
        ),
        ("self-signed.p12", "self-signed.p12", "localhost", own, None),
        (
            "self-signed.p12",
            "self-signed.p12",
            "localhost",
            unnamed,
            Some(trusted),
        ),
    ] {
        for version in rustls::ALL_VERSIONS {
            let port = start(Some(server(certificate, key, version, None)), OPEN)
                .await
                .port;
            let lines = format!("security.protocol=SSL\nssl.truststore.location={trust}");
            let result = call(
                &Address {
                    host: host.into(),
                    port,
                },
                &lines,
            )
            .await;
            match refusal {
                None => result.unwrap(),
                Some(words) => assert_permanent(result, words),
            }
        }
    }
}

#[tokio::test]
async fn a_client_certificate_comes_from_any_kind_of_store() {
    let address = start(
        Some(server(
            "leaf.pem",
            "key.pem",
            &rustls::version::TLS13,
            Some("ca.pem"),
        )),
        OPEN,
    )
    .await;
    let base = "security.protocol=SSL\nssl.ca.location=ca.pem\nssl.keystore.password=store-secret\nssl.key.password=key-secret";
    for lines in [
        "ssl.keystore.location=keystore.jks",
        "ssl.keystore.location=keystore.p12",
        "ssl.key.location=encrypted-key.pem\nssl.certificate.location=leaf.pem",
    ] {
        call(&address, &format!("{base}\n{lines}")).await.unwrap();
    }
    assert_permanent(call(&address, base).await, "requires a client certificate");
}

#[tokio::test]
async fn a_protocol_that_does_not_match_the_port_is_explained() {
    let (open, secured) = (start(None, OPEN).await, start(None, SECURED).await);
    let tls = start(
        Some(server("leaf.pem", "key.pem", &rustls::version::TLS13, None)),
        OPEN,
    )
    .await;
    assert_permanent(call(&tls, "").await, "requires TLS");
    assert_permanent(
        call(&open, "security.protocol=SSL\nssl.ca.location=ca.pem").await,
        "does not use TLS",
    );
    assert_permanent(call(&open, PLAIN).await, "does not use SASL");
    assert_permanent(call(&secured, "").await, "requires SASL");
    assert_permanent(
        call(&secured, &format!("{PLAIN}sasl.mechanism=SCRAM-SHA-512")).await,
        "PLAIN, GSSAPI",
    );
    assert_permanent(
        call(&secured, &format!("{PLAIN}sasl.password=wrong")).await,
        "SASL_AUTHENTICATION_FAILED",
    );
}

#[tokio::test]
async fn a_session_is_renewed_before_it_ends() {
    let address = start(None, SECURED).await;
    let mut connection = Connection::open(&settings(&address, PLAIN), &address)
        .await
        .unwrap();
    connection.call(&MetadataRequest::default()).await.unwrap();
    connection.call(&MetadataRequest::default()).await.unwrap();
}

#[tokio::test]
async fn a_lost_or_cancelled_call_is_retryable_and_ends_the_connection() {
    let closing = start(None, |_, _, _| None).await;
    assert!(matches!(call(&closing, "").await, Err(Error::Lost { .. })));

    let address = start(None, |_, _, number| {
        (number == 1).then(|| Bytes::from_static(&[0, 0, 0, 9, 0]))
    })
    .await;
    let mut connection = Connection::open(&settings(&address, ""), &address)
        .await
        .unwrap();
    let request = MetadataRequest::default();
    let waiting = tokio::time::timeout(Duration::from_millis(20), connection.call(&request));
    assert!(waiting.await.is_err());
    let error = connection
        .call(&MetadataRequest::default())
        .await
        .unwrap_err();
    assert!(matches!(error, Error::Lost { .. }) && error.is_retryable());
}

#[tokio::test]
async fn a_response_that_is_not_kafkas_is_refused() {
    let scripts: [(Script, &str); 4] = [
        (|_, _, _| Some("HTTP/1.1 400".into()), "serves HTTP"),
        (|_, _, _| Some("\x7f\0\0\0".into()), "exceeds the limit"),
        (|_, _, _| Some("\0\0\0\0".into()), "cannot read"),
        (
            |header, _, _| respond(header, ApiVersionsResponse::default()),
            "no version of Metadata",
        ),
    ];
    for (script, words) in scripts {
        assert_permanent(call(&start(None, script).await, "").await, words);
    }
}
