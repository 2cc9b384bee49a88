//! ConsumerGroupHeartbeat: joins, regular heartbeats and leaves (`consumerGroupHeartbeat` and
//! `consumerGroupLeave` in Kafka's `GroupMetadataManager`).

use std::sync::Arc;

use super::explain::label;
use super::plan::Plan;
use super::reconcile::Reconciliation;
use super::state::{Member, regex_of};
use crate::group::decisions::Decision;
use crate::group::epochs::check_member_epoch;
pub(super) use crate::group::epochs::{JOINING, LEAVING, LEAVING_STATIC};
use crate::member::ConsumerHeartbeatReply;
use crate::messages::{ConsumerHeartbeat, GroupError};
use milena_wire::model::TopicId;
use milena_wire::protocol::consumer_offsets::{Assignment, MemberState, MemberValue, Record};

/// Validates the request fields (Kafka's `throwIfConsumerGroupHeartbeatRequestIsInvalid`).
pub(super) fn validate(
    request: &ConsumerHeartbeat,
    assignors: &[Arc<str>],
) -> Result<(), GroupError> {
    let refuse = |why: &str| Err(GroupError::InvalidRequest(why.to_owned()));
    let is_empty = |text: &Option<Arc<str>>| text.as_ref().is_some_and(|text| text.is_empty());
    if request.member_id.is_empty() && request.member_epoch != JOINING {
        return refuse("MemberId can't be empty.");
    }
    if is_empty(&request.instance_id) {
        return refuse("InstanceId can't be empty.");
    }
    if is_empty(&request.rack_id) {
        return refuse("RackId can't be empty.");
    }
    if request.member_epoch == JOINING {
        if request
            .rebalance_timeout_ms
            .is_none_or(|timeout| timeout == -1)
        {
            return refuse("RebalanceTimeoutMs must be provided in first request.");
        }
        if request.owned.as_ref().is_none_or(|owned| !owned.is_empty()) {
            return refuse("TopicPartitions must be empty when (re-)joining.");
        }
        if request.subscribed_topics.is_none() && request.subscribed_regex.is_none() {
            return refuse(
                "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.",
            );
        }
    } else if request.member_epoch == LEAVING_STATIC && request.instance_id.is_none() {
        return refuse("InstanceId can't be null.");
    } else if request.member_epoch < LEAVING_STATIC {
        return refuse("MemberEpoch is invalid.");
    }
    match &request.server_assignor {
        Some(assignor) if !assignors.contains(assignor) => {
            Err(GroupError::UnsupportedAssignor(format!(
                "ServerAssignor {assignor} is not supported. Supported assignors: {}.",
                assignors.join(", ")
            )))
        }
        _ => Ok(()),
    }
}

/// The result of a member's heartbeat or join, used for its response and its timers.
pub(super) struct Outcome {
    pub(super) id: Arc<str>,
    /// The member's state once the step is replayed.
    pub(super) member: Member,
    /// Whether the step wrote a new current assignment for the member.
    pub(super) is_reconciled: bool,
    /// Whether the response must include the assignment.
    pub(super) include_assignment: bool,
}

/// The member that a request refers to, before the request's metadata is applied.
pub(super) struct ResolvedMember {
    /// Its current state, or the initial state of a new member.
    pub(super) member: Member,
    /// The metadata that the group's counts include. `None` for a new member.
    pub(super) known: Option<Arc<MemberValue>>,
}

/// The inputs to reconciliation from a heartbeat or a join.
pub(super) struct Progress<'a> {
    pub(super) subscription_changed: bool,
    pub(super) owned: Option<&'a Assignment>,
}

