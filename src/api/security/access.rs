//! Explains why an operation is allowed or denied, for `milena why access`.
//!
//! Invariant: the verdict comes from the code that authorizes requests.

use std::net::IpAddr;

use crate::request_context::RequestContext;
use milena_metadata::Image;
use milena_quorum::node_request::Refused;
use milena_security::acl::WILDCARD;
use milena_security::authorizer::{Rule, applies};
use milena_security::identity::{Groups, Identity};
use milena_security::{
    Acl, AclOperation, AclPattern, Action, Permission, ResourceType, StandardAuthorizer,
};
use milena_wire::model::ErrorCode;
use milena_wire::model::health::{AccessAnswer, AccessQuestion};

/// The maximum number of ACLs in each list of an answer.
const RULES_MAX: usize = 100;

/// Whether the answer reveals only the rules for the sender, which needs no permission.
pub(crate) fn is_about_sender(question: &AccessQuestion) -> bool {
    question.principal.is_none() && question.host.is_none() && question.groups.is_empty()
}

fn invalid(reason: impl ToString) -> Refused {
    Refused {
        code: ErrorCode::InvalidRequest,
        reason: reason.to_string(),
    }
}

pub(crate) fn explain_access(
    context: &RequestContext,
    question: AccessQuestion,
) -> Result<AccessAnswer, Refused> {
    let mut identity = context.connection.identity();
    if let Some(principal) = question.principal {
        identity.principal = principal.parse().map_err(invalid)?;
        identity.groups = Groups::default();
    }
    if let Some(host) = question.host {
        identity.host = host
            .parse::<IpAddr>()
            .map_err(invalid)?
            .to_canonical()
            .to_string()
            .into();
    }
    let claimed = identity.groups.names().map(|it| &**it);
    identity.groups = claimed
        .chain(question.groups.iter().map(String::as_str))
        .collect();
    let operation =
        AclOperation::of_code(question.operation).ok_or_else(|| invalid("unknown operation"))?;
    let resource =
        ResourceType::of_code(question.resource).ok_or_else(|| invalid("unknown resource type"))?;
    let action = identity.action(operation, resource, &question.name);
    let mut answer = AccessAnswer {
        allowed: true,
        principal: identity.principal.to_string(),
        groups: Vec::new(),
        host: identity.host.to_string(),
        reason: "the broker has no authorizer".to_owned(),
        rules: Vec::new(),
        rules_for_other_hosts: Vec::new(),
    };
    if let Some(authorization) = &context.authorization {
        let no_acls = || Refused {
            code: ErrorCode::SecurityDisabled,
            reason: "the host program's authorizer decides, so there are no rules to show"
                .to_owned(),
        };
        let (authorizer, image) = authorization.acls().ok_or_else(no_acls)?;
        evaluate(authorizer, &image, &identity, &action, &mut answer);
    }
    Ok(answer)
}

fn evaluate(
    authorizer: &StandardAuthorizer,
    image: &Image,
    identity: &Identity,
    action: &Action<'_>,
    answer: &mut AccessAnswer,
) {
    let security = &image.security;
    let groups = [
        &identity.groups,
        security.members.groups_of(action.principal),
    ];
    answer.groups = groups
        .iter()
        .flat_map(|it| it.names())
        .map(ToString::to_string)
        .collect();
    answer.groups.sort();
    answer.groups.dedup();
    let (allowed, rule) = authorizer.judge_member(&security.acl_index, action, groups);
    answer.allowed = allowed;
    answer.reason = match (rule, allowed) {
        (Rule::SuperUser, _) => "super.users has the principal or one of its groups",
        (Rule::MatchingAcl, true) => "an ACL allows it, and none denies it",
        (Rule::MatchingAcl, false) => "an ACL denies it, which overrides any that allows it",
        (Rule::Default, true) => {
            "the resource has no ACL, and allow.everyone.if.no.acl.found is true"
        }
        (Rule::Default, false) => "no ACL allows it",
    }
    .to_owned();
    let concerns =
        |acl: &&Acl| acl.resource == action.resource && acl.pattern.concerns(action.name);
    let anywhere = |acl: &Acl| Acl {
        host: WILDCARD.to_owned(),
        ..acl.clone()
    };
    let relevant = security
        .acls
        .iter()
        .filter(concerns)
        .filter(|it| applies(&anywhere(it), action, groups));
    let (mut here, elsewhere): (Vec<_>, _) = relevant.partition(|it| applies(it, action, groups));
    here.sort_by_key(|it| it.permission == Permission::Allow);
    let texts = |acls: Vec<&Acl>| acls.into_iter().take(RULES_MAX).map(text).collect();
    answer.rules = texts(here);
    answer.rules_for_other_hosts = texts(elsewhere);
}

fn text(acl: &Acl) -> String {
    let Acl {
        permission,
        principal,
        operation,
        resource,
        host,
        ..
    } = acl;
    let name = match &acl.pattern {
        AclPattern::Literal(name) => name.clone(),
        AclPattern::Prefixed(name) => format!("{name} (prefixed)"),
    };
    format!("{permission:?} {principal} to {operation:?} {resource:?}:{name} from {host}")
}
