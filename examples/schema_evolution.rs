//! A schema evolves: the registry refuses a change that would break consumers and accepts one that
//! would not. A topic that is bound to the subject validates records against the latest version.
//!
//! `cargo run --example schema_evolution`
#![allow(clippy::print_stdout)]

use std::error::Error;

use pilgrimage::Broker;
use pilgrimage::api::v1::{SchemaDefinition, SchemaType, TopicSchema};
use serde_json::{Value, json};

const SUBJECT: &str = "orders-value";

fn order(fields: Value) -> SchemaDefinition {
    let schema = json!({ "type": "record", "name": "Order", "fields": fields });
    SchemaDefinition::new(SchemaType::Avro, schema.to_string())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let storage = tempfile::tempdir()?;
    let broker = Broker::new("broker1", 1, 1, storage.path()).await?;

    let id = json!({ "name": "id", "type": "long" });
    let first = broker.register_schema(SUBJECT, &order(json!([id]))).await?;
    println!("version {} has id {}", first.version, first.id);

    // The default level is BACKWARD: a new version must be able to read the records of the latest.
    let required = order(json!([id, { "name": "currency", "type": "string" }]));
    for reason in broker.check_schema(SUBJECT, &required).await?.messages {
        println!("incompatible: {reason}");
    }
    if let Err(error) = broker.register_schema(SUBJECT, &required).await {
        println!("registration refused with error code {}", error.error_code);
    }

    // With a default, old records have a currency too.
    let optional = order(json!([id, { "name": "currency", "type": "string", "default": "EUR" }]));
    let second = broker.register_schema(SUBJECT, &optional).await?;
    println!("version {} has id {}", second.version, second.id);

    broker.send_message("orders", r#"{"id":1}"#).await?;
    let binding = TopicSchema::default().with_value(SUBJECT);
    broker
        .set_topic_schema(&"orders".parse()?, &binding)
        .await?;
    for record in [r#"{"id":2,"currency":"CHF"}"#, r#"{"id":"three"}"#] {
        match broker.send_message("orders", record).await {
            Ok(_) => println!("accepted {record}"),
            Err(error) => println!("refused {record}: {error}"),
        }
    }
    broker.close().await;
    Ok(())
}