impl Plan<'_> {
    /// Plans a join or a regular heartbeat. `metadata_is_stale` means that the subscribed topics
    /// may have changed since their hash was stored.
    pub(super) fn heartbeat(
        &mut self,
        request: &ConsumerHeartbeat,
        metadata_is_stale: bool,
    ) -> Result<Outcome, GroupError> {
        let id = match &request.member_id {
            id if id.is_empty() => Arc::from(request.fresh.to_string()),
            id => Arc::clone(id),
        };
        self.check_group(request, &id)?;
        let resolved_member = match &request.instance_id {
            Some(instance) => self.find_or_create_static_member(request, &id, instance)?,
            None => self.find_or_create_member(request, &id)?,
        };
        let mut member = resolved_member.member.clone();
        let value = updated(&member.value, request);
        let metadata_changed =
            self.change_metadata(&id, &resolved_member, &mut member, value, metadata_is_stale)?;
        let permissions_changed = self.check_permissions(&id, &member, request.access.as_ref());
        let progress = Progress {
            subscription_changed: metadata_changed || permissions_changed,
            owned: request.owned.as_ref(),
        };
        let (next, is_reconciled) = self.advance_member(&id, member, &progress)?;
        Ok(Outcome {
            include_assignment: request.member_epoch == JOINING
                || is_full(request)
                || next.assigned != resolved_member.member.assigned,
            id,
            member: next,
            is_reconciled,
        })
    }

    fn check_group(&self, request: &ConsumerHeartbeat, id: &Arc<str>) -> Result<(), GroupError> {
        let state = self.context.state;
        if request.member_epoch != JOINING && state.is_gone() {
            return Err(group_not_found(self.context.group));
        }
        if state.members.len() >= self.context.config.consumer_members_max
            && !state.members.contains_key(id)
        {
            return Err(GroupError::GroupMaxSizeReached);
        }
        Ok(())
    }

    fn find_or_create_member(
        &self,
        request: &ConsumerHeartbeat,
        id: &Arc<str>,
    ) -> Result<ResolvedMember, GroupError> {
        let Some(member) = self.context.state.members.get(id) else {
            if request.member_epoch != JOINING {
                return Err(GroupError::UnknownMemberId);
            }
            return Ok(ResolvedMember {
                member: Member::new(),
                known: None,
            });
        };
        check_epoch(member, request)?;
        Ok(ResolvedMember {
            member: member.clone(),
            known: Some(Arc::clone(&member.value)),
        })
    }

    fn find_or_create_static_member(
        &mut self,
        request: &ConsumerHeartbeat,
        id: &Arc<str>,
        instance: &Arc<str>,
    ) -> Result<ResolvedMember, GroupError> {
        let state = self.context.state;
        let known = state
            .instances
            .get(instance)
            .and_then(|owner| Some((owner, state.members.get(owner)?)));
        let Some((owner, member)) = known else {
            if request.member_epoch != JOINING {
                return Err(GroupError::UnknownMemberId);
            }
            return self.find_or_create_member(request, id);
        };
        if request.member_epoch != JOINING {
            if owner != id {
                return Err(GroupError::FencedInstanceId);
            }
            check_epoch(member, request)?;
        } else if owner != id {
            if member.epoch != LEAVING_STATIC && !member.is_classic() {
                return Err(GroupError::UnreleasedInstanceId);
            }
            return Ok(self.replace_member(owner, member, id));
        }
        // The same client rejoins without partitions, because it lost a response or was fenced.
        // Kafka returns UNRELEASED_INSTANCE_ID here, which is fatal for the client.
        let mut member = member.clone();
        if member.epoch == LEAVING_STATIC {
            member.epoch = 0;
            member.previous_epoch = 0;
        }
        Ok(ResolvedMember {
            known: Some(Arc::clone(&member.value)),
            member,
        })
    }

    /// Moves a static member's metadata and assignments to its new member id.
    pub(super) fn replace_member(
        &mut self,
        owner: &Arc<str>,
        member: &Member,
        id: &Arc<str>,
    ) -> ResolvedMember {
        let target = self
            .context
            .state
            .targets
            .get(owner)
            .map(|target| Assignment::clone(target));
        let taking_over = Member {
            epoch: 0,
            previous_epoch: 0,
            ..member.clone()
        };
        self.remove_member(owner);
        self.decisions
            .push(Decision::Replaced(label(id, &member.value)));
        let group = self.group();
        self.records.push(Record::Member {
            group: Arc::clone(&group),
            member: Arc::clone(id),
            value: Some(MemberValue::clone(&taking_over.value)),
        });
        self.records.push(Record::TargetMember {
            group,
            member: Arc::clone(id),
            value: Some(target.unwrap_or_default()),
        });
        self.record_current(id, &taking_over);
        self.replaced = Some(Arc::clone(owner));
        ResolvedMember {
            known: Some(Arc::clone(&taking_over.value)),
            member: taking_over,
        }
    }

    /// Updates a member's metadata, and bumps the group epoch if the subscribed topics change.
    /// Returns whether the member's subscription changed.
    pub(super) fn change_metadata(
        &mut self,
        id: &Arc<str>,
        resolved_member: &ResolvedMember,
        member: &mut Member,
        value: MemberValue,
        metadata_is_stale: bool,
    ) -> Result<bool, GroupError> {
        let known = resolved_member.known.as_deref();
        let names_changed = match known {
            Some(known) => known.subscribed_topics != value.subscribed_topics,
            None => !value.subscribed_topics.is_empty(),
        };
        let old_expression = known.and_then(regex_of);
        let expression_changed = old_expression != regex_of(&value);
        if known != Some(&value) {
            self.records.push(Record::Member {
                group: self.group(),
                member: Arc::clone(id),
                value: Some(value.clone()),
            });
        }
        let resolved = self.change_regex(known, &value)?;
        let bump = names_changed || resolved;
        if let Some(decision) =
            history_entry(id, known, &value, names_changed || expression_changed)
        {
            self.decisions.push(decision);
        }
        if bump || metadata_is_stale {
            let hash = self.metadata_hash(known, Some(&value));
            if bump || hash != self.context.state.metadata_hash {
                self.bump_epoch(hash);
                self.decisions
                    .extend((!bump).then_some(Decision::TopicsChanged));
            }
        }
        member.value = Arc::new(value);
        Ok(names_changed || expression_changed)
    }

    /// Reconciles a member with its target assignment. Returns its next state, and whether a record
    /// was planned for it.
    pub(super) fn advance_member(
        &mut self,
        id: &Arc<str>,
        member: Member,
        progress: &Progress<'_>,
    ) -> Result<(Member, bool), GroupError> {
        let target = self.target(id, &member);
        self.reconcile(id, member, &target, progress)
    }

    /// Like [`Plan::advance_member`], for a given target.
    pub(super) fn reconcile(
        &mut self,
        id: &Arc<str>,
        member: Member,
        target: &super::target::Target,
        progress: &Progress<'_>,
    ) -> Result<(Member, bool), GroupError> {
        let topics: Vec<TopicId> = target
            .assignment
            .keys()
            .chain(member.assigned.topics())
            .copied()
            .collect();
        let subscribed = self.subscription_of(id, &member.value, topics.into_iter());
        let state = self.context.state;
        let replaced = self.replaced.as_ref();
        let next = Reconciliation {
            member: &member,
            target_epoch: target.epoch,
            target: &target.assignment,
            subscription_changed: progress.subscription_changed,
            owned: progress.owned,
        }
        .next(
            &mut |topic| subscribed.get(topic).copied().unwrap_or(false),
            &|topic, partition| {
                state
                    .owner(topic, partition)
                    .is_some_and(|owner| owner != id && Some(owner) != replaced)
            },
        )?;
        Ok(match next {
            Some(next) => {
                self.record_current(id, &next);
                (next, true)
            }
            None => (member, false),
        })
    }

    pub(super) fn record_current(&mut self, id: &Arc<str>, member: &Member) {
        self.records.push(Record::CurrentMember {
            group: self.group(),
            member: Arc::clone(id),
            value: Some(member.current()),
        });
    }

    /// Validates a leave and returns the member's id.
    pub(super) fn find_leaving(&self, request: &ConsumerHeartbeat) -> Result<Arc<str>, GroupError> {
        let state = self.context.state;
        if state.is_gone() {
            return Err(group_not_found(self.context.group));
        }
        let owner = match &request.instance_id {
            None => Some(&request.member_id).filter(|id| state.members.contains_key(*id)),
            Some(instance) => state.instances.get(instance),
        };
        let owner = owner.ok_or(GroupError::UnknownMemberId)?;
        if request.instance_id.is_some() && *owner != request.member_id {
            return Err(GroupError::FencedInstanceId);
        }
        Ok(Arc::clone(owner))
    }

    /// Plans the temporary leave of a static member. It keeps its partitions at assignment epoch
    /// zero, so that its replacement may commit offsets for them.
    pub(super) fn leave_temporarily(&mut self, id: &Arc<str>) {
        if let Some(member) = self.context.state.members.get(id) {
            let away = Member {
                epoch: LEAVING_STATIC,
                assigned: member.assigned.with_epochs_zero(),
                pending_revocation: super::owned::OwnedPartitions::default(),
                ..member.clone()
            };
            self.record_current(id, &away);
        }
    }
}

