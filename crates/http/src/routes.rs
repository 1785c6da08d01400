//! All routes, each with its access rule, and the OpenAPI document that describes them.

use std::sync::Arc;

use bytes::Bytes;
use utoipa::OpenApi;
use utoipa::openapi::security::{
    ApiKey, ApiKeyValue, HttpAuthScheme, HttpBuilder, SecurityRequirement, SecurityScheme,
};

use super::admin::{
    autoscaler, backup, cluster, compaction, consumer_health, encryption, lag, legacy, level,
    memory, metrics, node, object_storage, overview, time, topic_schemas, topics,
};
use super::auth::credentials::COOKIE;
use super::auth::{accounts, session, tokens};
use super::consume::{fairness, group_sse, groups, messages, offsets, queues, trace, transactions};
use super::fetch::{self, key, raw};
use super::handler::routes;
use super::produce::{self, idempotency, publish};
use super::router::{Access, ApiRouter, On, Router};
use super::{App, dry_run, hooks, impact, registry, resending, schedules, sources, subscriptions};
use super::{jobs, mirrors};
use crate::admin::kafka_transactions;
use pilgrimage_broker::Admission;
use pilgrimage_core::auth::Operation;

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Pilgrimage",
        // Of the interface, as in its paths: releases of the program do not change the document.
        version = "1",
        description = "A partitioned, durable message log. Errors are problem documents (RFC 9457); \
                       their codes are listed at /docs/problems. A successful response can have the header \
                       `Pilgrimage-Warning`, which names a consequence that the caller may not expect.\n\n\
                       A request body may be compressed, with `Content-Encoding: gzip` or `zstd`; any other \
                       encoding gets 415. Size limits apply after decompression. An operation that honours \
                       `Accept-Encoding` says so.",
        license(name = "MIT", identifier = "MIT")
    ),
    // Only a query parameter refers to it, and those are not collected.
    components(schemas(group_sse::Commit)),
    tags(
        (name = "Topics", description = "Topics and their partitions"),
        (name = "Records", description = "Producing and reading records"),
        (name = "Groups", description = "Consumer groups: members share the partitions of topics"),
        (name = "Queues", description = "Topics consumed message by message: acquire, then accept, release or reject"),
        (name = "Jobs", description = "The messages of a queue by id, with progress, a result and a cancellation"),
        (name = "Subscriptions", description = "Records pushed to HTTP endpoints as signed webhooks"),
        (name = "Schedules", description = "Records that the cluster writes on a timetable"),
        (name = "Sources", description = "Webhooks of providers, verified and appended to topics"),
        (name = "Mirrors", description = "Topics that copy a Kafka topic with its offsets, as `pilgrimage mirror` drives them"),
        (name = "Schema registry", description = "Confluent's REST API. Errors have `error_code` and `message`, and every path may start with `/contexts/{context}`"),
        (name = "Cluster", description = "Nodes, partition leaders and reassignments"),
        (name = "Node", description = "The node, its health and its load"),
        (name = "Authentication", description = "Logging in and out"),
        (name = "Users and ACLs", description = "Users, API keys and access rules; for admins. A node without authentication refuses changes with 409"),
        (name = "Encryption", description = "Encryption at rest: its state, and the rotation of keys"),
        (name = "Object storage", description = "The object store, offloading to it, and backups"),
        (name = "Console routes", description = "The first release's routes, unchanged"),
    )
)]
struct Document;

const fn on(operation: Operation, resource: On) -> Access {
    Access {
        operation,
        resource,
    }
}

const PUBLISH: Access = on(Operation::Write, On::Topic);
/// The route itself grants nothing. A source writes with the rights of its owner.
const HOOK: Access = on(Operation::Read, On::Public);

