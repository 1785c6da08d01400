//! Tests of the client against peers that misbehave as real networks and nodes do.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;
use pilgrimage_api::v1::Problem;
use pilgrimage_core::record::{Assignment, Batch, BatchBuilder, Codec, Producer, Record, assign};
use pilgrimage_core::types::{Code, LeaderEpoch, Offset, Partition, Timestamp, TopicId, TopicName};

/// Answers each connection with the next of `answers`, closes it, and keeps the request lines, each followed
/// by its credentials.
pub(crate) async fn peer(answers: Vec<Vec<u8>>) -> (Client, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let seen = Arc::new(Mutex::new(Vec::new()));
    let (mut answers, log) = (VecDeque::from(answers), Arc::clone(&seen));
    tokio::spawn(async move {
        while let Some(answer) = answers.pop_front() {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.windows(4).any(|end| end == b"\r\n\r\n") {
                assert_ne!(
                    socket.read_buf(&mut request).await.unwrap(),
                    0,
                    "closed within a request"
                );
            }
            let request = String::from_utf8_lossy(&request);
            let mut line = request.lines().next().unwrap().to_owned();
            line.extend(
                request
                    .lines()
                    .find_map(|line| line.strip_prefix("authorization:")),
            );
            log.lock().unwrap().push(line);
            socket.write_all(&answer).await.unwrap();
            // What is still on its way in is taken off, or closing would reset the connection
            // before the answer is read.
            socket.shutdown().await.unwrap();
            let _ = tokio::io::copy(&mut socket, &mut tokio::io::sink()).await;
        }
    });
    let options = ClientOptions {
        patience: Duration::from_millis(400),
        ..ClientOptions::default()
    };
    (Client::with_options(&url, options).unwrap(), seen)
}

pub(crate) fn answer(status: &str, headers: &str, body: &[u8]) -> Vec<u8> {
    let mut bytes = format!("HTTP/1.1 {status}\r\nconnection: close\r\n{headers}\r\n").into_bytes();
    bytes.extend_from_slice(body);
    bytes
}

pub(crate) fn json(status: &str, body: &str) -> Vec<u8> {
    answer(
        status,
        &format!("content-length: {}\r\n", body.len()),
        body.as_bytes(),
    )
}

pub(crate) fn problem(code: Code) -> Vec<u8> {
    let body = serde_json::to_string(&Problem::new(code, "says the test")).unwrap();
    json(&format!("{} X", code.status()), &body)
}

fn topic() -> TopicName {
    "orders".parse().unwrap()
}

fn stored(base: u64, values: &[&str]) -> Batch {
    let mut builder = BatchBuilder::default();
    for value in values {
        builder.push(&Record::text(*value), Timestamp(1));
    }
    let batch = builder.build(Codec::None, Producer::default()).unwrap();
    let mut bytes = BytesMut::from(batch.bytes().as_ref());
    let to = Assignment {
        topic_id: TopicId(uuid::Uuid::nil()),
        partition: Partition(0),
        leader_epoch: LeaderEpoch(1),
        base_offset: Offset(base),
        durable_at_append: Offset(base),
        append_time: Timestamp(1),
        use_append_time: false,
        prev_crc: 0,
    };
    assign(&mut bytes, &to).unwrap();
    Batch::take(&mut bytes.freeze()).unwrap()
}

fn batches(high_watermark: u64, bodies: &[&[u8]]) -> Vec<u8> {
    answer(
        "200 OK",
        &format!("pilgrimage-high-watermark: {high_watermark}\r\n"),
        &bodies.concat(),
    )
}

#[test]
fn an_address_is_taken_with_or_without_its_scheme_and_nothing_else_is() {
    for (given, url) in [
        ("localhost:8080", "http://localhost:8080"),
        ("http://[::1]:9/", "http://[::1]:9"),
        ("http://proxy/node/1/", "http://proxy/node/1"),
    ] {
        assert_eq!(Client::new(given).unwrap().url(), url);
    }
    for bad in [
        "",
        "ftp://x",
        "http://",
        "http://u:p@x",
        "http://x/?a=b",
        "http://x:99999",
        "a b",
    ] {
        assert!(
            matches!(Client::new(bad), Err(ClientError::Address { .. })),
            "{bad:?} was taken"
        );
    }
}

#[tokio::test]
async fn a_write_is_repeated_when_it_was_refused_for_the_moment() {
    let ack = r#"{"partition":0,"offset":7,"timestamp":5,"durability":"fsync"}"#;
    let (client, seen) = peer(vec![problem(Code::Overloaded), json("200 OK", ack)]).await;
    let published = client
        .publish(&topic(), &Publish::new("x"), &ProduceOptions::default())
        .await
        .unwrap();
    assert_eq!(published.position.map(|at| at.offset), Some(7));
    assert_eq!(
        seen.lock().unwrap().as_slice(),
        ["POST /v1/topics/orders/publish HTTP/1.1"; 2]
    );
}