/// Returns the history entry for a member's metadata update, if any.
fn history_entry(
    id: &Arc<str>,
    known: Option<&MemberValue>,
    value: &MemberValue,
    subscription_changed: bool,
) -> Option<Decision> {
    match known {
        None => Some(Decision::Joined(label(id, value))),
        Some(_) => subscription_changed.then(|| Decision::Subscribed(label(id, value))),
    }
}

fn group_not_found(group: &str) -> GroupError {
    GroupError::GroupIdNotFound(format!("Consumer group {group} not found."))
}

/// Validates the member epoch. The previous epoch is accepted from a member that missed a response.
fn check_epoch(member: &Member, request: &ConsumerHeartbeat) -> Result<(), GroupError> {
    let received = request.member_epoch;
    let missed_a_response = || {
        received == member.previous_epoch
            && request
                .owned
                .as_ref()
                .is_some_and(|owned| member.assigned.includes(owned))
    };
    check_member_epoch("consumer", received, member.epoch, missed_a_response)
}

/// Applies the fields of a heartbeat to a member's metadata.
fn updated(known: &MemberValue, request: &ConsumerHeartbeat) -> MemberValue {
    let topics = request.subscribed_topics.as_ref().map(|topics| {
        let mut topics = topics.clone();
        topics.sort_unstable();
        topics.dedup();
        topics
    });
    let expression = match &request.subscribed_regex {
        Some(expression) if expression.is_empty() => None,
        Some(expression) => Some(Arc::clone(expression)),
        None => known.subscribed_regex.clone(),
    };
    let or = |new: &Option<Arc<str>>, old: &Option<Arc<str>>| new.clone().or_else(|| old.clone());
    MemberValue {
        instance_id: or(&request.instance_id, &known.instance_id),
        rack_id: or(&request.rack_id, &known.rack_id),
        client_id: Arc::clone(&request.client.id),
        client_host: Arc::clone(&request.client.host),
        subscribed_topics: topics.unwrap_or_else(|| known.subscribed_topics.clone()),
        subscribed_regex: expression,
        rebalance_timeout_ms: request
            .rebalance_timeout_ms
            .filter(|timeout| *timeout != -1)
            .unwrap_or(known.rebalance_timeout_ms),
        server_assignor: or(&request.server_assignor, &known.server_assignor),
        classic: None,
    }
}

