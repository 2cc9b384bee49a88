//! Computes the target assignment for the group epoch, at most once per assignment interval
//! (KIP-1263).
//!
//! As in Kafka's `TargetAssignmentBuilder`, the assignor that most members prefer is used. The
//! changed member targets are written first, followed by the target epoch.

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use super::explain::label;
use super::permissions::{Hidden, is_hidden};
use super::plan::Plan;
use super::state::{Member, State, regex_of};
use crate::config::GroupConfig;
use crate::group::decisions::{Decision, MemberList};
use crate::group::epochs::may_compute_assignment;
use milena_wire::assignment::{Assignor, SubscribedTopic, Subscriber, Subscriptions};
use milena_wire::model::TopicId;
use milena_wire::protocol::consumer_offsets::{Assignment, MemberValue, Record, TargetEpochValue};

/// A member's target assignment and its epoch.
pub(super) struct Target {
    pub(super) epoch: i32,
    pub(super) assignment: Arc<Assignment>,
}

/// Returns the assignor that most members prefer, or the first configured one if none has a
/// preference.
pub(super) fn preferred_assignor<'a>(
    config: &'a GroupConfig,
    votes: &super::state::Counts,
) -> Option<&'a Arc<str>> {
    // Ties go to the assignor that is configured first.
    config
        .consumer_assignors
        .iter()
        .rev()
        .max_by_key(|name| votes.get(*name).copied().unwrap_or(0))
}

impl Plan<'_> {
    /// Returns the member's target, recomputing it if it is outdated and the interval has elapsed.
    pub(super) fn target(&mut self, id: &Arc<str>, member: &Member) -> Target {
        let state = self.context.state;
        let is_current = state.target_epoch >= self.epoch;
        let interval = self.context.config.consumer_assignment_interval;
        if !is_current
            && may_compute_assignment(state.target_computed, interval, self.context.now.wall)
        {
            return self.compute_target(id, member);
        }
        let source = self.replaced.as_ref().unwrap_or(id);
        Target {
            epoch: state.target_epoch,
            assignment: state.targets.get(source).cloned().unwrap_or_default(),
        }
    }

    fn compute_target(&mut self, id: &Arc<str>, member: &Member) -> Target {
        let state = self.context.state;
        let mut votes = state.votes.clone();
        let old = state.members.get(self.replaced.as_ref().unwrap_or(id));
        if let Some(assignor) = old.and_then(|old| old.value.server_assignor.as_ref()) {
            super::state::discount(&mut votes, assignor);
        }
        if let Some(assignor) = &member.value.server_assignor {
            super::state::count(&mut votes, assignor);
        }
        let assignor = preferred_assignor(self.context.config, &votes)
            .and_then(|name| Assignor::by_name(name))
            .unwrap_or(Assignor::Uniform);
        let members = members_after(state, self.replaced.as_ref(), id, member);
        let assignments = self.run_assignor(assignor, &members);
        let named = members.iter().map(|member| label(member.id, member.value));
        let decision = Decision::Epoch(self.epoch, MemberList::of(named));
        self.decisions.push(decision);
        self.record_targets(&members, assignments, id)
    }

    fn run_assignor(
        &mut self,
        assignor: Assignor,
        members: &[AssignorMember<'_>],
    ) -> Vec<Assignment> {
        let mut resolved: HashMap<Subscription<'_>, Rc<[TopicId]>> = HashMap::new();
        let mut topics: HashMap<TopicId, i32> = HashMap::new();
        let regexes = self.regexes.as_ref().unwrap_or(&self.context.state.regexes);
        let permissions = &mut *self.context.permissions;
        let hidden: Vec<Option<Hidden>> = members
            .iter()
            .map(|member| permissions.refresh(member.id, member.value, regexes))
            .collect();
        for (member, hidden) in members.iter().zip(&hidden) {
            resolved
                .entry(Subscription::of(member.value, hidden.as_ref()))
                .or_insert_with(|| self.resolve(member.value, hidden.as_ref(), &mut topics));
        }
        let mut topics: Vec<SubscribedTopic> = topics
            .into_iter()
            .map(|(id, partitions)| SubscribedTopic { id, partitions })
            .collect();
        topics.sort_unstable_by_key(|topic| topic.id);
        let topic_indexes: HashMap<Subscription<'_>, Rc<[usize]>> = resolved
            .into_iter()
            .map(|(subscription, ids)| {
                let index = |id: &TopicId| topics.binary_search_by(|topic| topic.id.cmp(id)).ok();
                (subscription, ids.iter().filter_map(index).collect())
            })
            .collect();
        let nothing = Rc::from([]);
        let members = members
            .iter()
            .zip(&hidden)
            .map(|(member, hidden)| Subscriber {
                member_id: member.id,
                instance_id: member.value.instance_id.as_deref(),
                topics: Rc::clone(
                    topic_indexes
                        .get(&Subscription::of(member.value, hidden.as_ref()))
                        .unwrap_or(&nothing),
                ),
                assigned: member.target,
            });
        assignor.assign(&Subscriptions {
            members: members.collect(),
            topics,
        })
    }

    /// Returns the sorted ids of the existing topics that a member subscribes to.
    fn resolve(
        &mut self,
        value: &MemberValue,
        hidden: Option<&Hidden>,
        topics: &mut HashMap<TopicId, i32>,
    ) -> Rc<[TopicId]> {
        let resolved = regex_of(value).and_then(|e| self.regexes().get(e).cloned());
        let by_expression = resolved
            .iter()
            .flat_map(|resolved| &resolved.topics)
            .filter(|name| !is_hidden(hidden, name));
        let mut ids = Vec::new();
        for name in value.subscribed_topics.iter().chain(by_expression) {
            let context = &mut self.context;
            if let Some(known) = context.known.by_name(context.topics, name) {
                topics.insert(known.id, known.partitions);
                ids.push(known.id);
            }
        }
        ids.sort_unstable();
        ids.dedup();
        ids.into()
    }

    fn record_targets(
        &mut self,
        members: &[AssignorMember<'_>],
        assignments: Vec<Assignment>,
        id: &Arc<str>,
    ) -> Target {
        let mut own = Arc::default();
        for (member, assignment) in members.iter().zip(assignments) {
            let known = self.context.state.targets.get(member.id);
            let is_new = known.is_none_or(|known| **known != assignment);
            if member.id == id {
                own = Arc::new(assignment.clone());
            }
            if is_new {
                self.records.push(Record::TargetMember {
                    group: self.group(),
                    member: Arc::clone(member.id),
                    value: Some(assignment),
                });
            }
        }
        self.records.push(Record::TargetEpoch {
            group: self.group(),
            value: Some(TargetEpochValue {
                epoch: self.epoch,
                computed: self.context.now.wall,
            }),
        });
        Target {
            epoch: self.epoch,
            assignment: own,
        }
    }
}

/// The key under which members with identical subscriptions are resolved only once.
#[derive(PartialEq, Eq, Hash, Clone, Copy)]
struct Subscription<'a> {
    names: &'a [Arc<str>],
    expression: Option<&'a Arc<str>>,
    /// The address of the list of hidden topics; equal lists are shared.
    hidden: Option<*const Arc<str>>,
}

