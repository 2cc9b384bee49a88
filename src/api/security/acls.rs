//! DescribeAcls, CreateAcls and DeleteAcls (`AclApis`, `AclControlManager`).
//!
//! If ACLs are not in effect, because there is no authorizer or the host program supplies its own,
//! these requests fail with SECURITY_DISABLED. MirrorMaker 2 treats that error as "continue without
//! ACLs".

use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::handler::{REQUEST_TIMEOUT, stored_text};
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_metadata::access_rules::admit_acl;
use milena_metadata::controller::{ACLS_PER_REQUEST_MAX, Reply, Request};
use milena_security::acl::CLUSTER_NAME;
use milena_security::{
    Acl, AclFilter, AclOperation, AclPattern, NameFilter, Permission, ResourceType,
};
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::create_acls_request::AclCreation;
use milena_wire::protocol::messages::create_acls_response::AclCreationResult;
use milena_wire::protocol::messages::delete_acls_request::DeleteAclsFilter;
use milena_wire::protocol::messages::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl,
};
use milena_wire::protocol::messages::describe_acls_response::{
    AclDescription, DescribeAclsResource,
};
use milena_wire::protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse, StrBytes,
};

/// The wildcard code in each enumeration of a filter.
const ANY: i8 = 1;

/// Authorizes the operation on the cluster, and checks that ACLs are in effect.
fn check_access(
    gateway: &Gateway,
    context: &RequestContext,
    operation: Operation,
) -> Result<(), ApiError> {
    if !authorize(context, operation, Resource::Cluster) {
        return Err(ErrorCode::ClusterAuthorizationFailed.into());
    }
    let why = match &gateway.authorization {
        Some(authorization) if authorization.has_acls() => return Ok(()),
        Some(_) => "The host program's authorizer is in use, so ACLs have no effect.",
        None => "No Authorizer is configured.",
    };
    Err(ApiError::new(ErrorCode::SecurityDisabled, why))
}

/// Parses a filter field: `None` for the wildcard, and an error for an unknown code.
fn named<T>(code: i8, of_code: fn(i8) -> Option<T>) -> Result<Option<T>, ()> {
    match code {
        ANY => Ok(None),
        code => of_code(code).map(Some).ok_or(()),
    }
}

fn filter(entry: DeleteAclsFilter) -> Result<AclFilter, ()> {
    Ok(AclFilter {
        resource: named(entry.resource_type_filter, ResourceType::of_code)?,
        name: NameFilter::of_code(
            entry.pattern_type_filter,
            entry.resource_name_filter.map(StrBytes::into_string),
        )
        .ok_or(())?,
        principal: entry.principal_filter.map(StrBytes::into_string),
        host: entry.host_filter.map(StrBytes::into_string),
        operation: named(entry.operation, AclOperation::of_code)?,
        permission: named(entry.permission_type, Permission::of_code)?,
    })
}

/// Handles DescribeAcls. A filter with an unknown code matches nothing.
pub(crate) async fn describe(
    gateway: &Gateway,
    request: DescribeAclsRequest,
    _version: i16,
    context: &RequestContext,
) -> DescribeAclsResponse {
    if let Err(error) = check_access(gateway, context, Operation::Describe) {
        return message!(DescribeAclsResponse {
            error_code: error.code.code(),
            error_message: error.message,
        });
    }
    let filter = filter(message!(DeleteAclsFilter {
        resource_type_filter: request.resource_type_filter,
        resource_name_filter: request.resource_name_filter,
        pattern_type_filter: request.pattern_type_filter,
        principal_filter: request.principal_filter,
        host_filter: request.host_filter,
        operation: request.operation,
        permission_type: request.permission_type,
    }));
    let image = gateway.image.load_full();
    // ACLs are ordered by resource, so those of one resource are adjacent.
    let found: Vec<&Acl> = image
        .security
        .acls
        .iter()
        .filter(|acl| filter.as_ref().is_ok_and(|filter| filter.matches(acl)))
        .collect();
    let of_one = found.chunk_by(|a, b| (a.resource, &a.pattern) == (b.resource, &b.pattern));
    let resources = of_one.map(|acls| {
        let Acl {
            resource, pattern, ..
        } = acls[0];
        message!(DescribeAclsResource {
            resource_type: *resource as i8,
            resource_name: stored_text(pattern.name()),
            pattern_type: pattern.code(),
            acls: acls.iter().map(|acl| described(acl)).collect(),
        })
    });
    message!(DescribeAclsResponse {
        resources: resources.collect()
    })
}