/// Whether this is a full heartbeat, as sent after a lost response. Its response includes the
/// assignment.
fn is_full(request: &ConsumerHeartbeat) -> bool {
    request.rebalance_timeout_ms.is_some()
        && (request.subscribed_topics.is_some() || request.subscribed_regex.is_some())
        && request.owned.is_some()
}

/// Whether the heartbeat changes nothing and needs no assignment, so that it can take the fast
/// path.
pub(super) fn is_without_change(
    member: &Member,
    request: &ConsumerHeartbeat,
    target_epoch: i32,
) -> bool {
    let same = |new: &Option<Arc<str>>, old: &Option<Arc<str>>| new.is_none() || new == old;
    let value = &member.value;
    let expression = request.subscribed_regex.as_ref();
    !is_full(request)
        && request.member_epoch == member.epoch
        && member.state == MemberState::Stable
        && member.epoch == target_epoch
        && !member.is_classic()
        && request.server_assignor.is_none()
        && same(&request.rack_id, &value.rack_id)
        && same(&request.instance_id, &value.instance_id)
        && request.client.id == value.client_id
        && request.client.host == value.client_host
        && request
            .rebalance_timeout_ms
            .is_none_or(|timeout| timeout == -1 || timeout == value.rebalance_timeout_ms)
        && request.subscribed_topics.is_none()
        && expression.is_none_or(|e| value.subscribed_regex.as_ref() == Some(e))
}

/// Builds the heartbeat response.
pub(super) fn response(outcome: &Outcome, heartbeat_interval_ms: i32) -> ConsumerHeartbeatReply {
    ConsumerHeartbeatReply {
        member_id: Arc::clone(&outcome.id),
        member_epoch: outcome.member.epoch,
        heartbeat_interval_ms,
        assignment: outcome
            .include_assignment
            .then(|| outcome.member.assigned.partitions()),
    }
}