#[tokio::test]
async fn a_write_that_may_have_happened_is_repeated_only_under_a_key() {
    for broken in [
        problem(Code::Internal),
        b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n{".to_vec(),
        Vec::new(),
    ] {
        let off = ProduceOptions {
            idempotency: Idempotency::Off,
            ..ProduceOptions::default()
        };
        let (client, seen) = peer(vec![broken.clone(), json("200 OK", "{}")]).await;
        let error = client
            .publish(&topic(), &Publish::new("x"), &off)
            .await
            .unwrap_err();
        assert_eq!(
            error.outcome(),
            pilgrimage_core::types::Outcome::Unknown,
            "{error}"
        );
        assert_eq!(seen.lock().unwrap().len(), 1, "{error}");

        let ack = r#"{"partition":0,"offset":7,"timestamp":5,"durability":"fsync"}"#;
        let (client, seen) = peer(vec![broken.clone(), json("200 OK", ack)]).await;
        let published = client
            .publish(&topic(), &Publish::new("x"), &ProduceOptions::default())
            .await
            .unwrap();
        assert_eq!(published.position.map(|at| at.offset), Some(7));
        assert_eq!(seen.lock().unwrap().len(), 2);

        // That the last try was refused says nothing of the first.
        let refused = problem(Code::InsufficientStorage);
        let (client, _) = peer(vec![broken, refused.clone(), refused]).await;
        let error = client
            .publish(&topic(), &Publish::new("x"), &ProduceOptions::default())
            .await
            .unwrap_err();
        assert_eq!(
            error.outcome(),
            pilgrimage_core::types::Outcome::Unknown,
            "{error}"
        );
    }
}

#[tokio::test]
async fn responses_that_break_off_do_not_prolong_the_retries_beyond_their_deadline() {
    let broken = answer("200 OK", "content-length: 9\r\n", b"{");
    let (client, _) = peer(vec![broken, json("200 OK", "{}")]).await;
    let mut call = client.request(Method::POST, "/").repeatable(true);
    call.resend_until = tokio::time::Instant::now();
    assert_eq!(call.answer().await.unwrap_err().outcome(), Outcome::Unknown);
}

#[tokio::test]
async fn a_node_that_is_not_there_is_an_error_that_names_it() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    drop(listener);
    let error = Client::new(&address.to_string())
        .unwrap()
        .node()
        .await
        .unwrap_err();
    let text = error.to_string();
    assert!(matches!(error, ClientError::Connect { .. }), "{text}");
    assert!(
        text.contains(&address.to_string()) && text.contains("refused"),
        "{text}"
    );
}

#[tokio::test]
async fn when_a_node_does_not_answer_the_next_one_is_asked_and_stays_the_one() {
    let gone = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = gone.local_addr().unwrap();
    drop(gone);
    let refused = problem(Code::TopicNotFound);
    let (there, seen) = peer(vec![refused.clone(), refused]).await;
    let client = Client::new(&format!("{address}/,{}", there.url())).unwrap();
    assert_eq!(client.urls(), format!("http://{address},{}", there.url()));
    for _ in 0..2 {
        let error = client.topic(&topic()).await.unwrap_err();
        assert_eq!(error.code(), Some(Code::TopicNotFound));
        assert_eq!(client.url(), there.url());
    }
    assert_eq!(*seen.lock().unwrap(), ["GET /v1/topics/orders HTTP/1.1"; 2]);
}

