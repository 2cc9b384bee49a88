//! Implements [`Membership`] for consumer groups.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::ConsumerGroup;
use crate::config::GroupConfig;
use crate::group::decisions::Decision;
use crate::group::history::CurrentStatus;
use crate::group::interface::Membership;
use crate::messages::{CommitOffsets, GroupError, Summary};
use crate::topic_watch::Interests;
use crate::topics::Topics;
use crate::{GroupStep, Now};
use milena_wire::model::Moment;
use milena_wire::protocol::consumer_offsets::GroupRecord;

impl Membership for ConsumerGroup {
    fn is_gone(&self) -> bool {
        ConsumerGroup::is_gone(self)
    }

    fn assert_invariants(&self) {
        self.state.assert_invariants();
    }

    fn is_empty(&self) -> bool {
        ConsumerGroup::is_empty(self)
    }

    fn member_count(&self) -> usize {
        self.state.members.len()
    }

    fn is_subscribed_to(&self, topic: &str) -> bool {
        ConsumerGroup::is_subscribed_to(self, topic)
    }

    fn consumed_topics(&self) -> BTreeSet<Arc<str>> {
        self.subscribed_topics()
    }

    fn summary(&self) -> Summary {
        ConsumerGroup::summary(self)
    }

    fn explain(&self, _: Now) -> CurrentStatus {
        ConsumerGroup::explain(self)
    }

    fn take_decisions(&mut self) -> Vec<Decision> {
        ConsumerGroup::take_decisions(self)
    }

    fn tombstones(&self) -> Vec<GroupRecord> {
        let tombstones = ConsumerGroup::tombstones(self);
        tombstones.into_iter().map(GroupRecord::Base).collect()
    }

    fn check_commit(&mut self, _: Now, request: &CommitOffsets) -> Result<(), GroupError> {
        ConsumerGroup::check_commit(self, request)
    }

    fn check_fetch(&self, member: Option<(&str, i32)>) -> Result<(), GroupError> {
        member.map_or(Ok(()), |(id, epoch)| {
            ConsumerGroup::check_fetch(self, id, epoch)
        })
    }

    fn next_timeout(&self) -> Option<Moment> {
        ConsumerGroup::next_timeout(self)
    }

    fn handle_timeout(&mut self, now: Now, config: &GroupConfig, topics: &dyn Topics) -> GroupStep {
        ConsumerGroup::handle_timeout(self, now, config, topics).widen()
    }

    fn interests(&self) -> Interests {
        Interests {
            topics: self.state.topics.keys().cloned().collect(),
            regexes: self.state.regex_members.keys().cloned().collect(),
        }
    }

    fn handle_topics_changed(
        &mut self,
        now: Now,
        config: &GroupConfig,
        topics: &dyn Topics,
    ) -> GroupStep {
        ConsumerGroup::handle_topics_changed(self, now, config, topics).widen()
    }

    fn handle_loaded(&mut self, now: Now, config: &GroupConfig) -> GroupStep {
        ConsumerGroup::handle_loaded(self, now, config).widen()
    }

    fn handle_append_failed(&mut self, now: Now, config: &GroupConfig) -> GroupStep {
        ConsumerGroup::handle_append_failed(self, now, config).widen()
    }
}
