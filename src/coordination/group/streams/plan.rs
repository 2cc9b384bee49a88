//! Plans the records of one step: removes members, resolves the topology and computes the target
//! assignment. `heartbeat` adds the steps that are specific to a heartbeat.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::assignor::{self, Assignee, Standbys, SubtopologyTasks};
use super::messages::{Status, StatusCode, TaskOffsets};
use super::state::State;
use super::topology::{self, ResolvedTopology};
use super::{Deadline, SoftState, label};
use crate::Now;
use crate::config::StreamsConfig;
use crate::group::decisions::{Decision, MemberLabel, MemberList};
use crate::group::epochs::may_compute_assignment;
use crate::group::topic_cache::TopicCache;
use crate::topics::Topics;
use milena_wire::model::Timestamp;
use milena_wire::protocol::consumer_offsets::TargetEpochValue;
use milena_wire::protocol::consumer_offsets::streams::{Entry, GroupValue, Pairs, Topology};

/// A topology, resolved against one version of the cluster's topics.
#[derive(Debug, Clone)]
pub(super) struct Resolution {
    version: i64,
    pub(super) topology: Arc<Topology>,
    /// A hash of the metadata of the topology's topics.
    pub(super) hash: i64,
    pub(super) resolved: Arc<ResolvedTopology>,
}

impl Resolution {
    /// Resolves a topology. It reuses `cached` unless one of the topology's topics has changed.
    pub(super) fn of(
        topology: &Arc<Topology>,
        topics: &dyn Topics,
        cached: Option<&Resolution>,
    ) -> Resolution {
        let version = topics.version();
        let cached = cached.filter(|cached| Arc::ptr_eq(&cached.topology, topology));
        if let Some(cached) = cached.filter(|cached| cached.version == version) {
            return cached.clone();
        }
        let names: BTreeSet<&Arc<str>> = topology.topics().collect();
        let mut known = TopicCache::default();
        let hash = known.hash(topics, names.iter().copied());
        let resolved = match cached.filter(|cached| cached.hash == hash) {
            Some(cached) => Arc::clone(&cached.resolved),
            None => {
                let existing = names
                    .into_iter()
                    .filter_map(|name| known.by_name(topics, name))
                    .map(|topic| (Arc::clone(&topic.name), topic.partitions));
                Arc::new(topology::resolve(topology, existing.collect()))
            }
        };
        Resolution {
            version,
            topology: Arc::clone(topology),
            hash,
            resolved,
        }
    }
}

/// The records of a step, and the state that results from them.
pub(super) struct Plan<'a> {
    pub(super) now: Now,
    pub(super) config: &'a StreamsConfig,
    /// The hard state as it is once `entries` are replayed. The first entry copies it.
    pub(super) state: Cow<'a, State>,
    pub(super) soft: &'a mut SoftState,
    pub(super) entries: Vec<Entry>,
}

