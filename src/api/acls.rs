//! DescribeAcls, CreateAcls and DeleteAcls (`AclApis`, `AclControlManager`).
//!
//! Where ACLs do not count, because there is no authorizer or the host program brought its own, they are
//! neither shown nor changed: SECURITY_DISABLED, on which MirrorMaker 2 goes on without them.

use super::REQUEST_TIMEOUT;
use super::errors::ApiError;
use super::gateway::Gateway;
use super::request_context::{Operation, RequestContext, Resource, authorize};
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

/// What every enumeration in a filter has: anything.
const ANY: i8 = 1;

/// Whether the ACLs may be used so; else the error.
fn permit(
    gateway: &Gateway,
    context: &RequestContext,
    operation: Operation,
) -> Result<(), ApiError> {
    if !authorize(context, operation, Resource::Cluster) {
        return Err(ErrorCode::ClusterAuthorizationFailed.into());
    }
    let why = match &gateway.authorization {
        Some(authorization) if authorization.has_acls() => return Ok(()),
        Some(_) => "The program around this broker decides who may do what, not ACLs.",
        None => "No Authorizer is configured.",
    };
    Err(ApiError::new(ErrorCode::SecurityDisabled, why))
}

/// What a filter names by number: anything, one thing, or one that this release does not know.
fn named<T>(code: i8, of_code: fn(i8) -> Option<T>) -> Result<Option<T>, ()> {
    match code {
        ANY => Ok(None),
        code => of_code(code).map(Some).ok_or(()),
    }
}

fn filter(asked: DeleteAclsFilter) -> Result<AclFilter, ()> {
    Ok(AclFilter {
        resource: named(asked.resource_type_filter, ResourceType::of_code)?,
        name: NameFilter::of_code(
            asked.pattern_type_filter,
            asked.resource_name_filter.map(StrBytes::into_string),
        )
        .ok_or(())?,
        principal: asked.principal_filter.map(StrBytes::into_string),
        host: asked.host_filter.map(StrBytes::into_string),
        operation: named(asked.operation, AclOperation::of_code)?,
        permission: named(asked.permission_type, Permission::of_code)?,
    })
}

