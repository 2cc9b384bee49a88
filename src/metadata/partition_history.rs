//! What became of partitions lately, and why: kept by each broker of what it sees in the metadata log, for
//! people who ask why a partition is offline, or not fully in sync.
//!
//! `actors::quorum::metadata` hands over each record before it is replayed. A change of a partition is
//! explained by what the same entry of the log says about a broker; one that nothing else explains was asked
//! for by the partition's leader. Invariant: at most [`CHANGES_MAX`] are kept, of all partitions together.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Display};
use std::sync::Arc;

use super::image::{Image, PartitionImage};
use super::records::{FencingReason, MetadataRecord};
use milena_wire::model::{BrokerId, LOST_DIRECTORY, Timestamp, TopicId};

/// How many changes are kept: a megabyte or two.
const CHANGES_MAX: usize = 16_384;

/// What happened to a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Fenced(Option<FencingReason>),
    IsBack,
    /// It was started again after it had stopped uncleanly.
    Restarted,
    LostDirectory,
    Unregistered,
}

/// Who led a partition, and who was in sync.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Held {
    leader: BrokerId,
    isr: Arc<[BrokerId]>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum What {
    /// Others lead, or are in sync.
    Moved {
        before: Held,
        after: Held,
        because: Option<(BrokerId, Fate)>,
        /// Other brokers shall have it, so that they come and go without a fault.
        reassigned: bool,
        /// The leader lacks records.
        unclean: bool,
    },
    /// A reassignment is under way, or has ended when both are empty.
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
    what: What,
}

/// See the module.
#[derive(Debug, Default)]
pub struct PartitionHistory {
    /// Oldest first.
    changes: VecDeque<Change>,
    /// When the first record came.
    since: Option<Timestamp>,
    has_forgotten: bool,
    /// What the entry of the log that is being read says about brokers.
    fates: BTreeMap<BrokerId, Fate>,
    now: Timestamp,
}

/// What is known of one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PartitionChanges {
    /// From when on, and a clause that says why not from earlier on.
    pub known_since: Option<(Timestamp, String)>,
    /// A sentence each, oldest first.
    pub changes: Vec<(Timestamp, String)>,
}

impl PartitionHistory {
    /// An entry of the log comes at this time; its records follow.
    pub fn begin(&mut self, now: Timestamp, records: &[MetadataRecord]) {
        self.now = now;
        self.since.get_or_insert(now);
        self.fates.clear();
        // This record alone stands behind what follows from it.
        let gone = records.iter().filter_map(|record| match record {
            MetadataRecord::UnregisterBroker { id } => Some((*id, Fate::Unregistered)),
            _ => None,
        });
        self.fates.extend(gone);
    }

    /// Notes what a record changes. `image` is the image before it.
    pub fn note(&mut self, image: &Image, record: &MetadataRecord) {
        match record {
            MetadataRecord::RegisterBroker { id, .. } => {
                self.fates.insert(*id, Fate::Restarted);
            }
            MetadataRecord::FencingReason { id, reason } => {
                self.fates.insert(*id, Fate::Fenced(Some(*reason)));
            }
            MetadataRecord::FenceBroker { id, fenced: true } => {
                self.fates.entry(*id).or_insert(Fate::Fenced(None));
            }
            MetadataRecord::FenceBroker { id, fenced: false } => {
                self.fates.insert(*id, Fate::IsBack);
            }
            MetadataRecord::BrokerDirectories { id, online, .. } => {
                let known = image.brokers.get(id);
                if known.is_some_and(|known| online.len() < known.directories.len()) {
                    self.fates.insert(*id, Fate::LostDirectory);
                }
            }
            MetadataRecord::AssignDirectory {
                broker, directory, ..
            } if *directory == LOST_DIRECTORY => {
                self.fates.insert(*broker, Fate::LostDirectory);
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
                    let after = Held {
                        leader: leader.unwrap_or(before.leader),
                        isr: isr
                            .as_deref()
                            .map_or_else(|| Arc::clone(&before.isr), Arc::from),
                    };
                    let moved = self.explain(before, after, replicas.is_some());
                    self.keep(*topic_id, *partition, moved);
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
                let what = known.map(|known| What::Reassigned {
                    adding: adding.as_slice().into(),
                    removing: removing.as_slice().into(),
                    replicas: Arc::clone(&known.replicas),
                });
                self.keep(*topic_id, *partition, what);
            }
            _ => {}
        }
    }

    fn explain(&self, before: &PartitionImage, after: Held, reassigned: bool) -> Option<What> {
        let (old, new) = (before.leader, after.leader);
        if old == new && *before.isr == *after.isr {
            return None;
        }
        let left = before.isr.iter().filter(|id| !after.isr.contains(id));
        let came = after.isr.iter().filter(|id| !before.isr.contains(id));
        let led = [old, new].into_iter().filter(|_| old != new);
        let mut concerned = left.chain(came).copied().chain(led);
        let because = concerned.find_map(|id| Some((id, *self.fates.get(&id)?)));
        let has_all = before.isr.contains(&new) || before.special().eligible.contains(&new);
        let is_alone = *after.isr == [new];
        Some(What::Moved {
            before: Held {
                leader: old,
                isr: Arc::clone(&before.isr),
            },
            unclean: old != new && is_alone && !has_all && !reassigned,
            after,
            because,
            reassigned,
        })
    }