#[tokio::test]
async fn a_follower_that_is_cut_off_goes_on_after_the_last_record_it_gave() {
    let page = |records: &[u64], next: &str| {
        let records = records.iter().map(
            |offset| serde_json::json!({"partition": 0, "offset": offset, "timestamp": 1, "value": "v"}),
        );
        let records: Vec<_> = records.collect();
        let page = serde_json::json!({"records": records, "next": next, "high_watermark": 9});
        json("200 OK", &page.to_string())
    };
    let half = page(&[5, 6], "0:7@3,1:0")[..200].to_vec();
    let answers = vec![
        page(&[], "0:5@2,1:0"),
        half,
        page(&[5, 6], "0:7@3,1:0"),
        page(&[7], "0:8@3,1:0"),
    ];
    let (client, seen) = peer(answers).await;
    let read = Read {
        from: Start::Latest,
        ..Read::default()
    };
    let mut follow = client.follow(&topic(), None, read);
    let mut given = Vec::new();
    for _ in 0..3 {
        let offset = follow.next().await.unwrap().offset;
        given.push((offset, follow.position().unwrap().to_string()));
    }
    let given: Vec<_> = given
        .iter()
        .map(|(at, next)| (*at, next.as_str()))
        .collect();
    assert_eq!(given, [(5, "0:6,1:0"), (6, "0:7@3,1:0"), (7, "0:8@3,1:0")]);
    let path = "GET /v1/topics/orders/records?from=";
    let more = "limit=1000&wait=20000ms";
    assert_eq!(
        seen.lock().unwrap().as_slice(),
        [
            format!("{path}latest HTTP/1.1"),
            format!("{path}0%3A5%402%2C1%3A0&{more} HTTP/1.1"),
            format!("{path}0%3A5%402%2C1%3A0&{more} HTTP/1.1"),
            format!("{path}0%3A7%403%2C1%3A0&{more} HTTP/1.1"),
        ]
    );
}

