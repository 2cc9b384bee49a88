//! Implements [`Membership`] for classic groups.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{ClassicGroup, Deadline, State};
use crate::config::GroupConfig;
use crate::group::decisions::Decision;
use crate::group::history::CurrentStatus;
use crate::group::interface::Membership;
use crate::messages::{CommitOffsets, GroupError, Summary};
use crate::topics::Topics;
use crate::{GroupStep, Now};
use milena_wire::model::Moment;
use milena_wire::protocol::consumer_offsets::{GroupRecord, Record};

impl Membership for ClassicGroup {
    fn is_gone(&self) -> bool {
        !self.is_known()
    }

    fn assert_invariants(&self) {
        let members = &self.members;
        members.assert_invariants();
        let has_session = |id: &Arc<str>| {
            let session = Deadline::Session(Arc::clone(id));
            self.deadlines.get(&session).is_some()
        };
        for member in members.iter() {
            let id = &member.id;
            assert!(has_session(id) || member.is_waiting(), "{id} never expires");
            assert!(!self.pending.contains(id), "{id} is also pending");
            assert!(member.join.is_none() || self.state == State::PreparingRebalance);
            assert!(member.sync.is_none() || self.state == State::CompletingRebalance);
        }
        assert!(self.pending.iter().all(has_session));
        assert!(self.pending_sync.iter().all(|id| members.contains(id)));
        assert!(members.is_empty() || self.state != State::Empty);
    }

    fn is_empty(&self) -> bool {
        ClassicGroup::is_empty(self)
    }

    fn member_count(&self) -> usize {
        self.members.len()
    }

    fn is_subscribed_to(&self, topic: &str) -> bool {
        ClassicGroup::is_subscribed_to(self, topic)
    }

    fn consumed_topics(&self) -> BTreeSet<Arc<str>> {
        self.subscribed_topics().cloned().unwrap_or_default()
    }

    fn unstored_bytes(&self) -> usize {
        self.members.bytes() + self.pending.len() * self.pending_id_bytes_max
    }

    fn unstored_bytes_of(&self, member: &str) -> usize {
        self.members.get(member).map_or(0, super::Member::bytes)
    }

    fn summary(&self) -> Summary {
        ClassicGroup::summary(self)
    }

    fn explain(&self, now: Now) -> CurrentStatus {
        ClassicGroup::explain(self, now)
    }

    fn take_decisions(&mut self) -> Vec<Decision> {
        ClassicGroup::take_decisions(self)
    }

    fn tombstones(&self) -> Vec<GroupRecord> {
        let tombstone = self.is_stored().then(|| Record::ClassicGroup {
            group: Arc::clone(&self.id),
            value: None,
        });
        tombstone.into_iter().map(GroupRecord::Base).collect()
    }

    fn check_commit(&mut self, now: Now, request: &CommitOffsets) -> Result<(), GroupError> {
        ClassicGroup::check_commit(self, now, request)
    }

    fn check_delete_offsets(&self) -> Result<(), GroupError> {
        ClassicGroup::check_delete_offsets(self)
    }

    fn next_timeout(&self) -> Option<Moment> {
        ClassicGroup::next_timeout(self)
    }

    fn handle_timeout(&mut self, now: Now, _: &GroupConfig, _: &dyn Topics) -> GroupStep {
        ClassicGroup::handle_timeout(self, now).widen()
    }

    fn handle_loaded(&mut self, now: Now, config: &GroupConfig) -> GroupStep {
        ClassicGroup::handle_loaded(self, now, config).widen()
    }

    fn handle_append_failed(&mut self, now: Now, _: &GroupConfig) -> GroupStep {
        ClassicGroup::handle_append_failed(self, now).widen()
    }
}
