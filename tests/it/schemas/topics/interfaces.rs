//! The command line, the client and the embedded broker.

use pilgrimage::Broker;
use pilgrimage::api::v1::{SchemaDefinition, SchemaType, TopicSchema};
use pilgrimage::broker::{Options, Produce, ProduceError};
use pilgrimage::client::{ProduceOptions, Publish, Read};
use pilgrimage::record::{Record, partition_for_key};
use pilgrimage::types::{Code, TopicName};
use serde_json::{Value, json};

use super::{avro, framed, order};
use crate::support::caller::Caller;
use crate::support::{Node, command};

fn orders() -> TopicName {
    "orders".parse().unwrap()
}

#[tokio::test]
async fn the_command_line_encodes_and_decodes() {
    let (node, dir) = (Node::start().await, tempfile::tempdir().unwrap());
    let api = Caller::anonymous(&node);
    let run = |arguments: &str| {
        let mut command = command(dir.path());
        command.env("PILGRIMAGE_URL", node.url());
        let output = command.args(arguments.split(' ')).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        match output.status.success() {
            true => Ok(text(output.stdout)),
            false => Err(text(output.stderr)),
        }
    };
    api.create("orders", json!({"partitions": 8})).await;
    let unbound = run("produce orders --encode {}").unwrap_err();
    assert!(unbound.contains("has no schema"), "{unbound}");
    let id = api.registered("orders", order(&[])).await;
    let key_id = api.registered("keys", avro(json!("string"))).await;
    let binding = json!({"key": {"subject": "keys"}, "value": {"subject": "orders"}});
    api.put("/v1/topics/orders/schema", binding).await.ok();
    for flag in ["--encode", "--quiet"] {
        let invalid = run(&format!(r#"produce orders {flag} {{"id":"x"}}"#)).unwrap_err();
        assert!(invalid.contains("field /id"), "{invalid}");
    }
    std::fs::write(dir.path().join("in"), "{\"id\":1}\n{\"id\":2}\n").unwrap();
    let file = dir.path().join("in").display().to_string();
    let produce = format!("produce orders --encode -k a -H h=v --format json -f {file}");
    run(&produce).unwrap();

    let read = run("consume --topic orders --decode --format json").unwrap();
    let read: Value = serde_json::from_str(&read).unwrap();
    let partition = partition_for_key(&framed(key_id, b"\x02a"), 8);
    let wanted = json!({
        "partition": partition, "offset": 1, "timestamp": read[1]["timestamp"], "headers": [["h", "v"]],
        "key": "\"a\"", "key_schema_id": key_id, "value": {"id": 2}, "schema_id": id,
    });
    assert_eq!(read[1], wanted);
    for how in [
        "--follow --from earliest",
        "--group a",
        "--group b --queue",
        "--filter-key a",
    ] {
        let consume = format!("consume --topic orders --decode --format raw -n 2 {how}");
        assert_eq!(run(&consume).unwrap(), "{\"id\":1}\n{\"id\":2}\n", "{how}");
    }
}

#[tokio::test]
async fn the_client_binds_encodes_and_decodes() {
    let node = Node::start().await;
    let (api, client, topic) = (Caller::anonymous(&node), node.client(), orders());
    api.create("orders", json!({})).await;
    let id = api.registered("orders", order(&[])).await;
    let schema = TopicSchema::default().with_value("orders");
    client.set_topic_schema(&topic, &schema).await.unwrap();
    assert_eq!(client.topic_schema(&topic).await.unwrap(), schema);
    let (encoding, options) = (client.clone().with_encoding(), ProduceOptions::default());
    let publish = async |text: &'static str| {
        let value = Publish::new(text);
        encoding.publish(&topic, &value, &options).await
    };
    let refused = publish("{}").await.unwrap_err();
    assert_eq!(refused.code(), Some(Code::InvalidRecord));
    publish(r#"{"id":1}"#).await.unwrap();
    let all = Read::default();
    let page = client.read_decoded(&topic, None, &all, &[]).await.unwrap();
    let first = &page.records[0];
    assert_eq!(first.schema_id, Some(id));
    assert_eq!(first.record.value.as_ref().unwrap().get(), r#"{"id":1}"#);
    client.delete_topic_schema(&topic).await.unwrap();
    let unbound = client.topic_schema(&topic).await.unwrap();
    assert_eq!(unbound, TopicSchema::default());
}

#[tokio::test]
async fn an_embedded_broker_checks_encodes_and_decodes() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options::new("embedded".parse().unwrap(), dir.path());
    let (broker, topic) = (Broker::open(options).await.unwrap(), orders());
    broker.create_topic("orders", 1).await.unwrap();
    let text = order(&[])["schema"].as_str().unwrap().to_owned();
    let definition = SchemaDefinition::new(SchemaType::Avro, text);
    let version = broker.register_schema("orders", &definition).await.unwrap();
    let schema = TopicSchema::default().with_value("orders");
    broker.set_topic_schema(&topic, &schema).await.unwrap();

    let invalid = Record::json(&json!({"id": "x"})).unwrap();
    let error = broker.send_message("orders", invalid).await.unwrap_err();
    assert!(matches!(error, ProduceError::Record { index: 0, .. }));
    let message = error.to_string();
    assert!(message.contains("field /id"), "{message}");
    assert!(message.ends_with("(schema id 1)"), "{message}");

    let valid = Record::json(&json!({"id": 1})).unwrap();
    let how = Produce::default();
    let produced = broker.produce_encoded(&topic, vec![(None, valid.clone())], &how);
    produced.await.unwrap();
    let stored = broker.receive_message("orders").await.unwrap().unwrap();
    let wire = framed(version.id, &[2]);
    assert_eq!(stored.record.value.as_deref(), Some(&wire[..]));
    let decoded = broker.decode_record(&topic, stored.record).await.unwrap();
    assert_eq!(decoded.record.value, valid.value);
    assert_eq!(decoded.schema_id, Some(version.id));
    broker.close().await;
}