#[tokio::test]
async fn a_follower_with_a_filter_comes_back_behind_what_it_has_looked_through() {
    let page = |offset: u64, next: u64| {
        let record = format!(r#"{{"partition":0,"offset":{offset},"timestamp":1,"value":"v"}}"#);
        let page = format!(r#"{{"records":[{record}],"next":"{next}","high_watermark":99}}"#);
        json("200 OK", &page)
    };
    let empty = r#"{"records":[],"next":"50","high_watermark":50}"#;
    let answers = vec![page(4, 40), json("200 OK", empty), page(60, 61)];
    let (client, seen) = peer(answers).await;
    let read = Read {
        from: Start::Earliest,
        key: Some("k".into()),
        ..Read::default()
    };
    let mut follow = client.follow(&topic(), Some(Partition(0)), read);
    assert_eq!(follow.next().await.unwrap().offset, 4);
    assert_eq!(follow.position().unwrap().to_string(), "40");
    assert_eq!(follow.next().await.unwrap().offset, 60);
    let path = "GET /v1/topics/orders/partitions/0/records?from=";
    assert_eq!(
        seen.lock().unwrap().as_slice(),
        [
            format!("{path}earliest&key=k HTTP/1.1"),
            format!("{path}40&limit=1000&wait=20000ms&key=k HTTP/1.1"),
            format!("{path}50&limit=1000&wait=20000ms&key=k HTTP/1.1"),
        ]
    );
}

#[tokio::test]
async fn a_follower_of_a_topic_that_is_gone_is_told_so() {
    let (client, _) = peer(vec![problem(Code::TopicNotFound)]).await;
    let error = client
        .follow(&topic(), None, Read::default())
        .next()
        .await
        .unwrap_err();
    assert_eq!(error.code(), Some(Code::TopicNotFound));
}

#[tokio::test]
async fn batches_go_on_where_the_connection_broke_and_end_where_they_should() {
    let (first, second) = (stored(0, &["a", "b"]), stored(2, &["c"]));
    let torn = &second.bytes()[..100];
    let (client, seen) = peer(vec![
        batches(3, &[first.bytes(), torn]),
        batches(3, &[second.bytes()]),
    ])
    .await;
    let mut reader = client.batches(
        &topic(),
        Partition(0),
        ReadBatches::range(Offset(1), Offset(3)),
    );
    let mut read = Vec::new();
    while let Some(batch) = reader.next().await.unwrap() {
        read.push(batch);
    }
    assert_eq!(read, [first, second]);
    let path = "GET /v1/topics/orders/partitions/0/records?from=";
    let lines = seen.lock().unwrap().clone();
    assert_eq!(lines.len(), 2, "{lines:?}");
    assert!(
        lines[0].starts_with(&format!("{path}1&"))
            && lines[1].starts_with(&format!("{path}2%401&")),
        "{lines:?}"
    );
}

#[tokio::test]
async fn a_batch_that_was_changed_on_the_way_is_not_given_out() {
    let batch = stored(0, &["a"]);
    for at in 0..batch.bytes().len() {
        let mut bytes = batch.bytes().to_vec();
        bytes[at] ^= 1;
        let (client, _) = peer(vec![batches(1, &[&bytes])]).await;
        let mut reader = client.batches(
            &topic(),
            Partition(0),
            ReadBatches::range(Offset(0), Offset(1)),
        );
        // A longer length than was sent looks like a connection that broke; all else is damage.
        let error = reader.next().await.unwrap_err();
        let told = matches!(
            error,
            ClientError::Batch { .. } | ClientError::OutOfOrder { .. }
        );
        assert!(told || (8..12).contains(&at), "byte {at}: {error}");
    }
}

#[tokio::test]
async fn a_hole_between_batches_is_an_error() {
    let (client, _) = peer(vec![batches(
        9,
        &[stored(0, &["a"]).bytes(), stored(2, &["c"]).bytes()],
    )])
    .await;
    let mut reader = client.batches(
        &topic(),
        Partition(0),
        ReadBatches::range(Offset(0), Offset(3)),
    );
    assert!(reader.next().await.unwrap().is_some());
    let error = reader.next().await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "expected the batch that holds offset 1, received offsets 2 to 3"
    );
}

#[tokio::test]
async fn a_stream_of_lines_that_fails_half_way_says_how_much_was_taken() {
    let mut document = Problem::new(Code::InvalidBody, "line 3 is not JSON");
    document.acknowledged = Some(2);
    let body = format!(
        "{}\n{}\n",
        r#"{"acknowledged":2,"positions":[],"durability":"fsync","done":false}"#,
        serde_json::to_string(&document).unwrap()
    );
    let (client, _) = peer(vec![json("200 OK", &body)]).await;
    let error = client
        .produce_ndjson(&topic(), &b"{}\n"[..], &ProduceOptions::default())
        .await
        .unwrap_err();
    let ClientError::Problem { problem, .. } = error else {
        panic!("{error}")
    };
    assert_eq!(*problem, document);
}

#[tokio::test]
async fn credentials_go_to_every_node_but_not_to_a_login_and_are_never_shown() {
    let (first, at_first) = peer(vec![problem(Code::NotReady)]).await;
    let (done, broken) = (
        json("204 No Content", ""),
        json("200 OK", r#"{"token":"s3cret"}"#),
    );
    let (second, at_second) = peer(vec![done.clone(), done, broken]).await;
    let security = ClientSecurity::default().credentials(Credentials::token(" s3cret\r\n"));
    let urls = format!("{},{}", first.url(), second.url());
    let client = Client::secured(&urls, ClientOptions::default(), security.clone()).unwrap();
    client.logout().await.unwrap();
    let ada = client.with_credentials(Credentials::password("ada", "pw"));
    ada.delete_user("../topics/t?").await.unwrap();
    let login = client.login("ada", "s3cret").await.unwrap_err();
    let logout = "POST /v1/logout HTTP/1.1 Bearer s3cret";
    assert_eq!(*at_first.lock().unwrap(), [logout]);
    assert_eq!(
        *at_second.lock().unwrap(),
        [
            logout,
            "DELETE /v1/users/..%2Ftopics%2Ft%3F HTTP/1.1 Basic YWRhOnB3",
            "POST /v1/login HTTP/1.1"
        ]
    );
    let in_url = Client::new("http://ada:s3cret,s3cret@node").unwrap_err();
    let shown = format!("{client:?} {security:?} {login:?} {in_url:?}");
    assert!(!shown.contains("s3cret"), "{shown}");
}

#[tokio::test]
async fn a_401_ends_a_follower_and_a_batch_reader_at_once() {
    let mut rejected = Problem::new(Code::Forbidden, "the token is not valid");
    rejected.status = 401;
    let rejected = json("401 X", &serde_json::to_string(&rejected).unwrap());
    let (client, seen) = peer(vec![rejected; 3]).await;
    let client = client.with_credentials(Credentials::token("two\nlines"));
    let followed = client.follow(&topic(), None, Read::default()).next().await;
    assert_eq!(followed.unwrap_err().status(), Some(401));
    let mut batches = client.batches(&topic(), Partition(0), ReadBatches::follow(Offset(0)));
    assert_eq!(batches.next().await.unwrap_err().status(), Some(401));
    let seen = seen.lock().unwrap();
    assert_eq!(seen.len(), 2);
    assert!(seen.iter().all(|line| line.ends_with("Bearer malformed")));
}

#[tokio::test]
async fn unusable_pem_is_refused_before_any_request() {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let (cert, key) = (made.cert.pem(), made.signing_key.serialize_pem());
    let secured =
        |security| Client::secured("https://localhost", ClientOptions::default(), security);
    let trusting = ClientSecurity::default().ca_pem(format!("\u{feff}{cert}"));
    secured(trusting.clone().identity_pem(format!("{cert}{key}"))).unwrap();
    for (security, why) in [
        (
            ClientSecurity::default().ca_pem(key.clone()),
            "the CA is not",
        ),
        (trusting.clone().identity_pem(cert), "private key"),
        (trusting.identity_pem(key), "needs a certificate"),
    ] {
        let error = secured(security).unwrap_err();
        assert!(error.is_tls() && !error.retryable(), "{error}");
        assert!(error.to_string().contains(why), "{error}");
    }
}
