//! Tells a caller what its changes would stop or destroy, without naming the objects that it may not see.

use std::collections::BTreeSet;

use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::error::ApiError;
use crate::extract::Json;
use pilgrimage_api::v1::{AclRule, Impact, ObjectKind, ObjectName, PlannedChanges};
use pilgrimage_broker::Authenticated;
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::Code;
use pilgrimage_core::types::limits::PLAN_BODY_BYTES;

/// The right that shows an object. None for a subject, which is no [`Resource`].
fn right_to_see(object: &ObjectName) -> Result<Option<(Operation, Resource)>, ApiError> {
    Ok(Some(match object.kind {
        ObjectKind::Schema => return Ok(None),
        ObjectKind::Topic => (Operation::Describe, Resource::Topic(object.name.parse()?)),
        ObjectKind::Queue
        | ObjectKind::Subscription
        | ObjectKind::Schedule
        | ObjectKind::Source => (Operation::Describe, Resource::Group(object.name.parse()?)),
        _ => (Operation::Admin, Resource::Cluster),
    }))
}

pub(crate) fn sees(user: &Authenticated, object: &ObjectName) -> bool {
    right_to_see(object).is_ok_and(|right| match right {
        Some((operation, resource)) => user.may(operation, &resource),
        None => user.may_on_subject(Operation::Describe, &object.name),
    })
}

/// Finds out what a set of changes would stop or destroy, without making them.
///
/// The caller needs `describe` on each changed object, and the admin role for users and ACLs. All objects of the cluster
/// count, but those that the caller may not describe are neither named nor numbered.
#[utoipa::path(post, path = "/v1/dry-run/impact", tag = "Cluster", request_body = PlannedChanges,
    responses((status = 200, body = Impact)))]
pub(crate) async fn find_impact(
    app: AdmittedApp,
    caller: Caller,
    Json(mut request): Json<PlannedChanges, PLAN_BODY_BYTES>,
) -> Result<axum::Json<Impact>, ApiError> {
    let mut seen = BTreeSet::new();
    for change in &mut request.changes {
        // Otherwise a caller could confirm a guessed name by pretending to delete it.
        match (right_to_see(&change.object)?, caller.user()) {
            (Some((operation, resource)), _) => caller.require(operation, resource).await?,
            (None, Some(user)) => {
                user.authorize_subject(Operation::Describe, &change.object.name)
                    .await?
            }
            (None, None) => {}
        }
        if !seen.insert((change.action, change.object.clone())) {
            return Err(ApiError::invalid(
                "changes has the same action twice for one object",
            ));
        }
        change.rule = change.rule.take().map(AclRule::normalized).transpose()?;
    }
    let found = app.impact(caller.user(), &request.changes).await;
    let mut impact = found.map_err(|it| ApiError::new(Code::NotReady, it.to_string()))?;
    for change in &mut impact.changes {
        let count = change.affects.len();
        change
            .affects
            .retain(|it| caller.user().is_none_or(|user| sees(user, it)));
        change.affects_hidden = change.affects.len() < count;
    }
    Ok(axum::Json(impact))
}