fn described(acl: &Acl) -> AclDescription {
    message!(AclDescription {
        principal: stored_text(&acl.principal),
        host: stored_text(&acl.host),
        operation: acl.operation as i8,
        permission_type: acl.permission as i8,
    })
}

/// Handles CreateAcls. An invalid entry does not prevent the others from being created.
pub(crate) async fn create(
    gateway: &Gateway,
    request: CreateAclsRequest,
    _version: i16,
    context: &RequestContext,
) -> CreateAclsResponse {
    let count = request.creations.len();
    let permitted =
        check_access(gateway, context, Operation::Alter).and_then(|()| check_count(count));
    let mut acls = Vec::new();
    let validated: Vec<Result<(), ApiError>> = match permitted {
        Err(error) => vec![Err(error); count],
        Ok(()) => {
            let image = gateway.image.load();
            let validate = |creation| {
                let acl = acl(creation)?;
                admit_acl(&image, &acl).map_err(|refusal| ApiError::from(&refusal))?;
                acls.push(acl);
                Ok(())
            };
            request.creations.into_iter().map(validate).collect()
        }
    };
    let mut created = submit_creations(gateway, acls).await.into_iter();
    let results = validated.into_iter().map(|validated| {
        let error = match validated {
            Ok(()) => created
                .next()
                .unwrap_or(ErrorCode::UnknownServerError.into()),
            Err(error) => error,
        };
        let mut result = message!(AclCreationResult {
            error_code: error.code.code()
        });
        if error != ApiError::NONE {
            result.error_message = error.message;
        }
        result
    });
    message!(CreateAclsResponse {
        results: results.collect()
    })
}

/// Limits the size of a request, because its changes are stored in a single metadata log entry.
fn check_count(count: usize) -> Result<(), ApiError> {
    if count <= ACLS_PER_REQUEST_MAX {
        return Ok(());
    }
    let message = format!("A request may contain at most {ACLS_PER_REQUEST_MAX} ACLs; split it.");
    Err(ApiError::new(ErrorCode::PolicyViolation, message))
}

/// Validates a creation entry and converts it to an ACL.
fn acl(entry: AclCreation) -> Result<Acl, ApiError> {
    let invalid = |message: String| ApiError::invalid_request(message);
    let no = |what: &str, code: i8| match code {
        ANY => invalid(format!("Invalid {what} ANY")),
        2 if what == "patternType" => invalid(format!("Invalid {what} MATCH")),
        _ => invalid(format!("Invalid {what} UNKNOWN")),
    };
    let resource = ResourceType::of_code(entry.resource_type)
        .ok_or_else(|| no("resourceType", entry.resource_type))?;
    let name = entry.resource_name.into_string();
    if resource == ResourceType::Cluster && name != CLUSTER_NAME {
        let message = format!("The only valid name for the CLUSTER resource is {CLUSTER_NAME}");
        return Err(invalid(message));
    }
    if name.is_empty() {
        return Err(invalid("Invalid empty resource name".to_owned()));
    }
    let pattern_type = entry.resource_pattern_type;
    let pattern =
        AclPattern::of_code(pattern_type, name).ok_or_else(|| no("patternType", pattern_type))?;
    let operation =
        AclOperation::of_code(entry.operation).ok_or_else(|| no("operation", entry.operation))?;
    let permission = Permission::of_code(entry.permission_type)
        .ok_or_else(|| no("permissionType", entry.permission_type))?;
    if entry.host.is_empty() {
        let message = "Host pattern cannot be null or empty".to_owned();
        return Err(invalid(message));
    }
    if !entry.principal.contains(':') {
        return Err(invalid(format!(
            "Could not parse principal from `{}` (no colon is present separating the principal type from the principal name)",
            entry.principal
        )));
    }
    Ok(Acl {
        resource,
        pattern,
        principal: entry.principal.into_string(),
        host: entry.host.into_string(),
        operation,
        permission,
    })
}

