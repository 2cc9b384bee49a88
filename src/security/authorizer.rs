//! Authorization decisions: Kafka's `StandardAuthorizer` (KIP-801), and the trait for custom
//! authorizers.
//!
//! `api` calls an authorizer for every resource of every request. Invariant: the standard
//! authorizer allows every action of a principal in `super.users`, regardless of ACLs.

use super::acl::{Acl, Action};
use super::acl_index::{AclAnswer, AclIndex};
use super::identity::{GROUP, Groups, Memberships};
use super::principal::Principal;

/// A custom authorizer, used instead of ACLs. It is called on the connection threads for each
/// resource of each request, so it must not block.
pub trait Authorizer: Send + Sync {
    /// Whether the action is allowed.
    fn authorize(&self, action: &Action<'_>) -> bool;

    /// Whether the action is allowed on at least one resource of its type; the action's name is
    /// empty. InitProducerId uses this to admit idempotent producers that may write to any topic.
    fn authorize_by_resource_type(&self, action: &Action<'_>) -> bool;
}

/// The rule that decided an authorization.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// The principal is a super user.
    SuperUser,
    /// An ACL matched.
    MatchingAcl,
    /// No ACL matched, so the default applied.
    Default,
}

/// The ACL-based authorizer. The caller passes the current ACLs to each call.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StandardAuthorizer {
    /// `super.users`.
    pub super_users: Vec<Principal>,
    /// `allow.everyone.if.no.acl.found`: whether a resource without ACLs is open to all principals.
    pub allows_without_acl: bool,
}

impl StandardAuthorizer {
    /// Returns whether the action is allowed, and the rule that decided it.
    pub fn judge(&self, acls: &AclIndex, action: &Action<'_>) -> (bool, Rule) {
        self.judge_member(acls, action, [Groups::NONE; 2])
    }

    /// Like [`StandardAuthorizer::judge`], for a member of groups. A deny for any of them wins.
    #[doc(hidden)]
    pub fn judge_member(
        &self,
        acls: &AclIndex,
        action: &Action<'_>,
        groups: Memberships<'_>,
    ) -> (bool, Rule) {
        let is_member = |name: &str| groups.iter().any(|it| it.contains(name));
        let matches =
            |it: &Principal| it == action.principal || *it.kind == *GROUP && is_member(&it.name);
        if self.super_users.iter().any(matches) {
            return (true, Rule::SuperUser);
        }
        match acls.judge_member(action, groups) {
            AclAnswer::Denied => (false, Rule::MatchingAcl),
            AclAnswer::Allowed => (true, Rule::MatchingAcl),
            AclAnswer::Neither => (false, Rule::Default),
            AclAnswer::NoAcl => (self.allows_without_acl, Rule::Default),
        }
    }

    /// Returns whether the action is allowed on at least one resource of its type, ignoring its
    /// name.
    pub fn judge_by_resource_type(&self, acls: &AclIndex, action: &Action<'_>) -> (bool, Rule) {
        self.judge_member_by_resource_type(acls, action, [Groups::NONE; 2])
    }

    /// Like [`StandardAuthorizer::judge_by_resource_type`], for a member of groups.
    #[doc(hidden)]
    pub fn judge_member_by_resource_type(
        &self,
        acls: &AclIndex,
        action: &Action<'_>,
        groups: Memberships<'_>,
    ) -> (bool, Rule) {
        // The empty name matches only wildcard ACLs.
        let unnamed = Action {
            name: "",
            ..*action
        };
        match self.judge_member(acls, &unnamed, groups) {
            (true, rule) => (true, rule),
            _ => (
                acls.allows_member_somewhere(action, groups),
                Rule::MatchingAcl,
            ),
        }
    }
}

/// Whether one ACL allows or denies an action.
#[doc(hidden)]
pub fn applies(acl: &Acl, action: &Action<'_>, groups: Memberships<'_>) -> bool {
    if acl.resource != action.resource || !acl.pattern.concerns(action.name) {
        return false;
    }
    let mut alone = AclIndex::default();
    alone.insert(acl);
    matches!(
        alone.judge_member(action, groups),
        AclAnswer::Allowed | AclAnswer::Denied
    )
}
