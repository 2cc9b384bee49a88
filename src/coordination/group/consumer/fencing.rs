//! Removes members that left, timed out, or failed to revoke partitions (Kafka's
//! `consumerGroupFenceMembers`).

use std::collections::BTreeSet;
use std::sync::Arc;

use super::plan::Plan;
use super::state::{Counts, Member, count, regex_of};
use milena_wire::model::Timestamp;
use milena_wire::protocol::consumer_offsets::{Record, TargetEpochValue};

impl Plan<'_> {
    /// Removes members with a single group epoch bump, or downgrades the group if only classic
    /// members remain.
    pub(super) fn fence_members(&mut self, ids: &BTreeSet<Arc<str>>) {
        let state = self.context.state;
        let gone: Vec<&Member> = ids.iter().filter_map(|id| state.members.get(id)).collect();
        if gone.is_empty() {
            return;
        }
        if self.downgrade_without(ids) {
            return;
        }
        for id in ids {
            self.remove_member(id);
        }
        let mut regexes = Counts::new();
        for expression in gone.iter().filter_map(|member| regex_of(&member.value)) {
            count(&mut regexes, expression);
        }
        for (expression, leaving) in regexes {
            if state.regex_members.get(&expression) == Some(&leaving) {
                self.remove_regex(&expression);
            }
        }
        let hash = self.metadata_hash_without(&gone);
        self.bump_epoch(hash);
        if gone.len() == state.members.len() {
            self.reset_target_epoch();
        }
    }

    /// Advances the target epoch of an empty group, which has nothing to assign. The zero timestamp
    /// exempts the next member from the assignment interval.
    fn reset_target_epoch(&mut self) {
        self.records.push(Record::TargetEpoch {
            group: self.group(),
            value: Some(TargetEpochValue {
                epoch: self.epoch,
                computed: Timestamp(0),
            }),
        });
    }

    /// Adds a member's tombstones, in the order that Kafka's replay requires.
    pub(super) fn remove_member(&mut self, id: &Arc<str>) {
        let group = self.group();
        self.records.extend([
            Record::CurrentMember {
                group: Arc::clone(&group),
                member: Arc::clone(id),
                value: None,
            },
            Record::TargetMember {
                group: Arc::clone(&group),
                member: Arc::clone(id),
                value: None,
            },
            Record::Member {
                group,
                member: Arc::clone(id),
                value: None,
            },
        ]);
    }
}
