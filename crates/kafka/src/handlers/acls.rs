//! DescribeAcls, CreateAcls and DeleteAcls. As over HTTP, they need the admin role.

use std::collections::{BTreeMap, BTreeSet};

use super::Call;
use super::alter::outcome;
use crate::acls::{matches, to_kafka, to_rule};
use crate::error::Failure;
use pilgrimage_core::auth::{AclRule, AuthError, Operation, Resource};
use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::*;

async fn authorize(call: &Call<'_>) -> Result<(), Failure> {
    if call.user().is_none() {
        let why = "the node has no authentication, so no ACLs apply";
        return Err(Failure::new(ErrorCode::SECURITY_DISABLED, why));
    }
    call.authorize_admin().await
}

/// Runs and audits a change of `rule`.
async fn change<T>(
    call: &Call<'_>,
    rule: &AclRule,
    work: impl Future<Output = Result<T, AuthError>>,
) -> Result<(), Failure> {
    let work = async { work.await.map(drop).map_err(Failure::of_account) };
    call.audited(Operation::Admin, Resource::Cluster, &rule.to_string(), work)
        .await
}

pub(super) async fn describe(call: &Call<'_>, filter: AclFilter) -> DescribeAclsResponse {
    let mut response = DescribeAclsResponse::default();
    (response.error_code, response.error_message) = outcome(authorize(call).await);
    if response.error_code != ErrorCode::NONE {
        return response;
    }
    // Several rules may contain the same ACL.
    let mut found = BTreeMap::<_, BTreeSet<_>>::new();
    for stored in call.features.access.acls().await {
        let rule = &stored.rule;
        let all = rule.operations.iter().filter_map(|it| to_kafka(rule, *it));
        for it in all.filter(|it| matches(&filter, it)) {
            let acls = found.entry((it.resource_type, it.resource_name, it.resource_pattern_type));
            acls.or_default()
                .insert((it.principal, it.host, it.operation, it.permission_type));
        }
    }
    for ((resource_type, resource_name, pattern_type), acls) in found {
        let acls = acls
            .into_iter()
            .map(
                |(principal, host, operation, permission_type)| DescribeAclsResponseAcl {
                    principal,
                    host,
                    operation,
                    permission_type,
                },
            );
        response.resources.push(DescribeAclsResponseResource {
            resource_type,
            resource_name,
            pattern_type,
            acls: acls.collect(),
        });
    }
    response
}

pub(super) async fn create(call: &Call<'_>, request: CreateAclsRequest) -> CreateAclsResponse {
    let (allowed, mut response) = (authorize(call).await, CreateAclsResponse::default());
    for acl in &request.creations {
        let rule = to_rule(acl).map_err(|why| Failure::new(ErrorCode::INVALID_REQUEST, why));
        let (error_code, error_message) = outcome(match allowed.clone().and(rule) {
            Ok(rule) => change(call, &rule, call.features.access.create_acl(rule.clone())).await,
            Err(failure) => Err(failure),
        });
        response.results.push(CreateAclsResponseResult {
            error_code,
            error_message,
        });
    }
    response
}

pub(super) async fn delete(call: &Call<'_>, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let (allowed, mut response) = (authorize(call).await, DeleteAclsResponse::default());
    for filter in &request.filters {
        let mut result = DeleteAclsResponseResult::default();
        (result.error_code, result.error_message) = outcome(allowed.clone());
        if allowed.is_ok() {
            for stored in call.features.access.acls().await {
                let deleted = delete_from(call, &stored.id, &stored.rule, filter);
                result.matching_acls.extend(deleted.await);
            }
        }
        response.filter_results.push(result);
    }
    response
}

/// Removes the operations of a rule that match the filter.
async fn delete_from(
    call: &Call<'_>,
    id: &str,
    rule: &AclRule,
    filter: &AclFilter,
) -> Vec<DeleteAclsResponseAcl> {
    let matching = |operation| to_kafka(rule, operation).filter(|it| matches(filter, it));
    let (mut gone, mut rest) = (rule.clone(), rule.clone());
    (gone.operations, rest.operations) = rule
        .operations
        .iter()
        .partition(|it| matching(**it).is_some());
    if gone.operations.is_empty() {
        return Vec::new();
    }
    let replace = async {
        // First, so that the other operations apply without interruption.
        if !rest.operations.is_empty() {
            call.features.access.create_acl(rest).await?;
        }
        call.features.access.delete_acl(id).await
    };
    let (error_code, error_message) = outcome(change(call, &gone, replace).await);
    let acls = gone.operations.into_iter().filter_map(matching);
    let acls = acls.map(|it| DeleteAclsResponseAcl {
        error_code,
        error_message: error_message.clone(),
        resource_type: it.resource_type,
        resource_name: it.resource_name,
        pattern_type: it.resource_pattern_type,
        principal: it.principal,
        host: it.host,
        operation: it.operation,
        permission_type: it.permission_type,
    });
    acls.collect()
}
