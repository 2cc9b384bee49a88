//! Collects the records of one step of a share group.
//!
//! A plan replays each record into its own copy of the state, so that later decisions of the step
//! see the earlier ones. The group's state is not changed.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::ShareStep;
use super::messages::ShareStateWork;
use super::state::State;
use crate::messages::Reply;
use crate::work::Work;
use crate::{Step, Ticket};
use milena_wire::protocol::consumer_offsets::ConsumerGroupValue;
use milena_wire::protocol::consumer_offsets::share::{ShareRecord, StatePartitionsValue};

/// A step under construction.
pub(super) struct Plan {
    group: Arc<str>,
    /// The state once the planned records are replayed.
    pub(super) state: Arc<State>,
    step: ShareStep,
}

impl Plan {
    pub(super) fn new(group: Arc<str>, state: Arc<State>) -> Plan {
        Plan {
            group,
            state,
            step: Step::none(),
        }
    }

    pub(super) fn into_step(self) -> ShareStep {
        self.step
    }

    pub(super) fn group(&self) -> Arc<str> {
        Arc::clone(&self.group)
    }

    pub(super) fn write(&mut self, record: ShareRecord) {
        Arc::make_mut(&mut self.state).replay(&record);
        self.step.records.push(record);
    }

    pub(super) fn reply(&mut self, ticket: Ticket, reply: Reply) {
        self.step.replies.push((ticket, reply));
    }

    pub(super) fn request(&mut self, work: ShareStateWork) {
        self.step.work.push(Work::ShareState(work));
    }

    pub(super) fn has_records(&self) -> bool {
        !self.step.records.is_empty()
    }

    /// Writes the group epoch, with the hash of the subscribed topics.
    pub(super) fn write_epoch(&mut self, epoch: i32, metadata_hash: i64) {
        self.write(ShareRecord::Group {
            group: self.group(),
            value: Some(ConsumerGroupValue {
                epoch,
                metadata_hash,
            }),
        });
    }

    /// Edits the partitions that have delivery state, and writes them if they changed.
    pub(super) fn edit_partitions(&mut self, edit: impl FnOnce(&mut StatePartitionsValue)) {
        let mut value = StatePartitionsValue::clone(&self.state.partitions);
        edit(&mut value);
        if value != *self.state.partitions {
            self.write(ShareRecord::StatePartitions {
                group: self.group(),
                value: Some(value),
            });
        }
    }

    /// Writes a member's tombstones, in the order that Kafka's replay requires.
    pub(super) fn remove_member(&mut self, member: &Arc<str>) {
        self.write(ShareRecord::CurrentMember {
            group: self.group(),
            member: Arc::clone(member),
            value: None,
        });
        self.write(ShareRecord::TargetMember {
            group: self.group(),
            member: Arc::clone(member),
            value: None,
        });
        self.write(ShareRecord::Member {
            group: self.group(),
            member: Arc::clone(member),
            value: None,
        });
    }

    /// Writes tombstones for all records of the group.
    pub(super) fn delete_group(&mut self) {
        let state = &self.state;
        let ids = state
            .members
            .keys()
            .chain(state.targets.keys())
            .chain(state.currents.keys());
        let members: BTreeSet<Arc<str>> = ids.cloned().collect();
        for member in &members {
            self.remove_member(member);
        }
        self.write(ShareRecord::TargetEpoch {
            group: self.group(),
            value: None,
        });
        self.write(ShareRecord::StatePartitions {
            group: self.group(),
            value: None,
        });
        self.write(ShareRecord::Group {
            group: self.group(),
            value: None,
        });
    }
}
