//! The recent leader and ISR changes of all partitions, with their causes, for
//! `milena why partition`.
//!
//! Each broker keeps its own history: `quorum::metadata` passes in each record before
//! replaying it. A change is attributed to a broker event in the same log entry, and otherwise to
//! the partition's leader. Invariant: at most `CHANGES_MAX` changes are kept across all
//! partitions.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Display};
use std::sync::Arc;

use super::image::{Image, PartitionImage};
use super::records::{FencingReason, MetadataRecord};
use milena_wire::model::{BrokerId, Timestamp, TopicId};

/// The capacity of the history, which takes one or two megabytes.
const CHANGES_MAX: usize = 16_384;

/// A broker event that can cause partition changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BrokerEvent {
    Fenced(Option<FencingReason>),
    Unfenced,
    /// The broker registered a new incarnation.
    Restarted,
    LostDirectory,
    Unregistered,
}

/// The leader and ISR of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
struct LeaderAndIsr {
    leader: BrokerId,
    isr: Arc<[BrokerId]>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum ChangeKind {
    /// The leader or the ISR changed.
    LeaderOrIsr {
        before: LeaderAndIsr,
        after: LeaderAndIsr,
        cause: Option<(BrokerId, BrokerEvent)>,
        /// The change is part of a reassignment, not the result of a fault.
        reassigned: bool,
        /// The new leader may lack committed records.
        unclean: bool,
    },
    /// A reassignment started, or ended if both lists are empty.
    Reassigned {
        adding: Box<[BrokerId]>,
        removing: Box<[BrokerId]>,
        replicas: Arc<[BrokerId]>,
    },
}

#[derive(Debug)]
struct Change {
    at: Timestamp,
    topic: TopicId,
    partition: i32,
    kind: ChangeKind,
}

/// A bounded log of recent partition changes.
#[derive(Debug, Default)]
pub struct PartitionHistory {
    /// Oldest first.
    changes: VecDeque<Change>,
    /// When the first log entry was seen.
    since: Option<Timestamp>,
    has_evicted: bool,
    /// The broker events in the current log entry.
    broker_events: BTreeMap<BrokerId, BrokerEvent>,
    now: Timestamp,
}

/// The recorded history of one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PartitionChanges {
    /// The start of the history, and a clause that explains why it starts there.
    pub known_since: Option<(Timestamp, String)>,
    /// One sentence per change, oldest first.
    pub changes: Vec<(Timestamp, String)>,
}

impl PartitionHistory {
    /// Starts a log entry, seen at `now`. The caller then passes each record to [`Self::note`].
    pub fn begin(&mut self, now: Timestamp, records: &[MetadataRecord]) {
        self.now = now;
        self.since.get_or_insert(now);
        self.broker_events.clear();
        // Unlike other broker records, this one comes after the partition changes that it causes.
        let unregistered = records.iter().filter_map(|record| match record {
            MetadataRecord::UnregisterBroker { id } => Some((*id, BrokerEvent::Unregistered)),
            _ => None,
        });
        self.broker_events.extend(unregistered);
    }

