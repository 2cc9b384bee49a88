//! Moves a member's current assignment towards its target (Kafka's `CurrentAssignmentBuilder`).
//!
//! A member first revokes the tasks that are not in its target. It then receives each new task as
//! soon as no conflicting copy remains. A task that only changes its role is never absent from the
//! member's assignment, so that Kafka Streams keeps its open state stores.
//!
//! Invariants: a task is active on at most one member, and a
//! process has at most one copy of a task.

use super::state::State;
use crate::messages::GroupError;
use milena_wire::protocol::consumer_offsets::MemberState;
use milena_wire::protocol::consumer_offsets::streams::{
    CurrentValue, Role, Task, TaskEpochs, Tasks,
};

/// Returns the member's next assignment, or `None` if it cannot make progress or needs none.
///
/// `owned` is what the member reports in this heartbeat.
pub(super) fn reconcile(
    state: &State,
    id: &str,
    owned: Option<&Tasks>,
) -> Result<Option<CurrentValue>, GroupError> {
    let current = state.current(id);
    let epoch = match current.state {
        _ if state.is_reconciled(id) => return Ok(None),
        MemberState::UnrevokedPartitions if awaits_revocation(current, owned) => {
            return Ok(None);
        }
        MemberState::UnrevokedPartitions => current.epoch.saturating_add(1),
        MemberState::Unknown(_) if owned.is_none_or(|owned| !owned.is_empty()) => {
            return Err(GroupError::FencedMemberEpoch(
                "The streams group member is in an unknown state. The member must abandon all its tasks and rejoin.".to_owned(),
            ));
        }
        _ => current.epoch,
    };
    let target = state.target(id);
    let awaits_promotion =
        |task: &Task| task.role == Role::Standby && target.contains(&with_role(task, Role::Active));
    let (mut kept, revoked): (TaskEpochs, TaskEpochs) = current
        .assigned
        .iter()
        .map(|(task, epoch)| (task.clone(), *epoch))
        .partition(|(task, _)| target.contains(task) || awaits_promotion(task));
    let demoted = revoked.keys().map(|task| with_role(task, Role::Standby));
    kept.extend(
        demoted
            .filter(|task| target.contains(task))
            .map(|task| (task, 0)),
    );
    let mut next = CurrentValue {
        epoch,
        previous_epoch: current.epoch,
        state: MemberState::UnrevokedPartitions,
        assigned: kept,
        pending_revocation: revoked,
    };
    if !awaits_revocation(&next, owned) {
        next.pending_revocation.clear();
        assign_released(state, id, &mut next);
    }
    let is_waiting = next.state == MemberState::UnreleasedPartitions
        && (next.state, next.epoch) == (current.state, current.epoch)
        && next.assigned == current.assigned;
    Ok((!is_waiting).then_some(next))
}

/// Whether a member may still run a task that it must revoke. A member that has missed the
/// promotion of that task reports its standby instead.
fn awaits_revocation(member: &CurrentValue, owned: Option<&Tasks>) -> bool {
    let is_owned = |task: &Task| {
        let standby = with_role(task, Role::Standby);
        owned.is_none_or(|owned| {
            owned.contains(task)
                || owned.contains(&standby) && !member.assigned.contains_key(&standby)
        })
    };
    member.pending_revocation.keys().any(is_owned)
}

/// Advances a member to the target epoch, and adds the tasks of its target that are available.
fn assign_released(state: &State, id: &str, next: &mut CurrentValue) {
    next.epoch = state.target_epoch().epoch;
    next.state = MemberState::Stable;
    let process = state.members.get(id).map(|value| &value.process_id);
    let others: Vec<(bool, &CurrentValue)> = state
        .members
        .iter()
        .filter(|(other, _)| ***other != *id)
        .map(|(other, value)| (Some(&value.process_id) == process, state.current(other)))
        .collect();
    for task in state.target(id) {
        if next.assigned.contains_key(task) {
            continue;
        }
        let copies = Role::ALL.map(|role| with_role(task, role));
        let is_unreleased = others.iter().any(|(is_same_process, other)| {
            if *is_same_process {
                copies.iter().any(|copy| holds(other, copy))
            } else {
                task.role == Role::Active && holds(other, task)
            }
        });
        if is_unreleased {
            next.state = MemberState::UnreleasedPartitions;
        } else {
            let epoch = if task.role == Role::Active {
                next.epoch
            } else {
                0
            };
            next.assigned.remove(&with_role(task, Role::Standby));
            next.assigned.insert(task.clone(), epoch);
        }
    }
}

fn with_role(task: &Task, role: Role) -> Task {
    Task {
        role,
        ..task.clone()
    }
}

/// Whether a member runs a task in any role that its last assignment may have had.
pub(super) fn may_run(member: &CurrentValue, task: &Task) -> bool {
    holds(member, task)
        || task.role == Role::Standby && holds(member, &with_role(task, Role::Active))
}

/// Whether a member owns a task or has not revoked it yet.
pub(super) fn holds(member: &CurrentValue, task: &Task) -> bool {
    member.assigned.contains_key(task) || member.pending_revocation.contains_key(task)
}
