//! The `sticky` task assignor: balances tasks over members, and otherwise keeps each task in a
//! process that has its state.
//!
//! Invariants:
//! - Each task is active on exactly one member, and the members' counts of active tasks differ by at
//!   most one.
//! - A process has at most one copy of a task.
//! - A stateful task has the configured number of standbys, as far as there are processes for them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::messages::TaskOffsets;
use milena_wire::protocol::consumer_offsets::streams::{MemberValue, Role, Task, Tasks};

/// The name of this assignor, which is the only one.
pub(super) const NAME: &str = "sticky";
/// The number of least loaded processes that are compared by their tags, for each standby.
const STANDBY_CANDIDATES_MAX: usize = 100;
/// Scales the tasks per member of a process to an integer.
const LOAD_SCALE: usize = 1 << 12;

/// The tasks of one subtopology.
pub(super) struct SubtopologyTasks<'a> {
    pub(super) id: &'a Arc<str>,
    pub(super) count: i32,
    /// Whether it has changelog topics.
    pub(super) is_stateful: bool,
}

/// The assignor's input for one member.
pub(super) struct Assignee<'a> {
    pub(super) value: &'a MemberValue,
    /// The previous target assignment.
    pub(super) previous: &'a Tasks,
    /// The changelog offsets of the state on the member's disk.
    pub(super) offsets: &'a TaskOffsets,
}

/// The group's settings for standby tasks.
pub(super) struct Standbys<'a> {
    pub(super) replicas: usize,
    /// The client tags whose values should differ between the copies of a task.
    pub(super) tags: &'a [Arc<str>],
}

/// Returns the target assignment of each member, in the order of `members`.
pub(super) fn assign(
    subtopologies: &[SubtopologyTasks<'_>],
    members: &[Assignee<'_>],
    standbys: &Standbys<'_>,
) -> Vec<Tasks> {
    if members.is_empty() {
        return Vec::new();
    }
    let mut tasks = placements(subtopologies, members);
    let mut loads = Loads::new(members);
    assign_active(&mut tasks, &mut loads);
    assign_standbys(&mut tasks, &mut loads, standbys);
    let mut targets = vec![Tasks::new(); members.len()];
    for task in tasks {
        for (copy, member) in task.copies.into_iter().enumerate() {
            targets[member].insert(Task {
                role: if copy == 0 {
                    Role::Active
                } else {
                    Role::Standby
                },
                subtopology: Arc::clone(task.subtopology),
                partition: task.partition,
            });
        }
    }
    targets
}

/// A task and its members, which are indexes into the assignor's input.
struct Placement<'a> {
    subtopology: &'a Arc<str>,
    partition: i32,
    is_stateful: bool,
    previous_active: Option<usize>,
    /// The members that have the task's state, with the most recent state first.
    with_state: Vec<usize>,
    /// The active member, followed by the standby members.
    copies: Vec<usize>,
}

/// Lists the tasks by subtopology and partition.
fn placements<'a>(
    subtopologies: &[SubtopologyTasks<'a>],
    members: &[Assignee<'_>],
) -> Vec<Placement<'a>> {
    // A previous role ranks before state that is only on disk.
    type Rank = (Reverse<bool>, Option<Role>, Reverse<i64>, usize);
    let mut holders: BTreeMap<(&str, i32), Vec<Rank>> = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        let mut add = |subtopology, partition, role: Option<Role>, offset| {
            let rank = (Reverse(role.is_some()), role, Reverse(offset), index);
            let ranks = holders.entry((subtopology, partition)).or_default();
            ranks.push(rank);
        };
        for task in member.previous {
            let key = (Arc::clone(&task.subtopology), task.partition);
            let offset = member.offsets.get(&key).copied().unwrap_or(0);
            add(&*task.subtopology, task.partition, Some(task.role), offset);
        }
        for ((subtopology, partition), offset) in member.offsets {
            add(&**subtopology, *partition, None, *offset);
        }
    }
    let mut tasks = Vec::new();
    for subtopology in subtopologies {
        for partition in 0..subtopology.count {
            let key = (&**subtopology.id, partition);
            let mut ranks = holders.get(&key).cloned().unwrap_or_default();
            ranks.sort_unstable();
            let active = ranks.first().filter(|rank| rank.1 == Some(Role::Active));
            tasks.push(Placement {
                subtopology: subtopology.id,
                partition,
                is_stateful: subtopology.is_stateful,
                previous_active: active.map(|rank| rank.3),
                with_state: ranks.iter().map(|rank| rank.3).collect(),
                copies: Vec::new(),
            });
        }
    }
    tasks
}