impl Plan<'_> {
    pub(super) fn write(&mut self, entry: Entry) {
        self.state.to_mut().replay(&entry);
        self.entries.push(entry);
    }

    /// Records a decision about a member, if the member exists.
    pub(super) fn record(&mut self, id: &Arc<str>, decision: impl FnOnce(MemberLabel) -> Decision) {
        if let Some(value) = self.state.members.get(id) {
            self.soft.decisions.push(decision(label(id, value)));
        }
    }

    /// Deletes a member's records, in the order that Kafka's replay requires, and its soft state.
    pub(super) fn remove_member(&mut self, id: &Arc<str>) {
        self.write(Entry::CurrentMember(Arc::clone(id), None));
        self.write(Entry::TargetMember(Arc::clone(id), None));
        self.write(Entry::Member(Arc::clone(id), None));
        self.soft.sessions.forget(id);
        self.soft.task_offsets.remove(id);
        self.soft.task_end_offsets.remove(id);
    }

    /// Removes members with a single bump of the group epoch.
    pub(super) fn fence(&mut self, ids: &BTreeSet<Arc<str>>) {
        let mut members = ids.iter().filter_map(|id| self.state.members.get(id));
        if members.any(|value| value.endpoint.is_some()) {
            self.soft.bump_endpoints_epoch();
        }
        ids.iter().for_each(|id| self.remove_member(id));
        let mut group = self.state.group().clone();
        group.epoch = group.epoch.saturating_add(1);
        let epoch = group.epoch;
        self.write(Entry::Group(Some(group)));
        if self.state.members.is_empty() {
            // The zero timestamp exempts the next member from the assignment interval.
            let computed = Timestamp(0);
            self.write(Entry::TargetEpoch(Some(TargetEpochValue {
                epoch,
                computed,
            })));
        }
    }

    /// Bumps the group epoch if the members, the topics or the assignment settings have changed.
    pub(super) fn update_group_epoch(&mut self, resolution: &Resolution, members_changed: bool) {
        let stored = self.state.group();
        let status = resolution.resolved.status.as_ref();
        let mut next = GroupValue {
            epoch: stored.epoch,
            metadata_hash: resolution.hash,
            validated_topology_epoch: match status {
                None => resolution.topology.epoch,
                Some(_) => super::state::NOT_VALIDATED,
            },
            assignment_configs: assignment_configs(self.config),
        };
        if !members_changed && next == *stored {
            return;
        }
        let is_new = stored.assignment_configs.is_empty();
        let topics_changed = next.metadata_hash != stored.metadata_hash;
        let decisions = &mut self.soft.decisions;
        match status {
            Some(status) if is_new || topics_changed => {
                decisions.push(Decision::not_ready(&status.detail));
            }
            None if !is_new && topics_changed => decisions.push(Decision::TopicsChanged),
            _ => {}
        }
        if !is_new && next.assignment_configs != stored.assignment_configs {
            decisions.push(Decision::StandbysReconfigured);
        }
        next.epoch = next.epoch.saturating_add(1);
        self.write(Entry::Group(Some(next)));
    }

    /// Computes the target assignment if it is outdated. Returns a status if that must wait.
    pub(super) fn update_target(&mut self, resolution: &Resolution) -> Option<Status> {
        let delayed = |cause: &str| Status {
            code: StatusCode::AssignmentDelayed,
            detail: format!("Assignment delayed due to the configured {cause}."),
        };
        if self.soft.is_delayed(self.now) {
            return Some(delayed("initial rebalance delay"));
        }
        if !self.state.is_assigning() {
            return None;
        }
        let computed = self.state.target_epoch().computed;
        if !may_compute_assignment(computed, self.config.assignment_interval, self.now.wall) {
            return Some(delayed("assignment interval"));
        }
        self.compute_target(resolution);
        None
    }

    /// Runs the assignor. A topology that is not ready has no tasks.
    fn compute_target(&mut self, resolution: &Resolution) {
        static NO_OFFSETS: TaskOffsets = TaskOffsets::new();
        let subtopologies: Vec<SubtopologyTasks<'_>> = resolution
            .topology
            .subtopologies
            .iter()
            .filter_map(|subtopology| {
                Some(SubtopologyTasks {
                    id: &subtopology.id,
                    count: *resolution.resolved.tasks.get(&subtopology.id)?,
                    is_stateful: !subtopology.changelogs.is_empty(),
                })
            })
            .collect();
        let state = &*self.state;
        let members: Vec<Assignee<'_>> = state
            .members
            .iter()
            .map(|(id, value)| Assignee {
                value,
                previous: state.target(id),
                offsets: self.soft.task_offsets.get(id).unwrap_or(&NO_OFFSETS),
            })
            .collect();
        let standbys = Standbys {
            replicas: self.config.standby_replicas,
            tags: &self.config.rack_aware_tags,
        };
        let changed: Vec<Entry> = state
            .members
            .keys()
            .zip(assignor::assign(&subtopologies, &members, &standbys))
            .filter(|(id, tasks)| state.targets.get(*id).is_none_or(|old| **old != *tasks))
            .map(|(id, tasks)| Entry::TargetMember(Arc::clone(id), Some(Arc::new(tasks))))
            .collect();
        let epoch = state.group().epoch;
        if !subtopologies.is_empty() {
            let labels = state.members.iter().map(|(id, value)| label(id, value));
            let decision = Decision::TasksAssigned(epoch, MemberList::of(labels));
            self.soft.decisions.push(decision);
        }
        changed.into_iter().for_each(|entry| self.write(entry));
        let computed = self.now.wall;
        self.write(Entry::TargetEpoch(Some(TargetEpochValue {
            epoch,
            computed,
        })));
    }

    /// Starts the member's rebalance timeout if it must revoke tasks, and otherwise stops it.
    pub(super) fn update_revocation_timer(&mut self, id: &Arc<str>) {
        let deadline = Deadline::Revocation(Arc::clone(id));
        if self.state.current(id).pending_revocation.is_empty() {
            self.soft.sessions.stop(&deadline);
        } else {
            let at = self.now.moment + self.rebalance_timeout(id);
            self.soft.sessions.set(deadline, at);
        }
    }

    pub(super) fn rebalance_timeout(&self, id: &str) -> std::time::Duration {
        let timeout = self.state.members.get(id).map(|it| it.rebalance_timeout_ms);
        crate::group::sessions::milliseconds(timeout.unwrap_or(0))
    }
}

/// Returns the settings that affect the assignment, as Kafka stores them.
fn assignment_configs(config: &StreamsConfig) -> Pairs {
    let replicas = config.standby_replicas.to_string();
    let mut configs = Pairs::from([("num.standby.replicas".into(), replicas.into())]);
    if !config.rack_aware_tags.is_empty() {
        let tags = config.rack_aware_tags.join(",");
        configs.insert("rack.aware.assignment.tags".into(), tags.into());
    }
    configs
}
