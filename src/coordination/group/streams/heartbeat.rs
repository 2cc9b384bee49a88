//! StreamsGroupHeartbeat: joins, regular heartbeats and leaves (`streamsGroupHeartbeat` and
//! `streamsGroupLeave` in Kafka's `GroupMetadataManager`).
//!
//! Invariant: all checks precede the first change of soft state, so a rejected request changes
//! nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::endpoints::endpoint_partitions;
use super::messages::{Heartbeat, HeartbeatReply, Status, StatusCode};
use super::plan::{Plan, Resolution};
use super::reconcile::{holds, may_run, reconcile};
use super::topology::{self, ResolvedTopology};
use crate::group::decisions::Decision;
use crate::group::epochs::{JOINING, LEAVING_STATIC, check_member_epoch};
use crate::group::sessions::as_milliseconds;
use crate::messages::GroupError;
use crate::topics::Topics;
use milena_wire::protocol::consumer_offsets::MemberState;
use milena_wire::protocol::consumer_offsets::streams::{
    CurrentValue, Entry, MemberValue, TaskEpochs, Topology,
};

impl Plan<'_> {
    /// Plans a join or a regular heartbeat.
    pub(super) fn heartbeat(
        &mut self,
        request: &Heartbeat,
        topics: &dyn Topics,
    ) -> Result<HeartbeatReply, GroupError> {
        let id = &request.member_id;
        let replaced = self.check_member(request)?;
        let topology = self.check_topology(request)?;
        let resolution = Resolution::of(&topology, topics, self.soft.resolution.as_ref());
        self.check_owned_tasks(request, &resolution.resolved)?;

        let is_new_group = self.state.is_gone();
        if request.member_epoch == JOINING {
            self.prepare_for_join();
        }
        let mut members_changed = replaced.is_some_and(|old| self.replace_member(&old, id));
        let old_endpoint = self
            .state
            .members
            .get(id)
            .and_then(|it| it.endpoint.clone());
        members_changed |= self.update_member(request);
        if self.state.topology.is_none() {
            self.write(Entry::Topology(Some(topology)));
        }
        self.update_group_epoch(&resolution, members_changed);
        let delayed = self.update_target(&resolution);
        let tasks_changed = self.advance_member(request)?;
        let end = self.now.moment + self.config.session_timeout;
        self.soft.sessions.extend(id, end);
        self.note_shutdown_request(request);

        let endpoint = self
            .state
            .members
            .get(id)
            .and_then(|it| it.endpoint.as_ref());
        let endpoints_changed =
            endpoint != old_endpoint.as_ref() || tasks_changed && endpoint.is_some();
        if endpoints_changed && !is_new_group {
            self.soft.bump_endpoints_epoch();
        }
        let lacks_endpoints =
            endpoints_changed || request.endpoints_epoch != self.soft.endpoints_epoch;
        let current = self.state.current(id);
        let reply = HeartbeatReply {
            member_epoch: current.epoch,
            heartbeat_interval_ms: as_milliseconds(self.config.heartbeat_interval),
            statuses: self.statuses(id, &resolution, delayed),
            assignment: (tasks_changed || lacks_assignment(request, current))
                .then(|| current.assigned.keys().cloned().collect()),
            endpoints_epoch: self.soft.endpoints_epoch,
            endpoints: lacks_endpoints.then(|| endpoint_partitions(&self.state, &resolution)),
            missing_topics: resolution.resolved.missing.clone(),
        };
        self.soft.resolution = Some(resolution);
        Ok(reply)
    }

    /// Validates the member's identity and epoch. Returns the static member that it takes over.
    fn check_member(&self, request: &Heartbeat) -> Result<Option<Arc<str>>, GroupError> {
        let state = &*self.state;
        let id = &request.member_id;
        if request.member_epoch != JOINING {
            self.check_identity(request)?;
            let current = state.current(id);
            let missed_a_response = || {
                let owned = request.owned.as_ref();
                request.member_epoch == current.previous_epoch
                    && owned.is_some_and(|owned| owned.iter().all(|task| may_run(current, task)))
            };
            check_member_epoch(
                "streams",
                request.member_epoch,
                current.epoch,
                missed_a_response,
            )?;
            return Ok(None);
        }
        let instance_id = request.instance_id.as_ref();
        match instance_id.and_then(|instance_id| state.static_member(instance_id, id)) {
            Some(owner) if state.current(owner).epoch == LEAVING_STATIC => {
                Ok(Some(Arc::clone(owner)))
            }
            // A static member may rejoin after it lost a response or was fenced. Kafka returns
            // UNRELEASED_INSTANCE_ID then too, which is fatal for the client.
            Some(owner) if owner != id => Err(GroupError::UnreleasedInstanceId),
            _ if state.members.len() >= self.config.members_max
                && !state.members.contains_key(id) =>
            {
                Err(GroupError::GroupMaxSizeReached)
            }
            _ => Ok(None),
        }
    }

    /// Checks that the sender is a member, and that it owns the instance id in its request.
    fn check_identity(&self, request: &Heartbeat) -> Result<(), GroupError> {
        let id = &request.member_id;
        let owner = match &request.instance_id {
            Some(instance_id) => self.state.static_member(instance_id, id),
            None => self.state.members.contains_key(id).then_some(id),
        };
        match owner {
            None => Err(GroupError::UnknownMemberId),
            Some(owner) if owner != id => Err(GroupError::FencedInstanceId),
            Some(_) => Ok(()),
        }
    }

    /// Returns the group's topology, which the first member sets.
    fn check_topology(&self, request: &Heartbeat) -> Result<Arc<Topology>, GroupError> {
        if let Some(sent) = &request.topology {
            topology::validate(sent)?;
        }
        match (&self.state.topology, &request.topology) {
            (Some(stored), Some(sent)) if sent.epoch >= stored.epoch && sent != stored => {
                Err(GroupError::TopologyChanged)
            }
            (Some(topology), _) | (None, Some(topology)) => Ok(Arc::clone(topology)),
            (None, None) => Err(GroupError::UnknownMemberId),
        }
    }

    /// Rejects reported tasks that are not in the topology and were never assigned to the member.
    fn check_owned_tasks(
        &self,
        request: &Heartbeat,
        resolved: &ResolvedTopology,
    ) -> Result<(), GroupError> {
        if resolved.status.is_some() {
            return Ok(());
        }
        let current = self.state.current(&request.member_id);
        for task in request.owned.iter().flatten() {
            let id = &task.subtopology;
            let problem = match resolved.tasks.get(id) {
                Some(count) if (0..*count).contains(&task.partition) => continue,
                _ if holds(current, task) => continue,
                Some(count) => format!(
                    "Task {} for subtopology {id} is invalid. Number of tasks for this subtopology: {count}",
                    task.partition
                ),
                None => format!("Subtopology {id} does not exist in the topology."),
            };
            return Err(GroupError::InvalidRequest(problem));
        }
        Ok(())
    }

    /// Starts the initial rebalance delay of an empty group, and ends a shutdown that is complete.
    fn prepare_for_join(&mut self) {
        let state = &*self.state;
        if state.members.is_empty() && !self.soft.is_delayed(self.now) {
            self.soft.delayed_until = Some(self.now.moment + self.config.initial_rebalance_delay);
        }
        let is_away = |id: &Arc<str>| state.current(id).epoch == LEAVING_STATIC;
        if state.members.keys().all(is_away) {
            self.soft.shutdown_requester = None;
        }
    }

    /// Moves a static member's metadata and assignments to its new member id. Returns whether that
    /// displaced another member, which requires a new assignment.
    fn replace_member(&mut self, old: &Arc<str>, id: &Arc<str>) -> bool {
        let displaces = old != id && self.state.members.contains_key(id);
        let value = self.state.members.get(old).cloned();
        let target = self.state.targets.get(old).cloned().unwrap_or_default();
        let current = CurrentValue {
            epoch: 0,
            previous_epoch: 0,
            ..self.state.current(old).clone()
        };
        self.remove_member(old);
        self.write(Entry::Member(Arc::clone(id), value));
        self.write(Entry::TargetMember(Arc::clone(id), Some(target)));
        self.write(Entry::CurrentMember(
            Arc::clone(id),
            Some(Arc::new(current)),
        ));
        self.record(id, Decision::Replaced);
        displaces
    }

    /// Applies the request to the member's metadata. Returns whether that affects the assignment.
    fn update_member(&mut self, request: &Heartbeat) -> bool {
        let id = &request.member_id;
        for (stored, sent) in [
            (&mut self.soft.task_offsets, &request.task_offsets),
            (&mut self.soft.task_end_offsets, &request.task_end_offsets),
        ] {
            stored.extend(sent.clone().map(|offsets| (Arc::clone(id), offsets)));
        }
        let known = self.state.members.get(id).cloned();
        let value = updated(known.as_deref().cloned().unwrap_or_default(), request);
        let affects_assignment = known.as_ref().is_none_or(|known| {
            known.process_id != value.process_id
                || known.client_tags != value.client_tags
                || known.rack_id != value.rack_id
                || known.topology_epoch != value.topology_epoch
        });
        if known.as_deref() != Some(&value) {
            self.write(Entry::Member(Arc::clone(id), Some(Arc::new(value))));
        }
        if known.is_none() {
            self.record(id, Decision::Joined);
        }
        affects_assignment
    }

    /// Reconciles the member with its target. Returns whether its assigned tasks changed.
    fn advance_member(&mut self, request: &Heartbeat) -> Result<bool, GroupError> {
        let id = &request.member_id;
        let Some(next) = reconcile(&self.state, id, request.owned.as_ref())? else {
            return Ok(false);
        };
        let changed = next.assigned != self.state.current(id).assigned;
        self.write(Entry::CurrentMember(Arc::clone(id), Some(Arc::new(next))));
        self.update_revocation_timer(id);
        Ok(changed)
    }

    fn note_shutdown_request(&mut self, request: &Heartbeat) {
        if request.requests_shutdown && self.soft.shutdown_requester.is_none() {
            self.soft.shutdown_requester = Some(Arc::clone(&request.member_id));
            self.record(&request.member_id, Decision::RequestedShutdown);
        }
    }

    /// Returns the statuses of a response, in Kafka's order.
    fn statuses(&self, id: &str, resolution: &Resolution, delayed: Option<Status>) -> Vec<Status> {
        let Some(member) = self.state.members.get(id) else {
            return Vec::new();
        };
        let group_epoch = resolution.topology.epoch;
        let stale = (member.topology_epoch < group_epoch).then(|| Status {
            code: StatusCode::StaleTopology,
            detail: format!(
                "The member's topology epoch {} is behind the group's topology epoch {group_epoch}.",
                member.topology_epoch
            ),
        });
        let shutdown = self.soft.shutdown_requester.as_ref().map(|id| Status {
            code: StatusCode::ShutdownApplication,
            detail: format!(
                "Streams group member {id} encountered a fatal error and requested a shutdown for the entire application."
            ),
        });
        let missing: Vec<&str> = self
            .config
            .rack_aware_tags
            .iter()
            .filter(|tag| !member.client_tags.contains_key(*tag))
            .map(|tag| &**tag)
            .collect();
        let tags = (!missing.is_empty()).then(|| Status {
            code: StatusCode::MissingClientTags,
            detail: format!(
                "Missing required client tags for rack-aware standby assignment: [{}]. Configure them via 'client.tag.<tagKey>' in your Streams config.",
                missing.join(", ")
            ),
        });
        let topics = resolution.resolved.status.clone();
        [stale, delayed, topics, shutdown, tags]
            .into_iter()
            .flatten()
            .collect()
    }

    /// Plans a leave. A static member that leaves temporarily keeps its tasks, at assignment epoch
    /// 0 so that its replacement may commit offsets for them.
    pub(super) fn leave(&mut self, request: &Heartbeat) -> Result<HeartbeatReply, GroupError> {
        let id = &request.member_id;
        self.check_identity(request)?;
        self.note_shutdown_request(request);
        if request.member_epoch == LEAVING_STATIC && request.instance_id.is_some() {
            let current = self.state.current(id);
            let away = CurrentValue {
                epoch: LEAVING_STATIC,
                previous_epoch: current.previous_epoch,
                state: MemberState::Stable,
                assigned: current.assigned.keys().map(|it| (it.clone(), 0)).collect(),
                pending_revocation: TaskEpochs::new(),
            };
            self.write(Entry::CurrentMember(Arc::clone(id), Some(Arc::new(away))));
            self.update_revocation_timer(id);
            self.record(id, Decision::LeftTemporarily);
        } else {
            self.record(id, |label| Decision::left(label, None));
            self.fence(&BTreeSet::from([Arc::clone(id)]));
        }
        Ok(HeartbeatReply {
            member_epoch: request.member_epoch,
            ..HeartbeatReply::default()
        })
    }
}

