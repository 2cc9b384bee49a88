//! Admin operations on ACLs: describe, create and delete.

use super::Admin;
use super::call::Call;
use crate::ClientError;
use milena_security::{Acl, AclFilter, AclOperation, AclPattern, Permission, ResourceType};
use milena_wire::message;
use milena_wire::protocol::messages::create_acls_request::AclCreation;
use milena_wire::protocol::messages::delete_acls_request::DeleteAclsFilter;
use milena_wire::protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, StrBytes,
};

/// The wire code for `ANY`, sent for the fields that a filter leaves unset.
const ANY: i8 = 1;

impl Admin {
    /// Returns the ACLs that match `filter`. ACLs with a resource type, pattern type, operation or
    /// permission that this client does not know are omitted.
    ///
    /// # Errors
    /// Fails if no broker responds or the cluster has no authorizer.
    pub fn describe_acls(
        &self,
        filter: AclFilter,
    ) -> impl Future<Output = Result<Vec<Acl>, ClientError>> {
        self.call(async |call: Call| {
            let build = move |_| {
                let filter = to_wire(&filter);
                message!(DescribeAclsRequest {
                    resource_type_filter: filter.resource_type_filter,
                    resource_name_filter: filter.resource_name_filter,
                    pattern_type_filter: filter.pattern_type_filter,
                    principal_filter: filter.principal_filter,
                    host_filter: filter.host_filter,
                    operation: filter.operation,
                    permission_type: filter.permission_type,
                })
            };
            let response = call.query(build).await?;
            ClientError::check_response(response.error_code, response.error_message.as_deref())?;
            let found = response.resources.into_iter().flat_map(|resource| {
                let kind = resource.resource_type;
                let pattern = resource.pattern_type;
                let name = resource.resource_name;
                resource.acls.into_iter().filter_map(move |acl| {
                    let subject = (acl.principal, acl.host);
                    from_wire(
                        kind,
                        (pattern, &name),
                        subject,
                        (acl.operation, acl.permission_type),
                    )
                })
            });
            Ok(found.collect())
        })
    }

    /// Creates ACLs and returns one result for each, in the same order.
    ///
    /// # Errors
    /// The call fails if no broker is reachable. An individual ACL fails if it is invalid.
    pub fn create_acls(
        &self,
        acls: Vec<Acl>,
    ) -> impl Future<Output = Result<Vec<Result<(), ClientError>>, ClientError>> {
        self.call(async |call: Call| {
            let build = move |_| {
                let creation = |acl: Acl| {
                    message!(AclCreation {
                        resource_type: acl.resource as i8,
                        resource_name: acl.pattern.name().into(),
                        resource_pattern_type: acl.pattern.code(),
                        principal: acl.principal.into(),
                        host: acl.host.into(),
                        operation: acl.operation as i8,
                        permission_type: acl.permission as i8,
                    })
                };
                message!(CreateAclsRequest {
                    creations: acls.into_iter().map(creation).collect()
                })
            };
            let error = |response: &CreateAclsResponse| {
                response.results.first().map(|item| item.error_code)
            };
            let response = call.mutate(build, error).await?;
            Ok(response
                .results
                .into_iter()
                .map(|item| {
                    ClientError::check_mutation(item.error_code, item.error_message.as_deref())
                })
                .collect())
        })
    }

    /// Deletes the ACLs that match `filters` and returns the deleted ACLs for each filter.
    ///
    /// # Errors
    /// The call fails if no broker is reachable. An individual filter fails if the broker rejects
    /// it; nothing is deleted for that filter.
    pub fn delete_acls(
        &self,
        filters: Vec<AclFilter>,
    ) -> impl Future<Output = Result<Vec<Result<Vec<Acl>, ClientError>>, ClientError>> {
        self.call(async |call: Call| {
            let build = move |_| {
                message!(DeleteAclsRequest {
                    filters: filters.iter().map(to_wire).collect()
                })
            };
            let error = |response: &DeleteAclsResponse| {
                response.filter_results.first().map(|item| item.error_code)
            };
            let response = call.mutate(build, error).await?;
            let results = response.filter_results.into_iter().map(|item| {
                ClientError::check_mutation(item.error_code, item.error_message.as_deref())?;
                let acls = item.matching_acls.into_iter().filter_map(|acl| {
                    let pattern = (acl.pattern_type, &acl.resource_name);
                    let access = (acl.operation, acl.permission_type);
                    from_wire(
                        acl.resource_type,
                        pattern,
                        (acl.principal, acl.host),
                        access,
                    )
                });
                Ok(acls.collect())
            });
            Ok(results.collect())
        })
    }
}

fn to_wire(filter: &AclFilter) -> DeleteAclsFilter {
    let text = |text: Option<&str>| text.map(StrBytes::from);
    let (pattern_type, name) = filter.name.code();
    message!(DeleteAclsFilter {
        resource_type_filter: filter.resource.map_or(ANY, |resource| resource as i8),
        resource_name_filter: text(name),
        pattern_type_filter: pattern_type,
        principal_filter: text(filter.principal.as_deref()),
        host_filter: text(filter.host.as_deref()),
        operation: filter.operation.map_or(ANY, |operation| operation as i8),
        permission_type: filter.permission.map_or(ANY, |permission| permission as i8),
    })
}

fn from_wire(
    resource: i8,
    (pattern, name): (i8, &StrBytes),
    (principal, host): (StrBytes, StrBytes),
    (operation, permission): (i8, i8),
) -> Option<Acl> {
    Some(Acl {
        resource: ResourceType::of_code(resource)?,
        pattern: AclPattern::of_code(pattern, name.to_string())?,
        principal: principal.into_string(),
        host: host.into_string(),
        operation: AclOperation::of_code(operation)?,
        permission: Permission::of_code(permission)?,
    })
}
