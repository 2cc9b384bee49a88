//! Tracks the topics that match a member's regex but that the member may not describe.
//!
//! Such hidden topics are left out of the member's subscription, so their partitions go to members
//! that may describe them. A heartbeat that finds a change raises the group epoch. This is soft
//! state: a new coordinator learns each member's permissions from its next heartbeat.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use super::state::{ResolvedRegexes, regex_of};
use crate::topic_access::TopicAccess;
use milena_wire::model::Timestamp;
use milena_wire::protocol::consumer_offsets::MemberValue;

/// Sorted topic names.
pub(super) type Hidden = Arc<[Arc<str>]>;

/// The permissions of the members that subscribe by regex.
#[derive(Debug, Default)]
pub(super) struct Permissions {
    members: BTreeMap<Arc<str>, Checked>,
    /// Each distinct list once: the members of a group usually have the same permissions.
    lists: HashSet<Hidden>,
}

#[derive(Debug)]
struct Checked {
    access: TopicAccess,
    /// `None` if the result cannot be reused.
    inputs: Option<Inputs>,
    hidden: Option<Hidden>,
}

/// Everything that a list of hidden topics depends on.
#[derive(Debug, PartialEq)]
struct Inputs {
    permissions_version: u64,
    expression: Arc<str>,
    resolution: Option<(i64, Timestamp)>,
}

impl Inputs {
    fn of(
        access: &TopicAccess,
        expression: &Arc<str>,
        resolved: &ResolvedRegexes,
    ) -> Option<Inputs> {
        let resolution = resolved.get(expression);
        Some(Inputs {
            permissions_version: access.0.version()?,
            expression: Arc::clone(expression),
            resolution: resolution.map(|value| (value.version, value.resolved)),
        })
    }
}

impl Permissions {
    /// Whether the member's hidden topics are known to be up to date.
    pub(super) fn is_current(
        &self,
        id: &str,
        expression: &Arc<str>,
        resolved: &ResolvedRegexes,
    ) -> bool {
        self.members.get(id).is_some_and(|checked| {
            checked.inputs.is_some()
                && checked.inputs == Inputs::of(&checked.access, expression, resolved)
        })
    }

    /// Whether the member was checked with the permissions that it has now. A new login can change
    /// them.
    pub(super) fn has_access(&self, id: &str, access: &TopicAccess) -> bool {
        let checked = self.members.get(id);
        checked.is_some_and(|it| it.access.0.version() == access.0.version())
    }

    /// The member's hidden topics as last checked; `None` if there are none.
    pub(super) fn hidden(&self, id: &str) -> Option<&Hidden> {
        self.members.get(id)?.hidden.as_ref()
    }

    /// Checks the member's permissions again if necessary, and returns its hidden topics. A member
    /// that has not sent a heartbeat to this coordinator yet is assumed to have the permissions of
    /// another member.
    pub(super) fn refresh(
        &mut self,
        id: &Arc<str>,
        value: &MemberValue,
        resolved: &ResolvedRegexes,
    ) -> Option<Hidden> {
        let expression = regex_of(value)?;
        if self.is_current(id, expression, resolved) {
            return self.hidden(id).cloned();
        }
        let checked = self.members.get(id);
        let access = &checked.or_else(|| self.members.values().next())?.access;
        // Read first, so that a change during the check is noticed by the next one.
        let inputs = Inputs::of(access, expression, resolved);
        let hidden: Hidden = resolved
            .get(expression)
            .into_iter()
            .flat_map(|resolution| &resolution.topics)
            .filter(|topic| !access.0.may_describe(topic))
            .cloned()
            .collect();
        let hidden = (!hidden.is_empty()).then(|| self.intern(hidden));
        if let Some(checked) = self.members.get_mut(id) {
            checked.inputs = inputs;
            checked.hidden.clone_from(&hidden);
        }
        hidden
    }

    fn intern(&mut self, hidden: Hidden) -> Hidden {
        if let Some(known) = self.lists.get(&hidden) {
            return Arc::clone(known);
        }
        self.lists.retain(|list| Arc::strong_count(list) > 1);
        self.lists.insert(Arc::clone(&hidden));
        hidden
    }

    /// Sets the permissions with which the member's hidden topics are checked next.
    pub(super) fn insert(&mut self, id: &Arc<str>, access: &TopicAccess) {
        let unchecked = Checked {
            access: access.clone(),
            inputs: None,
            hidden: None,
        };
        self.members.insert(Arc::clone(id), unchecked);
    }

    /// Removes a member. Returns its hidden topics if its permissions were known.
    pub(super) fn forget(&mut self, id: &str) -> Option<Option<Hidden>> {
        self.members.remove(id).map(|checked| checked.hidden)
    }
}

/// Whether a topic is in a list of hidden topics.
pub(super) fn is_hidden(hidden: Option<&Hidden>, topic: &Arc<str>) -> bool {
    hidden.is_some_and(|hidden| hidden.binary_search(topic).is_ok())
}
