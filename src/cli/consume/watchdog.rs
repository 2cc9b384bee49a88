//! Notices why `milena consume` gets no records, which a consumer does not report because it keeps
//! retrying.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::time::timeout;

use crate::session::{Failure, Session};
use crate::warn;
use milena_client::{Consumer, TopicDescription};
use milena_wire::CollectTree as _;
use milena_wire::model::{ErrorCode, TopicPartition, shown};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The checks in a row after which an empty assignment counts as final. A cooperative group is
/// briefly stable between the two rebalances that move a partition.
const UNASSIGNED_CHECKS: u32 = 3;
/// The checks in a row after which a partition without a leader is an error.
const OFFLINE_CHECKS: u32 = 30;
/// A longer wait for a group's coordinator causes a warning.
const COORDINATOR_WAIT: Duration = Duration::from_secs(5);

/// Why the command ends early without an error.
pub(super) enum Interruption {
    OutputClosed,
    NothingAssigned,
}

/// Watches one consumer.
pub(super) struct Watchdog<'a> {
    pub(super) session: &'a Session,
    pub(super) consumer: &'a Consumer,
    /// The selected topics and partitions, as they were at the start.
    pub(super) topics: &'a [TopicDescription],
    /// Whether the command is to end by itself. Otherwise it waits for the cluster without a limit.
    pub(super) is_bounded: bool,
    /// The number of printed records.
    pub(super) count: &'a Cell<u64>,
}

impl Watchdog<'_> {
    /// Completes if the command should stop waiting for records.
    pub(super) async fn run(&self) -> Result<Interruption, Failure> {
        let mut reported = BTreeSet::new();
        report(&self.leaderless(self.topics), &mut reported);
        let mut offline_checks = 0;
        let mut unassigned_checks = 0;
        loop {
            let before = self.count.get();
            tokio::time::sleep(CHECK_INTERVAL).await;
            if is_output_closed() {
                return Ok(Interruption::OutputClosed);
            }
            if !self.is_bounded || self.count.get() != before {
                (offline_checks, unassigned_checks) = (0, 0);
                continue;
            }
            let offline = self.leaderless(&self.describe_again().await?);
            report(&offline, &mut reported);
            offline_checks = if offline.is_empty() {
                0
            } else {
                offline_checks + 1
            };
            if let Some(partition) = offline.first().filter(|_| offline_checks >= OFFLINE_CHECKS) {
                return Err(format!(
                    "{partition} is still offline, so records are missing; read the others with --partition"
                )
                .into());
            }
            let is_unassigned = match self.is_unassigned().await {
                Err(failure) if self.count.get() == before => return Err(failure),
                result => result.unwrap_or(false),
            };
            unassigned_checks = if is_unassigned {
                unassigned_checks + 1
            } else {
                0
            };
            if unassigned_checks >= UNASSIGNED_CHECKS {
                return Ok(Interruption::NothingAssigned);
            }
        }
    }

    /// Fails if a topic was deleted, even if another has its name by now.
    async fn describe_again(&self) -> Result<Vec<TopicDescription>, Failure> {
        let names = self.topics.iter().map(|topic| topic.name.clone());
        let mut described = self.session.admin.describe_topics(names.collect()).await?;
        let mut topics = Vec::new();
        for before in self.topics {
            match described.remove(&before.name) {
                Some(Ok(now)) if now.id == before.id => topics.push(now),
                Some(Err(error)) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => {}
                _ => return Err(format!("topic {} was deleted", shown(&before.name)).into()),
            }
        }
        Ok(topics)
    }

    /// Returns the selected partitions that have no leader in `topics`.
    fn leaderless(&self, topics: &[TopicDescription]) -> BTreeSet<TopicPartition> {
        let selected = partitions_of(self.topics);
        let offline = topics.iter().flat_map(|topic| {
            let offline = topic.partitions.iter().filter(|it| it.leader.is_none());
            offline.map(|it| TopicPartition::new(&*topic.name, it.partition))
        });
        offline.filter(|it| selected.contains(it)).collect_tree()
    }

    /// Returns whether the consumer's group has settled without giving it a partition. Fails if the
    /// group has no coordinator.
    async fn is_unassigned(&self) -> Result<bool, Failure> {
        let Ok(member) = self.consumer.group_metadata().await else {
            return Ok(false);
        };
        let id = shown(&member.group_id);
        let groups = vec![member.group_id.clone()];
        let mut described = pin!(self.session.admin.describe_consumer_groups(groups));
        let group = match timeout(COORDINATOR_WAIT, &mut described).await {
            Ok(groups) => groups.unwrap_or_default().into_values().flatten().next(),
            Err(_) => {
                warn(&format!("waiting for the coordinator of group {id}"));
                match described.await?.into_values().next() {
                    Some(Err(error)) if error.code() != Some(ErrorCode::GroupIdNotFound) => {
                        return Err(format!("group {id}: {error}").into());
                    }
                    group => group.and_then(Result::ok),
                }
            }
        };
        let stable = group.filter(|group| group.state == "Stable");
        let mut members = stable.into_iter().flat_map(|group| group.members);
        Ok(members.any(|it| it.member_id == member.member_id && it.assignment.is_empty()))
    }
}

pub(super) fn partitions_of(topics: &[TopicDescription]) -> Vec<TopicPartition> {
    let partitions = topics.iter().flat_map(|topic| {
        let numbers = topic.partitions.iter().map(|it| it.partition);
        numbers.map(|number| TopicPartition::new(&*topic.name, number))
    });
    partitions.collect()
}

/// Warns about the offline partitions that have not been reported yet.
fn report(offline: &BTreeSet<TopicPartition>, reported: &mut BTreeSet<TopicPartition>) {
    let mut new = offline.difference(reported);
    if let Some(first) = new.next() {
        let others = match new.count() {
            0 => "is".to_owned(),
            count => format!("and {count} more partitions are"),
        };
        warn(&format!(
            "{first} {others} offline; waiting for a leader. See: milena why partition {first}"
        ));
    }
    reported.extend(offline.iter().cloned());
}

/// Returns whether standard output is a pipe whose reader has exited, as after `| head`.
fn is_output_closed() -> bool {
    let output = std::io::stdout();
    let mut polled = [PollFd::new(&output, PollFlags::OUT)];
    poll(&mut polled, Some(&Timespec::default())).is_ok()
        && polled[0]
            .revents()
            .intersects(PollFlags::ERR | PollFlags::HUP)
}
