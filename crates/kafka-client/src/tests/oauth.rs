//! OAUTHBEARER, against a token endpoint and a scripted broker on loopback.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use futures_util::future::join_all;
use pilgrimage_kafka_wire::Request;
use pilgrimage_kafka_wire::messages::{SaslAuthenticateResponse, SaslHandshakeResponse};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio_rustls::TlsAcceptor;

use super::broker::{Script, respond, settings, start};
use super::connection::server;
use crate::oauth::lifetime;
use crate::sasl::Login;
use crate::{Connection, Error, Settings};

const SASL: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n";
const MODULE: &str =
    "sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required";
const GOOD: &str = r#"{"access_token":"good","expires_in":3600}"#;

/// It accepts the token `good`, and quotes any other.
const BROKER: Script = |header, request, _| match request {
    Request::SaslHandshake(_) => respond(header, SaslHandshakeResponse::default()),
    Request::SaslAuthenticate(request) => {
        let mut response = SaslAuthenticateResponse::default();
        if !request
            .auth_bytes
            .starts_with(b"n,,\x01auth=Bearer good\x01")
        {
            response.auth_bytes = request.auth_bytes;
        }
        respond(header, response)
    }
    _ => None,
};

/// The credentials and the body of each request.
type Seen = UnboundedReceiver<(String, String)>;

/// Sends these responses in turn, and then closes its port. Returns its setting.
async fn endpoint(responses: &[(u16, &str)], has_tls: bool) -> (String, Seen) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (scheme, address) = (
        if has_tls { "https" } else { "http" },
        listener.local_addr().unwrap(),
    );
    let responses = Vec::from_iter(responses.iter().map(|(status, body)| {
        let length = body.len();
        format!("HTTP/1.1 {status} X\r\nconnection: close\r\nlocation: /other\r\ncontent-length: {length}\r\n\r\n{body}")
    }));
    let tls = TlsAcceptor::from(Arc::new(server(
        "leaf.pem",
        "key.pem",
        &rustls::version::TLS13,
        None,
    )));
    let (requests, seen) = unbounded_channel();
    tokio::spawn(async move {
        for response in responses {
            let socket = listener.accept().await.unwrap().0;
            let request = match has_tls {
                true => serve(tls.accept(socket).await.ok()?, &response).await,
                false => serve(socket, &response).await,
            };
            let _ = requests.send(request?);
        }
        Some(())
    });
    let url = format!("{scheme}://user:secret@{address}/token?key=secret");
    (
        format!("{SASL}sasl.oauthbearer.token.endpoint.url={url}\n"),
        seen,
    )
}

async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    response: &str,
) -> Option<(String, String)> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while 2 < stream.read_line(&mut head).await.ok()? {}
    let header = |name| head.lines().find_map(|it| it.strip_prefix(name));
    let mut body = vec![0; header("content-length: ")?.parse().ok()?];
    stream.read_exact(&mut body).await.ok()?;
    stream.write_all(response.as_bytes()).await.ok()?;
    stream.flush().await.ok()?;
    let credentials = BASE64_STANDARD
        .decode(header("authorization: Basic ")?)
        .ok()?;
    Some((
        String::from_utf8(credentials).ok()?,
        String::from_utf8(body).ok()?,
    ))
}

async fn client(lines: &str) -> Settings {
    settings(&start(None, BROKER).await, lines)
}

async fn log_in(settings: &Settings) -> Result<(), Error> {
    Connection::open(settings, &settings.bootstrap()[0])
        .await
        .map(drop)
}

async fn with_responses(responses: &[(u16, &str)]) -> Settings {
    let (url, _) = endpoint(responses, false).await;
    client(&format!("{url}{MODULE} clientId=ada clientSecret=secret;")).await
}

#[tokio::test]
async fn each_spelling_sends_its_credentials_scope_and_extensions() {
    let handler = "sasl.login.callback.handler.class=org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerLoginCallbackHandler";
    let (new, scope) = (
        "sasl.oauthbearer.client.credentials",
        "sasl.oauthbearer.scope=a b",
    );
    let options =
        format!("{MODULE} clientId=ada clientSecret='s+/' scope='a b' extension_pool=p1;");
    for (lines, credentials, scope) in [
        (format!("{handler}\n{options}"), "ada:s+/", "a b"),
        (
            format!("{options}\nsasl.oauthbearer.header.urlencode=true"),
            "ada:s%2B%2F",
            "a%20b",
        ),
        (
            format!(
                "{MODULE} clientId=old extension_pool=p1;\n{new}.client.id=ada\n{new}.client.secret=s\n{scope}"
            ),
            "ada:s",
            "a b",
        ),
        (
            format!(
                "sasl.oauthbearer.method=oidc\nsasl.oauthbearer.client.id=ada\nsasl.oauthbearer.client.secret=s\n{scope}\nsasl.oauthbearer.extensions=pool=p1"
            ),
            "ada:s",
            "a b",
        ),
    ] {
        let (url, mut seen) = endpoint(&[(200, GOOD)], false).await;
        let settings = client(&format!("{url}{lines}")).await;
        assert_eq!(settings.unused(), [""; 0]);
        let Some(Login::Bearer(bearer)) = &settings.0.login else {
            panic!("{lines}");
        };
        let message = bearer.message(&bearer.token().await.unwrap());
        assert_eq!(message, "n,,\x01auth=Bearer good\x01pool=p1\x01\x01");
        let body = format!("grant_type=client_credentials&scope={scope}");
        assert_eq!(seen.recv().await, Some((credentials.into(), body)));
    }
}