impl<'a> Subscription<'a> {
    fn of(value: &'a MemberValue, hidden: Option<&Hidden>) -> Subscription<'a> {
        Subscription {
            names: &value.subscribed_topics,
            expression: regex_of(value),
            hidden: hidden.map(|hidden| hidden.as_ptr()),
        }
    }
}

/// The assignor's input for one member.
struct AssignorMember<'a> {
    id: &'a Arc<str>,
    value: &'a MemberValue,
    target: &'a Assignment,
}

static EMPTY_ASSIGNMENT: Assignment = Assignment::new();

/// Returns the members after this step, sorted by id. Member `id` is added or updated, and inherits
/// the target of `replaced`.
fn members_after<'a>(
    state: &'a State,
    replaced: Option<&Arc<str>>,
    id: &'a Arc<str>,
    member: &'a Member,
) -> Vec<AssignorMember<'a>> {
    let target_of = |id: &Arc<str>| {
        state
            .targets
            .get(id)
            .map_or(&EMPTY_ASSIGNMENT, |target| &**target)
    };
    let mut members: Vec<AssignorMember<'a>> = state
        .members
        .iter()
        .filter(|(other, _)| *other != id && Some(*other) != replaced)
        .map(|(id, member)| AssignorMember {
            id,
            value: &member.value,
            target: target_of(id),
        })
        .collect();
    let index = members.partition_point(|other| other.id < id);
    let own = AssignorMember {
        id,
        value: &member.value,
        target: target_of(replaced.unwrap_or(id)),
    };
    members.insert(index, own);
    members
}
