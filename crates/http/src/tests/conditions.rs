//! A condition is judged by its value, and no route accepts an unknown parameter silently.

use super::Node;
use super::consumers::JSON;

const TRANSACTION: &str = r#"{"records": {"t": [{"value": 1}]}}"#;

const PAST: &str = "Sun, 06 Nov 1994 08:49:37 GMT";
const WRITES: [(&str, &str, &str); 7] = [
    ("POST", "/v1/transactions", TRANSACTION),
    ("POST", "/v1/topics/t/publish", "1"),
    ("POST", "/v1/topics/t/records", r#"[{"value": 1}]"#),
    ("PUT", "/v1/topics/t", "{}"),
    ("PATCH", "/v1/topics/t", "{}"),
    (
        "POST",
        "/send",
        r#"{"id": "broker1", "topic": "t", "message": "m"}"#,
    ),
    ("DELETE", "/v1/topics/t", ""),
];

async fn status(
    node: &Node,
    (method, path, body): (&str, &str, &str),
    header: (&str, &str),
) -> u16 {
    let headers = [("content-type", JSON), header];
    node.ask(method, path, &headers, body.as_bytes())
        .await
        .status
}

#[tokio::test]
async fn a_condition_that_holds_or_asks_for_nothing_lets_a_write_pass() {
    let node = Node::start().await;
    for header in [
        ("if-match", "*"),
        ("if-match", ""),
        ("if-none-match", r#"W/"stale", "older""#),
        ("if-unmodified-since", "Fri, 01 Jan 2500 00:00:00 GMT"),
        ("if-unmodified-since", "0"),
        ("dry-run", "False"),
        ("expected-offset", ""),
    ] {
        for write in WRITES {
            assert!(
                status(&node, write, header).await < 300,
                "{write:?} {header:?}"
            );
        }
    }
    for (method, path, body) in WRITES {
        let write = (method, &*format!("{path}?dry_run=false"), body);
        assert!(
            status(&node, write, ("dry-run", "0")).await < 300,
            "{write:?}"
        );
    }
    for header in [
        ("if-match", "*"),
        ("if-unmodified-since", PAST),
        ("dry-run", "true"),
    ] {
        assert_eq!(status(&node, ("GET", "/v1/topics", ""), header).await, 200);
    }
}

#[tokio::test]
async fn a_star_asks_whether_the_resource_exists() {
    let node = Node::start().await;
    let (absent, present) = (("if-none-match", "*"), ("if-match", "*"));
    for write in [
        ("PUT", "/v1/topics/t", "{}"),
        ("PUT", "/v1/queues/t", "{}"),
        (
            "PUT",
            "/v1/schedules/s",
            r#"{"topic": "t", "every": "300d", "record": {"value": 1}}"#,
        ),
        (
            "PUT",
            "/v1/sources/s",
            r#"{"topic": "t", "verify": "github", "secrets": ["s"]}"#,
        ),
        ("POST", "/v1/topics/new/publish", "1"),
        ("POST", "/subjects/s/versions", r#"{"schema": "\"int\""}"#),
    ] {
        assert_eq!(status(&node, write, present).await, 400, "{write:?}");
        let racing = [(); 4].map(|()| status(&node, write, absent));
        let statuses = futures_util::future::join_all(racing).await;
        assert_eq!(
            statuses.iter().filter(|it| **it < 300).count(),
            1,
            "{write:?} {statuses:?}"
        );
        assert_eq!(status(&node, write, absent).await, 400, "{write:?}");
        assert_eq!(status(&node, write, present).await, 200, "{write:?}");
    }
    let keyed = [absent, ("idempotency-key", "k")];
    let retry = node
        .ask("POST", "/v1/topics/new/publish", &keyed, b"1")
        .await;
    assert_eq!(retry.json()["outcome"], "unknown");
}

#[tokio::test]
async fn an_acquire_ignores_every_spelling_of_timeout_in_its_query() {
    let node = Node::start().await;
    for name in ["timeout", "timeout_ms", "timeoutMs", "Timeout"] {
        node.post("/v1/topics/t/publish", JSON, "1").await;
        let path = format!("/v1/queues/t/acquire?{name}=5000");
        let answer = node.post(&path, JSON, "{}").await;
        assert_eq!(answer.json()["messages"][0]["value"], 1, "{answer:?}");
        assert!(answer.header("pilgrimage-warning").is_some(), "{name}");
    }
}

#[tokio::test]
async fn the_tag_of_a_groups_offsets_is_compared() {
    let (node, path) = (Node::start().await, "/v1/groups/g/offsets");
    node.post("/v1/topics/t/publish", JSON, "1").await;
    let reset = ("PUT", path, r#"{"topic": "t", "to": "earliest"}"#);
    assert_eq!(
        status(&node, reset, ("if-none-match", "\"old\"")).await,
        200
    );
    // A guard whose variable is unset must not pass.
    assert_eq!(status(&node, reset, ("if-match", "")).await, 412);
    let seen = node.get(path).await;
    let tag = seen.header("etag").unwrap();
    assert_eq!(status(&node, reset, ("if-none-match", tag)).await, 400);
    assert_eq!(
        status(&node, ("GET", path, ""), ("if-match", tag)).await,
        200
    );
    assert_eq!(
        status(&node, ("GET", path, ""), ("if-match", "\"old\"")).await,
        400
    );
}

#[tokio::test]
async fn a_condition_that_fails_or_cannot_be_checked_is_refused() {
    let node = Node::start().await;
    node.ask("PUT", "/v1/topics/t", &[], b"").await;
    for (method, path, body) in WRITES {
        for (name, value) in [
            ("if-match", "0"),
            ("if-none-match", "*"),
            ("if-unmodified-since", PAST),
            ("expected-offset", "0"),
            ("dry-run", "1"),
        ] {
            let headers = [("content-type", JSON), (name, value)];
            for (path, headers) in [
                (path, &headers[..]),
                (
                    &format!("{path}?{name}={}", value.replace(' ', "+")),
                    &headers[..1],
                ),
                (&format!("{path}?{name}"), &headers[..1]),
            ] {
                let refusal = node.ask(method, path, headers, body.as_bytes()).await;
                assert_eq!(refusal.status, 400, "{path} {name}");
                assert!(refusal.json()["detail"].as_str().unwrap().contains(name));
            }
        }
    }
    assert_eq!(
        node.get("/v1/topics/t/records").await.json()["high_watermark"],
        0
    );
    assert_eq!(
        node.post("/v1/transactions?expected_offset=0", JSON, TRANSACTION)
            .await
            .status,
        400
    );
    assert_eq!(
        node.ask("GET", "/v1/topics/none", &[("if-none-match", "*")], b"")
            .await
            .status,
        404
    );
}

#[tokio::test]
async fn an_unknown_parameter_that_is_accepted_gets_a_warning() {
    let node = Node::start().await;
    for (query, expected) in [
        ("encode=false&", None),
        (
            "acks=all&encode=false&%0A",
            Some("unknown query parameters were ignored: acks, %0A"),
        ),
    ] {
        let done = node
            .post(&format!("/v1/transactions?{query}"), JSON, TRANSACTION)
            .await;
        assert_eq!(
            (done.status, done.header("pilgrimage-warning")),
            (200, expected)
        );
    }
}