fn routes(admission: Option<Admission>) -> ApiRouter {
    use Operation::{Admin, Alter, Create, Delete, Describe, Read, Write};
    registry::add_routes(ApiRouter::new(Document::openapi(), admission))
        .on_list(on(Describe, On::Any), routes!(topics::list_topics))
        .on_list(on(Describe, On::Any), routes!(overview::list_topic_health))
        .on(on(Create, On::Topic), routes!(topics::put_topic))
        .on(on(Describe, On::Topic), routes!(topics::get_topic))
        .on(on(Alter, On::Topic), routes!(topics::patch_topic))
        .on(on(Delete, On::Topic), routes!(topics::delete_topic))
        .on(on(Alter, On::Topic), routes!(compaction::compact_topic))
        .on_list(on(Describe, On::Topic), routes!(topics::list_partitions))
        .on(
            on(Describe, On::Topic),
            routes!(topic_schemas::get_topic_schema),
        )
        .on(
            on(Alter, On::Topic),
            routes!(topic_schemas::put_topic_schema),
        )
        .on(
            on(Alter, On::Topic),
            routes!(topic_schemas::delete_topic_schema),
        )
        .on(PUBLISH, routes!(publish::publish))
        .on(on(Write, On::Topic), routes!(produce::records::produce))
        .on(on(Write, On::Any), routes!(idempotency::new_producer))
        .on(on(Write, On::Any), routes!(transactions::transact))
        .on_list(on(Read, On::Records), routes!(fetch::records::read_topic))
        .on_list(
            on(Read, On::Records),
            routes!(fetch::records::read_partition),
        )
        .on(on(Alter, On::Topic), routes!(topics::trim_partition))
        .on(on(Read, On::Topic), routes!(raw::get_record))
        .on(on(Read, On::Topic), routes!(key::get_key))
        .on(on(Read, On::Topic), routes!(key::get_key_by_query))
        .on_list(on(Read, On::Topic), routes!(trace::trace_key))
        .on_list(on(Describe, On::Any), routes!(groups::list_groups))
        .on_list(
            on(Describe, On::Any),
            routes!(consumer_health::list_consumer_health),
        )
        .on_list(on(Describe, On::Group), routes!(groups::get_group))
        .on(on(Describe, On::Group), routes!(lag::get_lag))
        .on(
            on(Describe, On::Group),
            routes!(overview::get_group_history),
        )
        .on(on(Delete, On::Group), routes!(groups::delete_group))
        .on_list(on(Read, On::Group), routes!(groups::poll))
        .on(on(Read, On::Group), routes!(group_sse::group_events))
        .on(on(Read, On::Group), routes!(groups::commit))
        .on(on(Read, On::Group), routes!(groups::leave))
        .on_list(on(Describe, On::Group), routes!(offsets::get_offsets))
        .on(on(Alter, On::Group), routes!(offsets::reset_offsets))
        .on_list(on(Describe, On::Any), routes!(queues::list_queues))
        .on(on(Create, On::Group), routes!(queues::put_queue))
        .on_list(on(Describe, On::Group), routes!(queues::get_queue))
        .on(on(Describe, On::Group), routes!(lag::get_backlog))
        .on(on(Describe, On::Group), routes!(lag::get_queue_report))
        .on(
            on(Describe, On::Group),
            routes!(overview::get_queue_history),
        )
        .on(on(Delete, On::Group), routes!(queues::delete_queue))
        .on_list(on(Read, On::Worker), routes!(queues::acquire))
        .on(on(Read, On::Worker), routes!(queues::acknowledge))
        .on(on(Describe, On::Group), routes!(queues::dead_letters))
        .on(on(Alter, On::Group), routes!(queues::redrive))
        .on(on(Alter, On::Group), routes!(queues::reset_queue))
        .on(on(Alter, On::Group), routes!(fairness::pause_queue))
        .on(on(Alter, On::Group), routes!(fairness::resume_queue))
        .on(on(Describe, On::Group), routes!(fairness::list_queue_keys))
        .on(
            on(Describe, On::Any),
            messages::for_subscriptions("list_push_keys", routes!(fairness::list_queue_keys)),
        )
        .on_list(on(Describe, On::Group), routes!(jobs::list::list_jobs))
        .on(on(Write, On::Any), routes!(jobs::submit::submit_jobs))
        .on_list(on(Describe, On::Job), routes!(jobs::callers::get_job))
        .on(on(Alter, On::Group), routes!(jobs::callers::cancel_job))
        .on(on(Alter, On::Group), routes!(jobs::callers::retry_job))
        .on(on(Alter, On::Group), routes!(jobs::callers::run_job))
        .on(on(Describe, On::Group), routes!(jobs::list::count_jobs))
        .on(
            on(Describe, On::Group),
            routes!(jobs::failures::summarize_failures),
        )
        .on(
            on(Alter, On::Group),
            routes!(jobs::failures::retry_failures),
        )
        .on(
            on(Alter, On::Group),
            routes!(jobs::failures::discard_failures),
        )
        .on(
            on(Read, On::Worker),
            routes!(jobs::workers::add_job_progress),
        )
        .on(
            on(Read, On::Worker),
            routes!(jobs::workers::store_job_result),
        )
        .on(on(Read, On::Worker), routes!(jobs::children::spawn_jobs))
        .on_list(
            on(Describe, On::Group),
            routes!(jobs::children::list_children),
        )
        .on(on(Describe, On::Group), routes!(messages::list_delayed))
        .on(on(Alter, On::Group), routes!(messages::cancel_message))
        .on(on(Alter, On::Group), routes!(messages::redrive_letters))
        .on(on(Alter, On::Group), routes!(messages::discard_letters))
        .on(
            on(Describe, On::Any),
            messages::for_subscriptions("list_push_delayed", routes!(messages::list_delayed)),
        )
        .on(
            on(Alter, On::Any),
            messages::for_subscriptions("cancel_push_message", routes!(messages::cancel_message)),
        )
        .on(
            on(Alter, On::Any),
            messages::for_subscriptions("redrive_push_letters", routes!(messages::redrive_letters)),
        )
        .on(
            on(Alter, On::Any),
            messages::for_subscriptions("discard_push_letters", routes!(messages::discard_letters)),
        )
        .on_list(
            on(Describe, On::Any),
            routes!(subscriptions::list_subscriptions),
        )
        .on(
            on(Create, On::Any),
            routes!(subscriptions::put_subscription),
        )
        .on(
            on(Describe, On::Any),
            routes!(subscriptions::get_subscription),
        )
        .on(
            on(Delete, On::Any),
            routes!(subscriptions::delete_subscription),
        )
        .on(
            on(Alter, On::Any),
            routes!(subscriptions::pause_subscription),
        )
        .on(
            on(Alter, On::Any),
            routes!(subscriptions::resume_subscription),
        )
        .on(
            on(Alter, On::Any),
            routes!(subscriptions::rotate_subscription_secret),
        )
        .on(
            on(Describe, On::Any),
            routes!(resending::list_subscription_attempts),
        )
        .on(on(Alter, On::Any), routes!(resending::resend_push_message))
        .on(on(Alter, On::Any), routes!(resending::replay_subscription))
        .on(on(Alter, On::Any), routes!(resending::retry_subscription))
        .on(
            on(Alter, On::Any),
            routes!(subscriptions::test_subscription),
        )
        .on(
            on(Describe, On::Any),
            routes!(subscriptions::subscription_dead_letters),
        )
        .on(
            on(Alter, On::Any),
            routes!(subscriptions::redrive_subscription),
        )
        .on_list(on(Describe, On::Any), routes!(schedules::list_schedules))
        .on(on(Create, On::Any), routes!(schedules::put_schedule))
        .on(on(Describe, On::Any), routes!(schedules::get_schedule))
        .on(on(Delete, On::Any), routes!(schedules::delete_schedule))
        .on(on(Alter, On::Any), routes!(schedules::pause_schedule))
        .on(on(Alter, On::Any), routes!(schedules::resume_schedule))
        .on(on(Alter, On::Any), routes!(schedules::run_schedule))
        .on(
            on(Read, On::Group),
            routes!(schedules::declare_task_schedules),
        )
        .on_list(on(Describe, On::Any), routes!(sources::list_sources))
        .on(on(Create, On::Any), routes!(sources::put_source))
        .on(on(Describe, On::Any), routes!(sources::get_source))
        .on(on(Delete, On::Any), routes!(sources::delete_source))
        .on(HOOK, routes!(hooks::receive_webhook))
        .on(HOOK, routes!(hooks::verify_webhook_url))
        .on_list(on(Describe, On::Any), routes!(mirrors::list_mirrors))
        .on_list(on(Describe, On::Any), routes!(mirrors::list_mirror_reports))
        .on(on(Describe, On::Any), routes!(mirrors::report_mirrors))
        .on(on(Alter, On::Topic), routes!(mirrors::note_mirror_changes))
        .on(on(Create, On::Topic), routes!(mirrors::put_mirror))
        .on(on(Read, On::Topic), routes!(mirrors::get_mirror_partition))
        .on(on(Write, On::Topic), routes!(mirrors::append_to_mirror))
        .on(on(Alter, On::Topic), routes!(mirrors::move_mirror_group))
        .on(on(Alter, On::Topic), routes!(mirrors::move_mirror))
        .on(on(Describe, On::Any), routes!(dry_run::try_change))
        .on(on(Describe, On::Any), routes!(dry_run::compare_objects))
        .on(on(Describe, On::Any), routes!(impact::find_impact))
        .on_list(on(Describe, On::Node), routes!(cluster::get_cluster))
        .on_list(
            on(Describe, On::Node),
            routes!(overview::get_cluster_history),
        )
        .on_list(on(Describe, On::Node), routes!(cluster::list_nodes))
        .on(on(Describe, On::Node), routes!(cluster::describe_node))
        .on_list(
            on(Describe, On::Node),
            routes!(cluster::list_held_partitions),
        )
        .on(on(Describe, On::Node), routes!(level::get_cluster_level))
        .on(on(Admin, On::Node), routes!(level::finalize_upgrade))
        .on(on(Describe, On::Node), routes!(memory::get_cluster_memory))
        .on(on(Describe, On::Node), routes!(time::get_cluster_time))
        .on(on(Admin, On::Node), routes!(time::resume_retention))
        .on_list(
            on(Describe, On::Any),
            routes!(kafka_transactions::list_kafka_transactions),
        )
        .on(
            on(Alter, On::Any),
            routes!(kafka_transactions::abort_kafka_transaction),
        )
        .on(on(Admin, On::Node), routes!(cluster::drain_node))
        .on(on(Admin, On::Node), routes!(cluster::undrain_node))
        .on(on(Admin, On::Node), routes!(cluster::replace_node))
        .on(on(Admin, On::Node), routes!(cluster::remove_node))
        .on(on(Admin, On::Topic), routes!(cluster::reassign))
        .on(on(Admin, On::Topic), routes!(cluster::cancel_reassign))
        .on(on(Admin, On::Topic), routes!(cluster::elect))
        .on(on(Admin, On::Topic), routes!(cluster::recover_topic))
        .on(on(Describe, On::Node), routes!(encryption::get_encryption))
        .on(on(Admin, On::Node), routes!(encryption::rotate_data_keys))
        .on(on(Admin, On::Node), routes!(encryption::rewrap_data_keys))
        .on(
            on(Describe, On::Topic),
            routes!(encryption::get_topic_encryption),
        )
        .on(
            on(Admin, On::Topic),
            routes!(encryption::rotate_topic_data_key),
        )
        .on(
            on(Describe, On::Node),
            routes!(object_storage::get_object_store),
        )
        .on(on(Alter, On::Topic), routes!(object_storage::offload_topic))
        .on(on(Admin, On::Node), routes!(backup::get_backup))
        .on(on(Describe, On::Node), routes!(autoscaler::get_autoscaler))
        .on(on(Admin, On::Node), routes!(autoscaler::put_autoscaler))
        .on_list(
            on(Describe, On::Node),
            routes!(autoscaler::get_autoscaler_history),
        )
        .on(
            on(Describe, On::Topic),
            routes!(autoscaler::get_topic_autoscaling),
        )
        .on(
            on(Alter, On::Topic),
            routes!(autoscaler::put_topic_autoscaling),
        )
        .on(on(Describe, On::Node), routes!(node::get_node))
        .on(on(Describe, On::Any), routes!(metrics::metrics))
        .on(on(Read, On::Public), routes!(node::healthz))
        .on(on(Read, On::Public), routes!(node::readyz))
        .on_list(on(Read, On::Public), routes!(node::openapi_document))
        .on(on(Read, On::Public), routes!(session::login))
        .on(on(Read, On::Public), routes!(session::login_methods))
        .on(on(Read, On::Public), routes!(session::start_oidc_login))
        .on(on(Read, On::Public), routes!(session::finish_oidc_login))
        .on(on(Describe, On::Any), routes!(session::logout))
        .on(on(Describe, On::Any), routes!(session::whoami))
        .on(on(Describe, On::Any), routes!(session::get_permissions))
        .on(on(Describe, On::Any), routes!(session::change_password))
        .on(on(Read, On::Any), routes!(tokens::create_token))
        .on_list(on(Admin, On::Node), routes!(accounts::list_users))
        .on(on(Admin, On::Node), routes!(accounts::get_user))
        .on(on(Admin, On::Node), routes!(accounts::put_user))
        .on(on(Admin, On::Node), routes!(accounts::delete_user))
        .on_list(on(Admin, On::Node), routes!(accounts::list_api_keys))
        .on(on(Admin, On::Node), routes!(accounts::create_api_key))
        .on(on(Admin, On::Node), routes!(accounts::rotate_api_key))
        .on(on(Admin, On::Node), routes!(accounts::delete_api_key))
        .on_list(on(Admin, On::Node), routes!(accounts::list_acls))
        .on(on(Admin, On::Node), routes!(accounts::create_acl))
        .on(on(Admin, On::Node), routes!(accounts::delete_acl))
        .on(on(Admin, On::Node), routes!(legacy::start))
        .on(on(Admin, On::Node), routes!(legacy::stop))
        .on(on(Write, On::Any), routes!(legacy::send))
        .on(on(Read, On::Any), routes!(legacy::consume))
        .on(on(Describe, On::Node), routes!(legacy::status))
}