/// Whether the member joins, or reports other tasks than those assigned to it. A client reports its
/// tasks after a failed request, so this repeats an assignment whose response was lost.
fn lacks_assignment(request: &Heartbeat, current: &CurrentValue) -> bool {
    let owned = request.owned.as_ref();
    request.member_epoch == JOINING
        || owned.is_some_and(|owned| !owned.iter().eq(current.assigned.keys()))
}

/// Applies the fields of a heartbeat to a member's metadata.
fn updated(known: MemberValue, request: &Heartbeat) -> MemberValue {
    let topology_epoch = request.topology.as_ref().map(|topology| topology.epoch);
    // A join without an endpoint removes the endpoint of the member that it replaces.
    let known_endpoint = known.endpoint.filter(|_| request.member_epoch != JOINING);
    MemberValue {
        instance_id: request.instance_id.clone().or(known.instance_id),
        rack_id: request.rack_id.clone().or(known.rack_id),
        client_id: Arc::clone(&request.client.id),
        client_host: Arc::clone(&request.client.host),
        rebalance_timeout_ms: request
            .rebalance_timeout_ms
            .unwrap_or(known.rebalance_timeout_ms),
        topology_epoch: topology_epoch.unwrap_or(known.topology_epoch),
        process_id: request.process_id.clone().unwrap_or(known.process_id),
        endpoint: request.endpoint.clone().or(known_endpoint),
        client_tags: request.client_tags.clone().unwrap_or(known.client_tags),
    }
}
