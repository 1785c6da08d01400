//! The schema registry's routes, which follow Confluent's REST API.

mod call;
mod params;
pub(super) mod protocol;
mod request;
mod schemas;
mod settings;
mod subjects;

use super::router::{Access, ApiRouter, On};
use crate::handler::routes;
use pilgrimage_core::auth::Operation;

/// The OpenAPI tag of these routes.
pub(super) const TAG: &str = "Schema registry";

/// Adds the routes. Their handlers check the subjects, because a context can be part of the name.
pub(super) fn add_routes(router: ApiRouter) -> ApiRouter {
    use Operation::{Admin, Alter, Delete, Describe, Read, Write};
    let any = |operation| Access {
        operation,
        resource: On::Any,
    };
    let admin = Access {
        operation: Admin,
        resource: On::Node,
    };
    router
        .on(any(Describe), routes!(subjects::list_subjects))
        .on(any(Read), routes!(subjects::find_schema))
        .on(any(Delete), routes!(subjects::delete_subject))
        .on(any(Read), routes!(subjects::list_versions))
        .on(any(Write), routes!(subjects::register_schema))
        .on(any(Read), routes!(subjects::get_version))
        .on(any(Delete), routes!(subjects::delete_version))
        .on(any(Read), routes!(subjects::get_version_text))
        .on(any(Read), routes!(subjects::list_referrers))
        .on(any(Read), routes!(subjects::find_by_metadata))
        .on(any(Read), routes!(subjects::check_schema))
        .on(any(Read), routes!(subjects::check_against_version))
        .on(any(Read), routes!(schemas::list_schemas))
        .on(any(Describe), routes!(schemas::list_schema_types))
        .on(any(Read), routes!(schemas::get_schema))
        .on(any(Read), routes!(schemas::get_schema_text))
        .on(any(Read), routes!(schemas::list_schema_subjects))
        .on(any(Read), routes!(schemas::list_schema_versions))
        .on(any(Read), routes!(schemas::get_schema_by_guid))
        .on(any(Describe), routes!(schemas::list_contexts))
        .on(any(Describe), routes!(schemas::list_associations))
        .on(any(Describe), routes!(settings::get_config))
        .on(admin, routes!(settings::put_config))
        .on(admin, routes!(settings::delete_config))
        .on(any(Read), routes!(settings::get_subject_config))
        .on(any(Alter), routes!(settings::put_subject_config))
        .on(any(Alter), routes!(settings::delete_subject_config))
        .on(any(Describe), routes!(settings::get_mode))
        .on(admin, routes!(settings::put_mode))
        .on(admin, routes!(settings::delete_mode))
        .on(any(Read), routes!(settings::get_subject_mode))
        .on(any(Alter), routes!(settings::put_subject_mode))
        .on(any(Alter), routes!(settings::delete_subject_mode))
}
