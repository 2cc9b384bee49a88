//! Rebalances a group when a heartbeat shows that a member's topic permissions have changed.

use std::sync::Arc;

use super::explain::label;
use super::permissions::{Hidden, is_hidden};
use super::plan::Plan;
use super::state::{Member, regex_of};
use crate::group::decisions::Decision;
use crate::topic_access::TopicAccess;

impl Plan<'_> {
    /// Checks the permissions that came with a heartbeat, and raises the group epoch if the target
    /// assignment does not reflect them. Returns whether the member's subscription changed.
    pub(super) fn check_permissions(
        &mut self,
        id: &Arc<str>,
        member: &Member,
        access: Option<&TopicAccess>,
    ) -> bool {
        let state = self.context.state;
        let permissions = &mut *self.context.permissions;
        let before = permissions.forget(id);
        let (Some(access), Some(_)) = (access, regex_of(&member.value)) else {
            return false;
        };
        permissions.insert(id, access);
        let resolved = self.regexes.as_ref().unwrap_or(&state.regexes);
        let hidden = permissions.refresh(id, &member.value, resolved);
        let changed = match before {
            Some(before) => before != hidden,
            None => self.contradicts_assignment(id, member, hidden.as_ref()),
        };
        // A target assignment that is still to be computed checks every member anyway.
        if changed && self.epoch <= state.target_epoch {
            self.bump_epoch(state.metadata_hash);
            self.decisions
                .push(Decision::PermissionsChanged(label(id, &member.value)));
        }
        changed
    }

    /// For a member whose earlier permissions are unknown: whether its target has a hidden topic,
    /// or a topic that it may describe has no owner.
    fn contradicts_assignment(
        &mut self,
        id: &str,
        member: &Member,
        hidden: Option<&Hidden>,
    ) -> bool {
        let state = self.context.state;
        let target = state.targets.get(id);
        let resolved = regex_of(&member.value).and_then(|e| self.regexes().get(e).cloned());
        let context = &mut self.context;
        resolved.iter().flat_map(|it| &it.topics).any(|name| {
            let Some(topic) = context.known.by_name(context.topics, name) else {
                return false;
            };
            if is_hidden(hidden, name) {
                target.is_some_and(|target| target.contains_key(&topic.id))
            } else {
                state.owner(&topic.id, 0).is_none()
            }
        })
    }
}