#[tokio::test]
async fn connections_share_a_token_only_while_it_lasts() {
    let settings = with_responses(&[(200, GOOD)]).await;
    for result in join_all([(); 4].map(|()| log_in(&settings))).await {
        result.unwrap();
    }
    let settings = with_responses(&[(200, &GOOD.replace("3600", "0")), (503, "")]).await;
    log_in(&settings).await.unwrap();
    let error = log_in(&settings).await.unwrap_err();
    assert!(matches!(error, Error::Token { .. }) && error.is_retryable());
}

#[tokio::test]
async fn a_refused_token_is_replaced_and_only_a_new_one_fails_for_good() {
    let bad = GOOD.replace("good", "secret");
    let settings = with_responses(&[(200, &bad), (200, &bad), (200, GOOD)]).await;
    let Some(Login::Bearer(bearer)) = &settings.0.login else {
        panic!("{settings:?}");
    };
    bearer.token().await.unwrap();
    for is_retryable in [true, false] {
        let error = log_in(&settings).await.unwrap_err();
        assert_eq!(error.is_retryable(), is_retryable, "{error}");
        assert!(!error.to_string().contains("secret"), "{error}");
    }
    log_in(&settings).await.unwrap();
}

#[tokio::test]
async fn a_failure_of_the_endpoint_is_named_without_what_it_quotes() {
    let huge = " ".repeat(1 << 20);
    for (status, body, words, is_retryable) in [
        (
            401,
            r#"{"error":"hunter2","error_description":"hunter2"}"#,
            "id and secret",
            false,
        ),
        (400, r#"{"error":"invalid_scope"}"#, "invalid_scope", false),
        (307, "", "redirects", false),
        (429, "", "429", true),
        (200, "<html>hunter2", "no access_token", false),
        (
            200,
            r#"{"access_token":"hunter2\u0001a=b"}"#,
            "no access_token",
            false,
        ),
        (200, &huge, "larger than", false),
    ] {
        let error = log_in(&with_responses(&[(status, body)]).await)
            .await
            .unwrap_err();
        let text = error.to_string();
        assert_eq!(error.is_retryable(), is_retryable, "{text}");
        assert!(text.contains(words) && text.contains("/token: "), "{text}");
        assert!(
            !text.contains("hunter2") && !text.contains("user:"),
            "{text}"
        );
    }
}

#[tokio::test]
async fn the_endpoints_certificate_is_verified_with_the_login_modules_truststore() {
    for (truststore, host, is_trusted) in [
        ("ca.pem", "127.0.0.1", true),
        ("other-ca.pem", "127.0.0.1", false),
        ("ca.pem", "localhost", false),
    ] {
        let url = endpoint(&[(200, GOOD)], true)
            .await
            .0
            .replace("127.0.0.1", host);
        let tls = format!(
            "ssl.truststore.location='{truststore}' ssl.endpoint.identification.algorithm=''"
        );
        let settings = client(&format!("{url}{MODULE} clientId=a clientSecret=b {tls};")).await;
        match log_in(&settings).await {
            Ok(()) => assert!(is_trusted),
            Err(error) => assert!(
                !is_trusted && !error.is_retryable() && error.to_string().contains("certificate"),
                "{error}"
            ),
        }
    }
}

#[tokio::test]
async fn a_token_file_is_read_for_each_login() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().display();
    let settings = client(&format!(
        "{SASL}sasl.oauthbearer.token.endpoint.url=file:{path}"
    ))
    .await;
    assert!(matches!(log_in(&settings).await, Err(Error::Token { .. })));
    std::fs::write(&file, "good\n").unwrap();
    log_in(&settings).await.unwrap();
}

#[test]
fn a_token_lasts_for_the_shorter_of_its_stated_and_its_claimed_time() {
    let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1000);
    let jwt = |end: u64| {
        format!(
            "a.{}.c",
            BASE64_URL_SAFE_NO_PAD.encode(json!({"exp": end}).to_string())
        )
    };
    for (stated, token, seconds) in [
        (json!(60), jwt(1030), 30),
        (json!("20"), jwt(1030), 20),
        (json!(null), jwt(1030), 30),
        (json!(60), jwt(5), 0),
        (json!(60), "opaque".into(), 60),
        (json!(null), "opaque".into(), 0),
        (json!(u64::MAX), jwt(u64::MAX), 86_400),
    ] {
        let found = lifetime(&json!({"expires_in": stated}), &token, now);
        assert_eq!(found, Duration::from_secs(seconds), "{stated} {token}");
    }
}
