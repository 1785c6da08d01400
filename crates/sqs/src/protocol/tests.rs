//! Input that SDKs do not send, and what records hold. `tests/sqs` has the real clients.

use serde_json::json;

use super::message_attributes::{Attributes, from_headers, to_headers};
use super::names::QueueName;
use super::requests::Request;

#[test]
fn attributes_survive_as_headers_that_queues_do_not_interpret() {
    let sent: Attributes = serde_json::from_value(json!({
        "deliver-after": {"DataType": "Number.days", "StringValue": "007"},
        "plain": {"DataType": "String", "StringValue": "é"},
        "readable": {"DataType": "Binary", "BinaryValue": "YWJj"},
    }))
    .unwrap();
    let mut headers = to_headers(&sent).unwrap();
    let names = Vec::from_iter(headers.iter().map(|it| &it.0));
    assert_eq!(
        names,
        [
            "aws.escaped.deliver-after",
            "plain",
            "readable",
            "aws.types"
        ]
    );
    headers.extend(
        [("deliver-after", "5s"), ("a b", "x"), ("empty", "")]
            .map(|(name, value)| (name.into(), value.into())),
    );
    assert_eq!(from_headers(&headers, &["All".into()]), sent);
}

#[test]
fn malformed_requests_are_refused_with_their_cause() {
    for (call, body, cause) in [
        (
            "PurgeQueue",
            json!({"QueueUrl": "q", "DryRun": true}),
            "DryRun",
        ),
        (
            "PurgeQueue",
            json!({"QueueUrl": "http://h/0/__groups"}),
            "no queue",
        ),
        ("PurgeQueue", json!({}), "QueueUrl"),
        ("PurgeQueue", json!([]), "JSON object"),
        (
            "ReceiveMessage",
            json!({"QueueUrl": "q", "WaitTimeSeconds": "21"}),
            "0 to 20",
        ),
        (
            "SendMessageBatch",
            json!({"QueueUrl": "q", "Entries": vec![json!({}); 5000]}),
            "2000 values",
        ),
    ] {
        let error = Request::parse(call, body.to_string().as_bytes()).unwrap_err();
        assert!(error.message.contains(cause), "{error:?}");
    }
    let quoted = json!({"QueueUrl": "q", "MessageBody": "\",{\\".repeat(5000)});
    assert!(Request::parse("SendMessage", quoted.to_string().as_bytes()).is_ok());
}

#[test]
fn a_receipt_handle_fits_only_its_queue() {
    let [one, other] = ["a", "b"].map(|it| QueueName::parse(it).unwrap());
    let token = "0100000001".parse().unwrap();
    assert_eq!(one.token(&one.receipt(token)).unwrap(), token);
    assert!(other.token(&one.receipt(token)).is_err());
}
