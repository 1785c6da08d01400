//! All routes, each with its access rule, and the OpenAPI document that describes them.

use std::sync::{Arc, LazyLock};

use axum::Router;
use bytes::Bytes;
use utoipa::OpenApi;
use utoipa_axum::routes;

use super::App;
use super::admin::{cluster, legacy, node, topics};
use super::consume::{group_sse, groups, offsets, queues, transactions};
use super::fetch::{self, raw};
use super::produce::{self, idempotency, publish};
use super::router::{Access, ApiRouter, On};
use crate::auth::Operation;

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Pilgrimage",
        // Of the interface, as in its paths: releases of the program do not change the document.
        version = "1",
        description = "A partitioned, durable message log. Errors are problem documents (RFC 9457); \
                       their codes are listed at /docs/problems.",
        license(name = "MIT", identifier = "MIT")
    ),
    tags(
        (name = "Topics", description = "Topics and their partitions"),
        (name = "Records", description = "Records in, records out"),
        (name = "Groups", description = "Consumer groups: members share the partitions of topics"),
        (name = "Queues", description = "Topics consumed message by message: acquire, then accept or give back"),
        (name = "Cluster", description = "The nodes together: who leads what, and what is moved"),
        (name = "Node", description = "The node, its health and its load"),
        (name = "Console routes", description = "The first release's routes, kept as they were"),
    )
)]
struct Document;

const fn on(operation: Operation, resource: On) -> Access {
    Access {
        operation,
        resource,
    }
}

fn routes() -> ApiRouter {
    use Operation::{Admin, Alter, Create, Delete, Describe, Read, Write};
    ApiRouter::new(Document::openapi())
        .on_list(on(Describe, On::Node), routes!(topics::list_topics))
        .on(on(Create, On::Topic), routes!(topics::put_topic))
        .on(on(Describe, On::Topic), routes!(topics::get_topic))
        .on(on(Alter, On::Topic), routes!(topics::patch_topic))
        .on(on(Delete, On::Topic), routes!(topics::delete_topic))
        .on_list(on(Describe, On::Topic), routes!(topics::list_partitions))
        .on(on(Write, On::Topic), routes!(publish::publish))
        .on(on(Write, On::Topic), routes!(produce::records::produce))
        .on(on(Write, On::Node), routes!(idempotency::new_producer))
        .on(on(Write, On::Node), routes!(transactions::transact))
        .on_list(on(Read, On::Topic), routes!(fetch::records::read_topic))
        .on_list(on(Read, On::Topic), routes!(fetch::records::read_partition))
        .on(on(Alter, On::Topic), routes!(topics::trim_partition))
        .on(on(Read, On::Topic), routes!(raw::get_record))
        .on_list(on(Describe, On::Node), routes!(groups::list_groups))
        .on_list(on(Describe, On::Group), routes!(groups::get_group))
        .on(on(Delete, On::Group), routes!(groups::delete_group))
        .on(on(Read, On::Group), routes!(groups::poll))
        .on(on(Read, On::Group), routes!(group_sse::group_events))
        .on(on(Read, On::Group), routes!(groups::commit))
        .on(on(Read, On::Group), routes!(groups::leave))
        .on_list(on(Describe, On::Group), routes!(offsets::get_offsets))
        .on(on(Alter, On::Group), routes!(offsets::reset_offsets))
        .on_list(on(Describe, On::Node), routes!(queues::list_queues))
        .on(on(Create, On::Group), routes!(queues::put_queue))
        .on_list(on(Describe, On::Group), routes!(queues::get_queue))
        .on(on(Delete, On::Group), routes!(queues::delete_queue))
        .on(on(Read, On::Group), routes!(queues::acquire))
        .on(on(Read, On::Group), routes!(queues::acknowledge))
        .on(on(Read, On::Group), routes!(queues::dead_letters))
        .on(on(Alter, On::Group), routes!(queues::redrive))
        .on(on(Alter, On::Group), routes!(queues::reset_queue))
        .on_list(on(Describe, On::Node), routes!(cluster::get_cluster))
        .on_list(on(Describe, On::Node), routes!(cluster::list_nodes))
        .on(on(Describe, On::Node), routes!(cluster::describe_node))
        .on_list(
            on(Describe, On::Node),
            routes!(cluster::list_held_partitions),
        )
        .on(on(Admin, On::Node), routes!(cluster::drain_node))
        .on(on(Admin, On::Node), routes!(cluster::undrain_node))
        .on(on(Admin, On::Node), routes!(cluster::replace_node))
        .on(on(Admin, On::Node), routes!(cluster::remove_node))
        .on(on(Admin, On::Topic), routes!(cluster::reassign))
        .on(on(Admin, On::Topic), routes!(cluster::cancel_reassign))
        .on(on(Admin, On::Topic), routes!(cluster::elect))
        .on(on(Admin, On::Topic), routes!(cluster::recover_topic))
        .on(on(Describe, On::Node), routes!(node::get_node))
        .on(on(Describe, On::Node), routes!(node::metrics))
        .on(on(Read, On::Public), routes!(node::healthz))
        .on(on(Read, On::Public), routes!(node::readyz))
        .on_list(on(Read, On::Public), routes!(node::openapi_document))
        .on(on(Admin, On::Node), routes!(legacy::start))
        .on(on(Admin, On::Node), routes!(legacy::stop))
        .on(on(Write, On::Node), routes!(legacy::send))
        .on(on(Read, On::Node), routes!(legacy::consume))
        .on(on(Describe, On::Node), routes!(legacy::status))
}

/// The whole router.
pub(crate) fn router(app: Arc<App>) -> Router {
    routes().finish().0.with_state(app)
}

/// The OpenAPI document of the HTTP interface.
pub fn document() -> utoipa::openapi::OpenApi {
    routes().finish().1
}

static JSON: LazyLock<Bytes> = LazyLock::new(|| match document().to_pretty_json() {
    Ok(json) => Bytes::from(json + "\n"),
    // The document is made of texts: writing it has no way to fail.
    Err(_) => Bytes::new(),
});

/// The document as it is served.
pub(super) fn json() -> Bytes {
    JSON.clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_committed_document_is_the_one_that_is_served() {
        let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("openapi/openapi.json");
        if std::env::var_os("UPDATE").is_some() {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, json()).unwrap();
        }
        let committed = std::fs::read(&path).unwrap_or_default();
        assert!(
            committed == json(),
            "openapi/openapi.json differs from the code; write it anew with: UPDATE=1 cargo test openapi"
        );
    }

    #[test]
    fn every_operation_of_the_document_has_an_id_a_tag_and_an_answer() {
        for (path, item) in document().paths.paths {
            for operation in [item.get, item.put, item.post, item.patch, item.delete]
                .into_iter()
                .flatten()
            {
                assert!(operation.operation_id.is_some(), "{path}");
                assert!(operation.tags.is_some_and(|tags| tags.len() == 1), "{path}");
                assert!(!operation.responses.responses.is_empty(), "{path}");
            }
        }
    }
}