/// Sends the ACLs to the controller. Returns one result per ACL, in order.
async fn submit_creations(gateway: &Gateway, acls: Vec<Acl>) -> Vec<ApiError> {
    let count = acls.len();
    if count == 0 {
        return Vec::new();
    }
    let request = Request::CreateAcls { acls };
    match gateway.controller.send(request, REQUEST_TIMEOUT).await {
        Ok(Reply::CreateAcls(results)) => results.into_iter().map(ApiError::from).collect(),
        Ok(_) => vec![ErrorCode::UnknownServerError.into(); count],
        Err(unavailable) => vec![unavailable.into(); count],
    }
}

/// Handles DeleteAcls. The response lists the deleted ACLs for each filter.
pub(crate) async fn delete(
    gateway: &Gateway,
    request: DeleteAclsRequest,
    _version: i16,
    context: &RequestContext,
) -> DeleteAclsResponse {
    let count = request.filters.len();
    let permitted =
        check_access(gateway, context, Operation::Alter).and_then(|()| check_count(count));
    let mut filters = Vec::new();
    let validate = |entry: DeleteAclsFilter| {
        permitted.clone()?;
        let unknown = |()| ApiError::invalid_request("Unknown patternFilter.");
        filter(entry)
            .map(|filter| filters.push(filter))
            .map_err(unknown)
    };
    let validated: Vec<Result<(), ApiError>> = request.filters.into_iter().map(validate).collect();
    let mut deleted = submit_deletions(gateway, filters).await.into_iter();
    let results = validated.into_iter().map(|validated| {
        let missing = Err(ErrorCode::UnknownServerError.into());
        match validated.and_then(|()| deleted.next().unwrap_or(missing)) {
            Ok(acls) => message!(DeleteAclsFilterResult {
                error_message: None,
                matching_acls: acls.iter().map(matching).collect(),
            }),
            Err(error) => message!(DeleteAclsFilterResult {
                error_code: error.code.code(),
                error_message: error.message,
            }),
        }
    });
    message!(DeleteAclsResponse {
        filter_results: results.collect()
    })
}

fn matching(acl: &Acl) -> DeleteAclsMatchingAcl {
    message!(DeleteAclsMatchingAcl {
        error_message: None,
        resource_type: acl.resource as i8,
        resource_name: stored_text(acl.pattern.name()),
        pattern_type: acl.pattern.code(),
        principal: stored_text(&acl.principal),
        host: stored_text(&acl.host),
        operation: acl.operation as i8,
        permission_type: acl.permission as i8,
    })
}

/// Sends the filters to the controller. Returns one result per filter, in order.
async fn submit_deletions(
    gateway: &Gateway,
    filters: Vec<AclFilter>,
) -> Vec<Result<Vec<Acl>, ApiError>> {
    let count = filters.len();
    if count == 0 {
        return Vec::new();
    }
    let request = Request::DeleteAcls { filters };
    match gateway.controller.send(request, REQUEST_TIMEOUT).await {
        Ok(Reply::DeleteAcls(results)) => results
            .into_iter()
            .map(|result| result.map_err(|refusal| (&refusal).into()))
            .collect(),
        Ok(_) => vec![Err(ErrorCode::UnknownServerError.into()); count],
        Err(unavailable) => vec![Err(unavailable.into()); count],
    }
}

#[cfg(test)]
mod tests;