/// An application instance.
struct Process<'a> {
    /// The metadata of its first member, for the client tags.
    value: &'a MemberValue,
    /// Its members with their task counts, least loaded first.
    members: BTreeSet<(usize, usize)>,
    tasks: usize,
}

impl Process<'_> {
    fn load(&self) -> usize {
        self.tasks * LOAD_SCALE / self.members.len()
    }
}

/// The number of tasks that each member and process has received so far.
struct Loads<'a> {
    /// By member.
    counts: Vec<usize>,
    /// By member.
    process_of: Vec<usize>,
    processes: Vec<Process<'a>>,
    /// The processes with their loads, least loaded first.
    by_load: BTreeSet<(usize, usize)>,
}

impl<'a> Loads<'a> {
    fn new(members: &[Assignee<'a>]) -> Loads<'a> {
        let mut indexes = BTreeMap::new();
        let mut processes = Vec::new();
        let mut process_of = Vec::new();
        for (member, assignee) in members.iter().enumerate() {
            let process_id = &assignee.value.process_id;
            let process = *indexes.entry(process_id).or_insert(processes.len());
            if process == processes.len() {
                processes.push(Process {
                    value: assignee.value,
                    members: BTreeSet::new(),
                    tasks: 0,
                });
            }
            processes[process].members.insert((0, member));
            process_of.push(process);
        }
        Loads {
            counts: vec![0; members.len()],
            process_of,
            by_load: (0..processes.len()).map(|process| (0, process)).collect(),
            processes,
        }
    }

    fn add(&mut self, task: &mut Placement<'_>, member: usize) {
        let index = self.process_of[member];
        let process = &mut self.processes[index];
        self.by_load.remove(&(process.load(), index));
        process.members.remove(&(self.counts[member], member));
        self.counts[member] += 1;
        process.tasks += 1;
        process.members.insert((self.counts[member], member));
        self.by_load.insert((process.load(), index));
        task.copies.push(member);
    }

    /// Returns the least loaded member of each process, starting with the least loaded process.
    fn least_loaded(&self) -> impl Iterator<Item = usize> {
        self.by_load
            .iter()
            .filter_map(|(_, process)| self.least_loaded_in(*process))
    }

    fn least_loaded_in(&self, process: usize) -> Option<usize> {
        let (_, member) = self.processes[process].members.first()?;
        Some(*member)
    }

    /// Returns each member that has the task's state, followed by the least loaded member of its
    /// process, which shares the state directory.
    fn near_state(&self, task: &Placement<'_>) -> impl Iterator<Item = usize> {
        task.with_state
            .iter()
            .flat_map(|member| {
                [
                    Some(*member),
                    self.least_loaded_in(self.process_of[*member]),
                ]
            })
            .flatten()
    }

    fn has_copy(&self, task: &Placement<'_>, member: usize) -> bool {
        let process = self.process_of[member];
        task.copies.iter().any(|it| self.process_of[*it] == process)
    }

    /// Counts the tag values that a member's process shares with the copies of a task.
    fn shared_tags(&self, task: &Placement<'_>, member: usize, tags: &[Arc<str>]) -> usize {
        let tags_of = |member: usize| &self.processes[self.process_of[member]].value.client_tags;
        task.copies
            .iter()
            .flat_map(|copy| tags.iter().map(move |tag| (*copy, tag)))
            .filter(|(copy, tag)| tags_of(*copy).get(*tag) == tags_of(member).get(*tag))
            .count()
    }
}

/// Limits the active tasks of each member to the average, rounded down or up.
struct ActiveQuota {
    /// The number of tasks that every member gets.
    base: usize,
    /// The number of members that may still get one more.
    extra: usize,
    /// The same by process, so that all members with one more task are not in a single process.
    extra_by_process: Vec<usize>,
}

impl ActiveQuota {
    fn new(tasks: usize, loads: &Loads<'_>) -> ActiveQuota {
        let members = loads.counts.len();
        let extra = tasks % members;
        let share = |process: &Process<'_>| (extra * process.members.len()).div_ceil(members);
        ActiveQuota {
            base: tasks / members,
            extra,
            extra_by_process: loads.processes.iter().map(share).collect(),
        }
    }

    fn admits(&self, loads: &Loads<'_>, member: usize) -> bool {
        let has_extra = self.extra > 0 && self.extra_by_process[loads.process_of[member]] > 0;
        loads.counts[member] < self.base + usize::from(has_extra)
    }

    fn place(&mut self, loads: &mut Loads<'_>, task: &mut Placement<'_>, member: usize) {
        if loads.counts[member] == self.base {
            self.extra -= 1;
            self.extra_by_process[loads.process_of[member]] -= 1;
        }
        loads.add(task, member);
    }
}

fn assign_active(tasks: &mut [Placement<'_>], loads: &mut Loads<'_>) {
    let mut quota = ActiveQuota::new(tasks.len(), loads);
    // In partition order, a member that must give up tasks keeps some of each subtopology.
    let mut unassigned: Vec<usize> = (0..tasks.len()).collect();
    unassigned.sort_by_key(|index| tasks[*index].partition);
    for index in &unassigned {
        let task = &mut tasks[*index];
        if let Some(member) = task.previous_active.filter(|it| quota.admits(loads, *it)) {
            quota.place(loads, task, member);
        }
    }
    unassigned.retain(|index| tasks[*index].copies.is_empty());
    for index in unassigned {
        let task = &mut tasks[index];
        let member = loads.near_state(task).find(|it| quota.admits(loads, *it));
        if let Some(member) = member {
            quota.place(loads, task, member);
        }
    }
    for task in tasks.iter_mut().filter(|task| task.copies.is_empty()) {
        let member = loads
            .least_loaded()
            .find(|member| quota.admits(loads, *member))
            .expect("the quotas add up to the number of tasks");
        quota.place(loads, task, member);
    }
}

fn assign_standbys(tasks: &mut [Placement<'_>], loads: &mut Loads<'_>, standbys: &Standbys<'_>) {
    let replicas = standbys.replicas.min(loads.processes.len() - 1);
    let stateful = tasks.iter().filter(|task| task.is_stateful).count();
    let quota = (tasks.len() + stateful * replicas).div_ceil(loads.counts.len());
    let lacks_standby = |task: &Placement<'_>| task.is_stateful && task.copies.len() <= replicas;
    for task in tasks.iter_mut() {
        while lacks_standby(task)
            && let Some((_, shared)) = best_standby(loads, task, standbys.tags)
        {
            let member = loads.near_state(task).find(|member| {
                loads.counts[*member] < quota
                    && !loads.has_copy(task, *member)
                    && loads.shared_tags(task, *member, standbys.tags) <= shared
            });
            let Some(member) = member else { break };
            loads.add(task, member);
        }
    }
    for task in tasks {
        while lacks_standby(task)
            && let Some((member, _)) = best_standby(loads, task, standbys.tags)
        {
            loads.add(task, member);
        }
    }
}

/// Returns the least loaded of the members that share the fewest tag values with the task's copies,
/// and the number of those values.
fn best_standby(
    loads: &Loads<'_>,
    task: &Placement<'_>,
    tags: &[Arc<str>],
) -> Option<(usize, usize)> {
    let candidates = if tags.is_empty() {
        1
    } else {
        STANDBY_CANDIDATES_MAX
    };
    loads
        .least_loaded()
        .filter(|member| !loads.has_copy(task, *member))
        .take(candidates)
        .map(|member| (member, loads.shared_tags(task, member, tags)))
        .min_by_key(|(_, shared)| *shared)
}
