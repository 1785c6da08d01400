//! Unsigned calls of the SQS API, for a node without authentication.

use reqwest::Method;
use serde_json::Value;

use super::caller::{Caller, Reply};

pub async fn sqs(api: &Caller, action: &str, body: Value) -> Reply {
    try_sqs(api, action, body).await.success()
}

pub async fn try_sqs(api: &Caller, action: &str, body: Value) -> Reply {
    let request = api
        .request(Method::POST, "/")
        .header("x-amz-target", format!("AmazonSQS.{action}"))
        .header("content-type", "application/x-amz-json-1.0");
    Reply::to(request.body(body.to_string())).await
}