/// Shows the ACLs that a filter matches; one that names what this release does not know matches none.
pub(super) async fn describe(
    gateway: &Gateway,
    request: DescribeAclsRequest,
    _version: i16,
    context: &RequestContext,
) -> DescribeAclsResponse {
    if let Err(error) = permit(gateway, context, Operation::Describe) {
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
    let acls = image.security.acls.iter();
    let found = acls.filter(|acl| filter.as_ref().is_ok_and(|filter| filter.matches(acl)));
    // In order of their resources, so that those of one are neighbours.
    let found: Vec<&Acl> = found.collect();
    let of_one = found.chunk_by(|a, b| (a.resource, &a.pattern) == (b.resource, &b.pattern));
    let resources = of_one.map(|acls| {
        let Acl {
            resource, pattern, ..
        } = acls[0];
        message!(DescribeAclsResource {
            resource_type: *resource as i8,
            resource_name: pattern.name().into(),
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
        principal: acl.principal.as_str().into(),
        host: acl.host.as_str().into(),
        operation: acl.operation as i8,
        permission_type: acl.permission as i8,
    })
}

/// Creates those that can be.
pub(super) async fn create(
    gateway: &Gateway,
    request: CreateAclsRequest,
    _version: i16,
    context: &RequestContext,
) -> CreateAclsResponse {
    let count = request.creations.len();
    let permitted = permit(gateway, context, Operation::Alter).and_then(|()| few(count));
    let mut acls = Vec::new();
    let judged: Vec<Result<(), ApiError>> = match permitted {
        Err(error) => vec![Err(error); count],
        Ok(()) => {
            let judge = |creation| acl(creation).map(|acl| acls.push(acl));
            request.creations.into_iter().map(judge).collect()
        }
    };
    let mut created = ask_to_create(gateway, acls).await.into_iter();
    let results = judged.into_iter().map(|judged| {
        let error = match judged {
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

/// What one request changes is stored in one piece.
fn few(count: usize) -> Result<(), ApiError> {
    if count <= ACLS_PER_REQUEST_MAX {
        return Ok(());
    }
    let sentence =
        format!("One request names at most {ACLS_PER_REQUEST_MAX} ACLs; ask several times.");
    Err(ApiError::new(ErrorCode::PolicyViolation, sentence))
}

/// The ACL that a request describes, or what is wrong with it.
fn acl(asked: AclCreation) -> Result<Acl, ApiError> {
    let invalid = |sentence: String| ApiError::invalid_request(sentence);
    let no = |what: &str, code: i8| match code {
        ANY => invalid(format!("Invalid {what} ANY")),
        2 if what == "patternType" => invalid(format!("Invalid {what} MATCH")),
        _ => invalid(format!("Invalid {what} UNKNOWN")),
    };
    let resource = ResourceType::of_code(asked.resource_type)
        .ok_or_else(|| no("resourceType", asked.resource_type))?;
    let name = asked.resource_name.into_string();
    if resource == ResourceType::Cluster && name != CLUSTER_NAME {
        let sentence = format!("The only valid name for the CLUSTER resource is {CLUSTER_NAME}");
        return Err(invalid(sentence));
    }
    if name.is_empty() {
        return Err(invalid("Invalid empty resource name".to_owned()));
    }
    let pattern_type = asked.resource_pattern_type;
    let pattern =
        AclPattern::of_code(pattern_type, name).ok_or_else(|| no("patternType", pattern_type))?;
    let operation =
        AclOperation::of_code(asked.operation).ok_or_else(|| no("operation", asked.operation))?;
    let permission = Permission::of_code(asked.permission_type)
        .ok_or_else(|| no("permissionType", asked.permission_type))?;
    if asked.host.is_empty() {
        let sentence = "Host pattern cannot be null or empty".to_owned();
        return Err(invalid(sentence));
    }
    if !asked.principal.contains(':') {
        return Err(invalid(format!(
            "Could not parse principal from `{}` (no colon is present separating the principal type from the principal name)",
            asked.principal
        )));
    }
    Ok(Acl {
        resource,
        pattern,
        principal: asked.principal.into_string(),
        host: asked.host.into_string(),
        operation,
        permission,
    })
}

/// One answer for each, in order.
async fn ask_to_create(gateway: &Gateway, acls: Vec<Acl>) -> Vec<ApiError> {
    let count = acls.len();
    if count == 0 {
        return Vec::new();
    }
    let request = Request::CreateAcls { acls };
    match gateway.controller.ask(request, REQUEST_TIMEOUT).await {
        Ok(Reply::CreateAcls(results)) => results.into_iter().map(ApiError::from).collect(),
        Ok(_) => vec![ErrorCode::UnknownServerError.into(); count],
        Err(unavailable) => vec![unavailable.into(); count],
    }
}

/// Deletes what each filter matches, and tells what that was.
pub(super) async fn delete(
    gateway: &Gateway,
    request: DeleteAclsRequest,
    _version: i16,
    context: &RequestContext,
) -> DeleteAclsResponse {
    let count = request.filters.len();
    let permitted = permit(gateway, context, Operation::Alter).and_then(|()| few(count));
    let mut filters = Vec::new();
    let judge = |asked: DeleteAclsFilter| {
        permitted.clone()?;
        let unknown = |()| ApiError::invalid_request("Unknown patternFilter.");
        filter(asked)
            .map(|filter| filters.push(filter))
            .map_err(unknown)
    };
    let judged: Vec<Result<(), ApiError>> = request.filters.into_iter().map(judge).collect();
    let mut deleted = ask_to_delete(gateway, filters).await.into_iter();
    let results = judged.into_iter().map(|judged| {
        let unanswered = Err(ErrorCode::UnknownServerError.into());
        match judged.and_then(|()| deleted.next().unwrap_or(unanswered)) {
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
        resource_name: acl.pattern.name().into(),
        pattern_type: acl.pattern.code(),
        principal: acl.principal.as_str().into(),
        host: acl.host.as_str().into(),
        operation: acl.operation as i8,
        permission_type: acl.permission as i8,
    })
}

/// One answer for each filter, in order.
async fn ask_to_delete(
    gateway: &Gateway,
    filters: Vec<AclFilter>,
) -> Vec<Result<Vec<Acl>, ApiError>> {
    let count = filters.len();
    if count == 0 {
        return Vec::new();
    }
    let request = Request::DeleteAcls { filters };
    match gateway.controller.ask(request, REQUEST_TIMEOUT).await {
        Ok(Reply::DeleteAcls(results)) => results
            .into_iter()
            .map(|result| result.map_err(|refusal| (&refusal).into()))
            .collect(),
        Ok(_) => vec![Err(ErrorCode::UnknownServerError.into()); count],
        Err(unavailable) => vec![Err(unavailable.into()); count],
    }
}

#[cfg(test)]
#[path = "acls_tests.rs"]
mod tests;