    /// Records the change that `record` makes. `image` is the image before the record.
    pub fn note(&mut self, image: &Image, record: &MetadataRecord) {
        match record {
            MetadataRecord::RegisterBroker { id, .. } => {
                self.broker_events.insert(*id, BrokerEvent::Restarted);
            }
            MetadataRecord::FencingReason { id, reason } => {
                self.broker_events
                    .insert(*id, BrokerEvent::Fenced(Some(*reason)));
            }
            MetadataRecord::FenceBroker { id, fenced: true } => {
                self.broker_events
                    .entry(*id)
                    .or_insert(BrokerEvent::Fenced(None));
            }
            MetadataRecord::FenceBroker { id, fenced: false } => {
                self.broker_events.insert(*id, BrokerEvent::Unfenced);
            }
            MetadataRecord::BrokerDirectories { id, online, .. } => {
                let known = image.brokers.get(id);
                if known.is_some_and(|known| online.len() < known.directories.len()) {
                    self.broker_events.insert(*id, BrokerEvent::LostDirectory);
                }
            }
            MetadataRecord::AssignDirectory {
                broker, directory, ..
            } if image
                .brokers
                .get(broker)
                .is_some_and(|it| !it.has_online(*directory)) =>
            {
                self.broker_events
                    .insert(*broker, BrokerEvent::LostDirectory);
            }
            MetadataRecord::PartitionChange {
                topic_id,
                partition,
                isr,
                leader,
                replicas,
            } => {
                let topic = image.topic_by_id(topic_id);
                if let Some(before) = topic.and_then(|topic| topic.partition(*partition)) {
                    let after = LeaderAndIsr {
                        leader: leader.unwrap_or(before.leader),
                        isr: isr
                            .as_deref()
                            .map_or_else(|| Arc::clone(&before.isr), Arc::from),
                    };
                    let moved = self.explain(before, after, replicas.is_some());
                    self.push(*topic_id, *partition, moved);
                }
            }
            MetadataRecord::PartitionReassignment {
                topic_id,
                partition,
                adding,
                removing,
            } => {
                let topic = image.topic_by_id(topic_id);
                let known = topic.and_then(|topic| topic.partition(*partition));
                let kind = known.map(|known| ChangeKind::Reassigned {
                    adding: adding.as_slice().into(),
                    removing: removing.as_slice().into(),
                    replicas: Arc::clone(&known.replicas),
                });
                self.push(*topic_id, *partition, kind);
            }
            _ => {}
        }
    }

    fn explain(
        &self,
        before: &PartitionImage,
        after: LeaderAndIsr,
        reassigned: bool,
    ) -> Option<ChangeKind> {
        let old = before.leader;
        let new = after.leader;
        if old == new && *before.isr == *after.isr {
            return None;
        }
        let left = before.isr.iter().filter(|id| !after.isr.contains(id));
        let joined = after.isr.iter().filter(|id| !before.isr.contains(id));
        let led = [old, new].into_iter().filter(|_| old != new);
        let mut involved = left.chain(joined).copied().chain(led);
        let cause = involved.find_map(|id| Some((id, *self.broker_events.get(&id)?)));
        let was_in_sync = before.isr.contains(&new) && before.unverified_isr_member().is_none();
        let has_all = was_in_sync || before.special().eligible.contains(&new);
        let is_alone = *after.isr == [new];
        Some(ChangeKind::LeaderOrIsr {
            before: LeaderAndIsr {
                leader: old,
                isr: Arc::clone(&before.isr),
            },
            unclean: old != new && is_alone && !has_all && !reassigned,
            after,
            cause,
            reassigned,
        })
    }

    fn push(&mut self, topic: TopicId, partition: i32, kind: Option<ChangeKind>) {
        let Some(kind) = kind else { return };
        if self.changes.len() >= CHANGES_MAX {
            self.changes.pop_front();
            self.has_evicted = true;
        }
        self.changes.push_back(Change {
            at: self.now,
            topic,
            partition,
            kind,
        });
    }

    /// Returns the history of a partition. `broker` is the local broker, named in the explanation.
    pub fn changes_of(&self, topic: TopicId, partition: i32, broker: BrokerId) -> PartitionChanges {
        let changes = self
            .changes
            .iter()
            .filter(|one| (one.topic, one.partition) == (topic, partition));
        let oldest = self.changes.front().filter(|_| self.has_evicted);
        let evicted = oldest.map(|oldest| {
            let sentence = format!(
                "because broker {broker} keeps only the last {CHANGES_MAX} partition changes"
            );
            (oldest.at, sentence)
        });
        let since = self
            .since
            .map(|since| (since, format!("when broker {broker} started")));
        PartitionChanges {
            known_since: evicted.or(since),
            changes: changes.map(|one| (one.at, one.kind.to_string())).collect(),
        }
    }
}

/// Formats broker ids as a comma-separated list, or `none`.
pub(super) struct Listed<'a>(pub(super) &'a [BrokerId]);

impl Display for Listed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, id) in self.0.iter().enumerate() {
            let before = if place == 0 { "" } else { ", " };
            write!(f, "{before}{id}")?;
        }
        match self.0 {
            [] => f.write_str("none"),
            _ => Ok(()),
        }
    }
}

