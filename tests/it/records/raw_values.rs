//! Binary values as raw bytes inside JSON.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pilgrimage::api::v1::RAW_VALUES;
use reqwest::Method;
use serde_json::json;

use crate::support::Node;
use crate::support::caller::Caller;

const JSON: &str = "application/json";
const RECORDS: &str = "/v1/topics/t/records";

/// The text with `value` as a raw value in place of each `@`.
fn with_raw(text: &str, value: &[u8]) -> Vec<u8> {
    let raw = [&[0][..], &(value.len() as u32).to_le_bytes(), value].concat();
    Vec::from_iter(text.split('@').map(str::as_bytes)).join(&raw[..])
}

#[tokio::test]
async fn a_raw_value_is_the_same_record_as_its_base64_in_writes_and_reads() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let value = Vec::from_iter((0..=255u8).cycle().take(700_000));
    let list = r#"[{"value_base64":@,"key":"k","headers":[["B","1"],["a","2"]]},{"value":null},{"value_base64":@}]"#;
    let encoded = list.replace('@', &json!(STANDARD.encode(&value)).to_string());
    let mut responses = Vec::new();
    for (kind, body) in [
        (RAW_VALUES, with_raw(list, &value)),
        (JSON, encoded.into_bytes()),
    ] {
        let headers = [("content-type", kind), ("idempotency-key", "once")];
        responses.push(api.send(Method::POST, RECORDS, &headers, body).await.ok());
    }
    assert_eq!(responses[0], responses[1]);

    let wanted = with_raw(
        r#""key":"k","value_base64":@,"headers":[["B","1"],["a","2"]]}"#,
        &value,
    );
    let post = |path: &str, body| {
        api.request(Method::POST, path)
            .json::<serde_json::Value>(&body)
    };
    for request in [
        api.request(Method::GET, RECORDS),
        post("/v1/groups/g/poll", json!({"topics": ["t"], "wait": "20s"})),
        post("/v1/queues/t/acquire", json!({"wait": "20s"})),
    ] {
        let response = request.header("accept", RAW_VALUES).send().await.unwrap();
        let url = response.url().to_string();
        assert_eq!(response.headers()["content-type"], RAW_VALUES, "{url}");
        let body = response.bytes().await.unwrap();
        assert!(
            body.windows(wanted.len()).any(|it| it == &wanted[..]),
            "{url}"
        );
    }
}

#[tokio::test]
async fn a_raw_value_that_is_cut_misplaced_or_used_twice_is_refused() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let raw = |text: &str| with_raw(text, b"abcdef");
    let whole = raw(r#"[{"value_base64":@}]"#);
    for (body, why) in [
        (whole[..19].to_vec(), "ends within raw value 0"),
        (whole[..24].to_vec(), "ends within raw value 0"),
        (raw("[{\"value_base64\":@\r\n}]"), "is not followed at once"),
        (
            raw(r#"[{"value":@}]"#),
            "raw value 0 is not the value_base64",
        ),
        (
            raw(r#"[{"value":{"value_base64":@}}]"#),
            "raw value 0 is not",
        ),
        (raw(r#"[{"value":1,"key":"@"}]"#), "raw value 0 is not"),
        (
            raw(r#"[{"value_base64":@},{"value_base64":0}]"#),
            "must be a string",
        ),
        (b"\0\0\0\0\0,".repeat(100_001), "at most 100000 records"),
    ] {
        let headers = [("content-type", RAW_VALUES)];
        api.send(Method::POST, RECORDS, &headers, body)
            .await
            .failed(400, why);
    }
    api.get("/v1/topics/t").await.expect(404);
}