/// The whole router.
pub fn router(app: Arc<App>) -> Router {
    let routes = routes(Some(app.admission.clone()));
    Router::of(app, routes, PUBLISH, HOOK)
}

/// The OpenAPI document of the HTTP interface.
pub fn document() -> utoipa::openapi::OpenApi {
    let mut document = routes(None).finish().1;
    super::schemas::remove_defaults(&mut document);
    super::responses::complete(&mut document);
    add_security(&mut document);
    document
}

fn add_security(document: &mut utoipa::openapi::OpenApi) {
    let http = |scheme, description| {
        SecurityScheme::Http(
            HttpBuilder::new()
                .scheme(scheme)
                .description(Some(description))
                .build(),
        )
    };
    let cookie = ApiKeyValue::with_description(COOKIE, "The console's session, set by /v1/login.");
    let schemes = [
        (
            "bearer",
            http(
                HttpAuthScheme::Bearer,
                "A session token, an API key or an OIDC token.",
            ),
        ),
        (
            "basic",
            http(HttpAuthScheme::Basic, "A user name and a password."),
        ),
        ("cookie", SecurityScheme::ApiKey(ApiKey::Cookie(cookie))),
    ];
    // The empty requirement is for nodes without authentication, and for client certificates.
    let mut accepted = vec![SecurityRequirement::default()];
    for (name, scheme) in schemes {
        accepted.push(SecurityRequirement::new(name, [""; 0]));
        document
            .components
            .get_or_insert_default()
            .add_security_scheme(name, scheme);
    }
    document.security = Some(accepted);
}