/// Formats broker ids as `broker 1` or `brokers 1, 2`.
pub(super) struct Brokers<'a>(pub(super) &'a [BrokerId]);

impl Display for Brokers<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = if self.0.len() == 1 { "" } else { "s" };
        write!(f, "broker{plural} {}", Listed(self.0))
    }
}

fn without(ids: &[BrokerId], others: &[BrokerId]) -> Vec<BrokerId> {
    ids.iter()
        .filter(|id| !others.contains(id))
        .copied()
        .collect()
}

impl Display for ChangeKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (before, after) = match self {
            ChangeKind::Reassigned {
                adding,
                removing,
                replicas,
            } => return write_reassignment(f, adding, removing, replicas),
            ChangeKind::LeaderOrIsr { before, after, .. } => (before, after),
        };
        self.write_cause(f, before, after)?;
        let isr = Listed(&after.isr);
        match (before.leader == after.leader, after.leader) {
            (true, _) => write!(f, "ISR [{isr}]")?,
            (false, BrokerId::NONE) => return write!(f, "no leader, last ISR [{isr}]"),
            (false, leader) => write!(f, "new leader {leader}, ISR [{isr}]")?,
        }
        if let ChangeKind::LeaderOrIsr { unclean: true, .. } = self {
            write!(
                f,
                "; the election was unclean, so records that broker {} lacked are lost",
                after.leader
            )?;
        }
        Ok(())
    }
}

impl ChangeKind {
    fn write_cause(
        &self,
        f: &mut fmt::Formatter<'_>,
        before: &LeaderAndIsr,
        after: &LeaderAndIsr,
    ) -> fmt::Result {
        let ChangeKind::LeaderOrIsr {
            cause, reassigned, ..
        } = self
        else {
            return Ok(());
        };
        let left = without(&before.isr, &after.isr);
        let joined = without(&after.isr, &before.isr);
        match cause {
            Some((id, BrokerEvent::Fenced(reason))) => {
                let reason = match reason {
                    Some(FencingReason::Ended) => " because its process exited",
                    Some(FencingReason::Silent) => {
                        " because it sent no heartbeat for broker.session.timeout.ms"
                    }
                    Some(FencingReason::Stopped) => " because it was stopped",
                    None => "",
                };
                write!(f, "broker {id} was fenced{reason}: ")
            }
            Some((id, BrokerEvent::Restarted)) if left.contains(id) => write!(
                f,
                "broker {id} restarted and may have lost its newest records: "
            ),
            Some((id, BrokerEvent::Unfenced | BrokerEvent::Restarted)) => {
                write!(f, "broker {id} rejoined: ")
            }
            Some((id, BrokerEvent::LostDirectory)) => {
                write!(f, "a log directory of broker {id} failed: ")
            }
            Some((id, BrokerEvent::Unregistered)) => write!(f, "broker {id} was unregistered: "),
            None if *reassigned => f.write_str("the reassignment progressed: "),
            None if before.leader != after.leader => f.write_str("a leader was elected: "),
            None if !left.is_empty() => write!(
                f,
                "{} lagged for more than replica.lag.time.max.ms or ran out of disk space: ",
                Brokers(&left)
            ),
            None => write!(f, "{} caught up: ", Brokers(&joined)),
        }
    }
}

fn write_reassignment(
    f: &mut fmt::Formatter<'_>,
    adding: &[BrokerId],
    removing: &[BrokerId],
    replicas: &[BrokerId],
) -> fmt::Result {
    match (adding, removing) {
        ([], []) => write!(f, "the reassignment ended: replicas [{}]", Listed(replicas)),
        (adding, []) => write!(f, "a reassignment started: adding [{}]", Listed(adding)),
        ([], removing) => write!(f, "a reassignment started: removing [{}]", Listed(removing)),
        (adding, removing) => write!(
            f,
            "a reassignment started: adding [{}], removing [{}]",
            Listed(adding),
            Listed(removing)
        ),
    }
}
