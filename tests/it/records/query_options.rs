//! No route ignores a query parameter that names one of its options.

use serde_json::{Value, json};

use crate::support::Node;
use crate::support::caller::{Caller, Reply};

/// The fields of a schema, through references and compositions.
fn fields(document: &Value, schema: &Value) -> Vec<String> {
    if let Some(target) = schema["$ref"].as_str() {
        return fields(document, document.pointer(&target[1..]).unwrap());
    }
    let parts = ["allOf", "oneOf"]
        .iter()
        .filter_map(|kind| schema[kind].as_array())
        .flatten();
    let own = schema["properties"]
        .as_object()
        .into_iter()
        .flat_map(|all| all.keys().cloned());
    own.chain(parts.flat_map(|part| fields(document, part)))
        .collect()
}

#[tokio::test]
async fn every_option_of_every_route_is_read_from_the_query_or_refused_there() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let document: Value =
        serde_json::from_str(include_str!("../../../openapi/openapi.json")).unwrap();
    let mut tried = 0;
    for (route, methods) in document["paths"].as_object().unwrap() {
        let path = Vec::from_iter(
            route
                .split('/')
                .map(|part| if part.starts_with('{') { "1" } else { part }),
        )
        .join("/");
        for (method, operation) in methods.as_object().unwrap() {
            let named = |place: &'static str| {
                let all = operation["parameters"].as_array().into_iter().flatten();
                all.filter(move |it| it["in"] == place)
                    .map(|it| it["name"].as_str().unwrap().to_lowercase())
            };
            let bodies = operation["requestBody"]["content"]
                .as_object()
                .into_iter()
                .flatten();
            let options = bodies
                .flat_map(|(_, body)| fields(&document, &body["schema"]))
                .chain(named("header"));
            for option in options.filter(|option| named("query").all(|it| it != *option)) {
                let request = api.request(
                    method.to_uppercase().parse().unwrap(),
                    &format!("{path}?{option}=1"),
                );
                let Reply { status, body, .. } = Reply::to(request).await;
                assert!(
                    status == 400 && body.contains("query parameter") && body.contains(&option),
                    "{method} {route}?{option}: {body}"
                );
                tried += 1;
            }
        }
    }
    assert!(200 < tried, "{tried}");
    api.post("/v1/transactions?deliver_after=1h", json!({}))
        .await
        .expect(400);
}

#[tokio::test]
async fn acquires_and_polls_take_options_from_the_query() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.topic("t", &["a", "b", "c"]).await;
    let path = "/v1/queues/t/acquire?max=2&lock=10m&unrelated=1";
    api.post(path, json!({"max": 3})).await.expect(400);
    let acquired = api.post(path, json!({})).await;
    assert_eq!(acquired.each("messages", "value"), ["a", "b"]);
    assert_eq!(acquired.json()["messages"][0]["lock_ms"], 600_000);
    let polled = api
        .post("/v1/groups/g/poll?start=latest", json!({"topics": ["t"]}))
        .await;
    assert_eq!(polled.success().values(), [""; 0]);
}
