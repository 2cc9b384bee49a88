//! Compares the principals that may read two topics, so that a restoration exposes no records.
//!
//! The comparison is conservative: a grant counts as old only if one earlier ACL covers it.

use std::iter::once;

use crate::deleted_topics::RetainedTopic;
use crate::image::Image;
use crate::refusal::Refusal;
use milena_security::acl::WILDCARD;
use milena_security::{Acl, AclOperation, AclPattern, Permission, ResourceType};
use milena_wire::model::shown;

const ANY_USER: &str = "User:*";

/// Returns all ACLs that apply to a topic.
fn acls_of<'a>(image: &'a Image, name: &str) -> impl Iterator<Item = &'a Acl> {
    let acls = &image.security.acls;
    let longest = if acls.is_empty() { 0 } else { name.len() };
    let prefixes = (1..=longest).filter_map(|end| name.get(..end));
    let patterns = once(name)
        .chain([WILDCARD])
        .map(|name| AclPattern::Literal(name.to_owned()));
    let patterns = patterns.chain(prefixes.map(|prefix| AclPattern::Prefixed(prefix.to_owned())));
    patterns.flat_map(|pattern| {
        // No principal is empty, so this precedes all ACLs of the pattern.
        let first = Acl {
            resource: ResourceType::Topic,
            pattern: pattern.clone(),
            principal: String::new(),
            host: String::new(),
            operation: AclOperation::All,
            permission: Permission::Deny,
        };
        acls.range(first..)
            .take_while(move |acl| acl.resource == ResourceType::Topic && acl.pattern == pattern)
    })
}

fn concerns_reading(acl: &Acl) -> bool {
    matches!(acl.operation, AclOperation::Read | AclOperation::All)
}

/// Returns the ACLs that decide who may read a topic. If there are none, any other ACL of the topic
/// stands for the fact that it is not open to everyone.
pub(crate) fn read_acls(image: &Image, name: &str) -> Vec<Acl> {
    let mut acls = Vec::from_iter(
        acls_of(image, name)
            .filter(|acl| concerns_reading(acl))
            .cloned(),
    );
    if acls.is_empty() {
        acls.extend(acls_of(image, name).next().cloned());
    }
    acls
}

/// Whether `wider` applies to all the clients to which `acl` applies.
fn covers(wider: &Acl, acl: &Acl) -> bool {
    (wider.principal == acl.principal || wider.principal == ANY_USER)
        && (wider.host == acl.host || wider.host == WILDCARD)
}

fn with_permission(acls: &[Acl], permission: Permission) -> impl Iterator<Item = &Acl> + Clone {
    acls.iter()
        .filter(move |acl| acl.permission == permission && concerns_reading(acl))
}

/// Checks that nobody could read a topic under `name` who could not read it before its deletion.
/// `is_open` is `allow.everyone.if.no.acl.found`.
pub(crate) fn require_no_new_readers(
    image: &Image,
    retained: &RetainedTopic,
    name: &str,
    is_open: bool,
) -> Result<(), Refusal> {
    let before = &retained.retention.read_acls;
    let after = read_acls(image, name);
    let reason = if is_open && before.is_empty() {
        None
    } else if is_open && after.is_empty() {
        Some("no ACL applies to that name, so everyone could read it; add an ACL first".to_owned())
    } else {
        new_reader(before, &after)
    };
    reason.map_or(Ok(()), |reason| {
        Err(Refusal::PolicyViolation(format!(
            "Restoring {} as {name} would expose its records: {reason}, or choose another name. Access can be granted after the restoration.",
            retained.topic.name
        )))
    })
}

/// Describes a principal that only the ACLs `after` let read.
fn new_reader(before: &[Acl], after: &[Acl]) -> Option<String> {
    let is_denied = |acl| with_permission(after, Permission::Deny).any(|deny| covers(deny, acl));
    let mut grants = with_permission(after, Permission::Allow).filter(|acl| !is_denied(acl));
    let is_new = |acl: &&Acl| {
        // No other name would avoid a grant on all topics.
        acl.pattern != AclPattern::Literal(WILDCARD.to_owned())
            && !with_permission(before, Permission::Allow).any(|earlier| covers(earlier, acl))
    };
    if let Some(grant) = grants.clone().find(is_new) {
        let principal = shown(&grant.principal);
        return Some(format!(
            "an ACL for that name lets {principal} read it; remove that ACL first"
        ));
    }
    // Two named users are distinct, but a group or a wildcard can include any principal.
    let is_one_user = |acl: &Acl| acl.principal.starts_with("User:") && acl.principal != ANY_USER;
    let may_overlap = |one: &Acl, other: &Acl| {
        one.principal == other.principal || !is_one_user(one) || !is_one_user(other)
    };
    let lifted = with_permission(before, Permission::Deny).filter(|deny| !is_denied(deny));
    let deny = grants.find_map(|grant| lifted.clone().find(|deny| may_overlap(deny, grant)))?;
    let principal = shown(&deny.principal);
    Some(format!(
        "{principal} was denied access, but is not for that name; add that ACL first"
    ))
}