/// The committed document, which a test keeps equal to [`document`].
pub(super) fn json() -> Bytes {
    Bytes::from_static(include_bytes!("../openapi.json"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_committed_openapi_document_is_the_one_that_the_code_describes() {
        let path =
            std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../openapi/openapi.json");
        let described = document().to_pretty_json().unwrap() + "\n";
        if std::env::var_os("UPDATE").is_some() {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, &described).unwrap();
        }
        let committed = std::fs::read(&path).unwrap_or_default();
        assert!(
            committed == described.as_bytes(),
            "openapi/openapi.json differs from the code; regenerate it with: UPDATE=1 cargo test --lib openapi"
        );
    }

    #[test]
    fn every_reference_resolves_and_every_response_is_described() {
        let text = String::from_utf8(json().to_vec()).unwrap();
        let document: serde_json::Value = serde_json::from_str(&text).unwrap();
        for reference in text.split("\"$ref\": \"#").skip(1) {
            let pointer = reference.split('"').next().unwrap();
            assert!(document.pointer(pointer).is_some(), "{pointer}");
        }
        let members = |of: &serde_json::Value| of.as_object().unwrap().clone();
        for (path, item) in members(&document["paths"]) {
            for (status, response) in members(&item)
                .values()
                .flat_map(|operation| members(&operation["responses"]))
            {
                assert!(response["description"].is_string(), "{path} {status}");
            }
        }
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
