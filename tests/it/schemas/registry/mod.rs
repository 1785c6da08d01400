//! The schema registry's routes, as an HTTP client sees them.

mod cluster;
mod confluent;
mod input;
mod routes;

use serde_json::{Value, json};

use crate::support::caller::{Caller, Reply};

/// The body that registers an Avro record with these fields, each `name:type`.
pub(crate) fn avro(fields: &[&str]) -> Value {
    let field = |field: &&str| {
        let (name, kind) = field.split_once(':').unwrap();
        json!({"name": name, "type": kind})
    };
    let fields = Vec::from_iter(fields.iter().map(field));
    json!({"schema": json!({"type": "record", "name": "Order", "fields": fields}).to_string()})
}

fn typed(schema_type: &str, schema: impl ToString) -> Value {
    json!({"schemaType": schema_type, "schema": schema.to_string()})
}

impl Caller {
    pub(crate) async fn register(&self, subject: &str, body: Value) -> Reply {
        self.post(&format!("/subjects/{subject}/versions"), body)
            .await
    }

    async fn read_json(&self, path: &str) -> Value {
        self.get(path).await.expect(200).json()
    }
}

impl Reply {
    /// Expects this error of the registry, and gives its message.
    #[track_caller]
    pub(crate) fn error(self, code: u32) -> String {
        assert_eq!(self.json()["error_code"], code, "{self:?}");
        assert_eq!(self.status.to_string(), code.to_string()[..3]);
        assert_eq!(
            self.header("content-type"),
            pilgrimage::api::v1::SCHEMA_REGISTRY
        );
        self.field("message")
    }

    #[track_caller]
    fn id_and_version(self) -> (u64, u64) {
        let body = self.expect(200).json();
        (
            body["id"].as_u64().unwrap(),
            body["version"].as_u64().unwrap(),
        )
    }
}
