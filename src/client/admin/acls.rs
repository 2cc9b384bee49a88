//! Who may do what in a cluster.

use super::Admin;
use super::asking::Call;
use crate::ClientError;
use milena_security::{Acl, AclFilter, AclOperation, AclPattern, Permission, ResourceType};
use milena_wire::message;
use milena_wire::protocol::messages::create_acls_request::AclCreation;
use milena_wire::protocol::messages::delete_acls_request::DeleteAclsFilter;
use milena_wire::protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, StrBytes,
};

/// "Anything", for what a filter does not name.
const ANY: i8 = 1;

impl Admin {
    /// The ACLs that a filter matches. What this client does not know, because the cluster is newer, is left
    /// out.
    ///
    /// # Errors
    /// When no broker answers, or it has no authorizer.
    pub async fn describe_acls(&self, filter: AclFilter) -> Result<Vec<Acl>, ClientError> {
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
            let answer = call.ask(build).await?;
            ClientError::of_answer(answer.error_code, answer.error_message.as_deref())?;
            let found = answer.resources.into_iter().flat_map(|resource| {
                let (kind, pattern) = (resource.resource_type, resource.pattern_type);
                let name = resource.resource_name;
                let acls = resource.acls.into_iter();
                acls.filter_map(move |acl| {
                    let who = (acl.principal, acl.host);
                    of_wire(
                        kind,
                        (pattern, &name),
                        who,
                        (acl.operation, acl.permission_type),
                    )
                })
            });
            Ok(found.collect())
        })
        .await
    }

    /// Creates ACLs; each is answered, in order.
    ///
    /// # Errors
    /// When no broker is reached; of an ACL, when it cannot be.
    pub async fn create_acls(
        &self,
        acls: Vec<Acl>,
    ) -> Result<Vec<Result<(), ClientError>>, ClientError> {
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
            let error =
                |answer: &CreateAclsResponse| answer.results.first().map(|one| one.error_code);
            let answer = call.change(build, error).await?;
            let results = answer.results.into_iter();
            let told = results
                .map(|one| ClientError::of_change(one.error_code, one.error_message.as_deref()));
            Ok(told.collect())
        })
        .await
    }

    /// Deletes what the filters match, and gives what that was for each.
    ///
    /// # Errors
    /// When no broker is reached; of a filter, when nothing was deleted for it.
    pub async fn delete_acls(
        &self,
        filters: Vec<AclFilter>,
    ) -> Result<Vec<Result<Vec<Acl>, ClientError>>, ClientError> {
        self.call(async |call: Call| {
            let build = move |_| {
                message!(DeleteAclsRequest {
                    filters: filters.iter().map(to_wire).collect()
                })
            };
            let error = |answer: &DeleteAclsResponse| {
                answer.filter_results.first().map(|one| one.error_code)
            };
            let answer = call.change(build, error).await?;
            let told = answer.filter_results.into_iter().map(|one| {
                ClientError::of_change(one.error_code, one.error_message.as_deref())?;
                let acls = one.matching_acls.into_iter().filter_map(|acl| {
                    let pattern = (acl.pattern_type, &acl.resource_name);
                    let what = (acl.operation, acl.permission_type);
                    of_wire(acl.resource_type, pattern, (acl.principal, acl.host), what)
                });
                Ok(acls.collect())
            });
            Ok(told.collect())
        })
        .await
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

fn of_wire(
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