    fn keep(&mut self, topic: TopicId, partition: i32, what: Option<What>) {
        let Some(what) = what else { return };
        if self.changes.len() >= CHANGES_MAX {
            self.changes.pop_front();
            self.has_forgotten = true;
        }
        self.changes.push_back(Change {
            at: self.now,
            topic,
            partition,
            what,
        });
    }

    /// What is known of a partition. `broker` is the one that keeps this.
    pub fn changes_of(&self, topic: TopicId, partition: i32, broker: BrokerId) -> PartitionChanges {
        let changes = self.changes.iter();
        let changes = changes.filter(|one| (one.topic, one.partition) == (topic, partition));
        let oldest = self.changes.front().filter(|_| self.has_forgotten);
        let forgotten = oldest.map(|oldest| {
            let sentence =
                format!("for broker {broker} keeps {CHANGES_MAX} changes of all partitions");
            (oldest.at, sentence)
        });
        let since = self
            .since
            .map(|since| (since, format!("when broker {broker} started")));
        PartitionChanges {
            known_since: forgotten.or(since),
            changes: changes.map(|one| (one.at, one.what.to_string())).collect(),
        }
    }
}

/// Brokers as people list them.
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

/// Who is in sync.
pub(super) struct InSync<'a>(pub(super) &'a [BrokerId]);

impl Display for InSync<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.0.len() == 1 { "is" } else { "are" };
        write!(f, "in sync {verb} {}", Listed(self.0))
    }
}

fn without(ids: &[BrokerId], others: &[BrokerId]) -> Vec<BrokerId> {
    let rest = ids.iter().filter(|id| !others.contains(id));
    rest.copied().collect()
}

impl Display for What {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (before, after) = match self {
            What::Reassigned {
                adding,
                removing,
                replicas,
            } => return write_reassignment(f, adding, removing, replicas),
            What::Moved { before, after, .. } => (before, after),
        };
        self.write_cause(f, before, after)?;
        match (before.leader == after.leader, after.leader) {
            (true, _) => {}
            (false, BrokerId::NONE) => {
                return write!(
                    f,
                    "nobody leads, as only {} was in sync",
                    Listed(&after.isr)
                );
            }
            (false, leader) => write!(f, "{leader} leads, ")?,
        }
        write!(f, "{}", InSync(&after.isr))?;
        if let What::Moved { unclean: true, .. } = self {
            write!(f, "; records that {} lacked are lost", after.leader)?;
        }
        Ok(())
    }
}

impl What {
    fn write_cause(&self, f: &mut fmt::Formatter<'_>, before: &Held, after: &Held) -> fmt::Result {
        let What::Moved {
            because,
            reassigned,
            ..
        } = self
        else {
            return Ok(());
        };
        let left = without(&before.isr, &after.isr);
        let came = without(&after.isr, &before.isr);
        match because {
            Some((id, Fate::Fenced(reason))) => {
                let reason = match reason {
                    Some(FencingReason::Ended) => ", because its process ended",
                    Some(FencingReason::Silent) => {
                        ", because it sent no heartbeat for broker.session.timeout.ms"
                    }
                    Some(FencingReason::Stopped) => ", because it was stopped",
                    None => "",
                };
                write!(f, "broker {id} was fenced{reason}: ")
            }
            Some((id, Fate::Restarted)) if left.contains(id) => write!(
                f,
                "broker {id} was started again and may have lost its newest records: "
            ),
            Some((id, Fate::IsBack | Fate::Restarted)) => write!(f, "broker {id} is back: "),
            Some((id, Fate::LostDirectory)) => {
                write!(f, "a log directory of broker {id} failed: ")
            }
            Some((id, Fate::Unregistered)) => write!(f, "broker {id} was unregistered: "),
            None if *reassigned => f.write_str("the reassignment goes on: "),
            None if before.leader != after.leader => f.write_str("a leader was elected: "),
            None if !left.is_empty() => write!(
                f,
                "{} fell behind for replica.lag.time.max.ms, or ran out of space: ",
                Listed(&left)
            ),
            None => write!(f, "{} caught up: ", Listed(&came)),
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
        ([], []) => write!(
            f,
            "the reassignment ended: replicas are {}",
            Listed(replicas)
        ),
        (adding, []) => write!(f, "a reassignment began: it adds {}", Listed(adding)),
        ([], removing) => write!(f, "a reassignment began: it removes {}", Listed(removing)),
        (adding, removing) => write!(
            f,
            "a reassignment began: it adds {} and removes {}",
            Listed(adding),
            Listed(removing)
        ),
    }
}
