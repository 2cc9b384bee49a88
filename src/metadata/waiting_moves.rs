//! Finds the moves of a rebalance that make no progress, each with its reason.
//!
//! Most reasons follow from the image. The active controller adds those that it sees in the sizes
//! of the replicas. The status, the console and the metrics all show this result.

use serde::{Deserialize, Serialize};

use super::image::{Image, PartitionImage};
use super::records::PlannedMove;
use milena_wire::model::{BrokerId, TopicId};

/// A topic id and a partition index.
type Key = (TopicId, i32);

/// Why a move waits. The broker is the one to look at.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wait {
    /// It starts when its destinations have finished other copies.
    Queued,
    PartitionOffline,
    DestinationDown(BrokerId),
    /// The new replica is in a log directory that has failed.
    DirectoryOffline(BrokerId),
    /// The new replica has stopped growing.
    NoProgress(BrokerId),
    /// The new replica grows, but not faster than the leader's.
    Outrun(BrokerId),
    /// The copies are complete, but too few of the remaining replicas are in sync.
    ReplicaOutOfSync(BrokerId),
}

impl Wait {
    /// The values of [`Wait::reason`].
    pub const REASONS: [&str; 7] = [
        "queued",
        "partition-offline",
        "destination-down",
        "directory-offline",
        "no-progress",
        "outrun-by-writes",
        "replica-out-of-sync",
    ];

    /// Returns the label for scripts and metrics.
    pub fn reason(self) -> &'static str {
        Wait::REASONS[match self {
            Wait::Queued => 0,
            Wait::PartitionOffline => 1,
            Wait::DestinationDown(_) => 2,
            Wait::DirectoryOffline(_) => 3,
            Wait::NoProgress(_) => 4,
            Wait::Outrun(_) => 5,
            Wait::ReplicaOutOfSync(_) => 6,
        }]
    }

    /// Describes the wait of the partition `name`, with the action that ends it.
    pub fn describe(self, name: &str) -> String {
        let explain = format!("run: milena why partition {name}");
        match self {
            Wait::Queued => format!("{name} starts when other copies have finished"),
            Wait::PartitionOffline => format!("{name} is offline and cannot be copied; {explain}"),
            Wait::DestinationDown(broker) => format!(
                "broker {broker} is down and is to receive replicas; start it, or cancel the rebalance"
            ),
            Wait::DirectoryOffline(broker) => format!(
                "broker {broker} has its copy of {name} in an offline log directory; repair that, or cancel the rebalance"
            ),
            Wait::NoProgress(broker) => format!(
                "the copy of {name} on broker {broker} has stopped growing, for example because its disk is full; {explain}"
            ),
            Wait::Outrun(broker) => format!(
                "{name} is written at least as fast as broker {broker} copies it; raise the rate with `milena balance throttle`, or slow down the producers"
            ),
            Wait::ReplicaOutOfSync(broker) => format!(
                "{name} keeps its replica on broker {broker}, which is out of sync; {explain}"
            ),
        }
    }
}

/// The waits that the controller has seen in the sizes, sorted by partition.
pub type SlowCopies = Vec<(Key, Wait)>;

/// Returns the waiting moves, those in progress first.
pub fn waiting_moves<'a>(
    image: &'a Image,
    slow: &'a SlowCopies,
) -> impl Iterator<Item = (Key, Wait)> + 'a {
    let moves = image
        .operations
        .started
        .iter()
        .chain(&image.operations.pending);
    moves.filter_map(|(key, planned)| {
        let partition = image.topic_by_id(&key.0)?.partition(key.1)?;
        let slow = || {
            let place = slow.binary_search_by_key(key, |(key, _)| *key).ok()?;
            Some(slow[place].1)
        };
        Some((*key, obstacle(image, partition, planned).or_else(slow)?))
    })
}

fn obstacle(image: &Image, partition: &PartitionImage, planned: &PlannedMove) -> Option<Wait> {
    let is_down = |id: &BrokerId| image.brokers.get(id).is_none_or(|broker| broker.fenced);
    let is_out_of_sync = |id: &BrokerId| !partition.isr.contains(id);
    if let Some(broker) = planned.adding().find(is_down) {
        Some(Wait::DestinationDown(broker))
    } else if partition.leader == BrokerId::NONE {
        Some(Wait::PartitionOffline)
    } else if !planned.is_started {
        Some(Wait::Queued)
    } else if planned.adding().any(|id| is_out_of_sync(&id)) {
        let is_offline = |id: &BrokerId| image.is_in_offline_directory(partition, *id);
        planned
            .adding()
            .find(is_offline)
            .map(Wait::DirectoryOffline)
    } else {
        let kept = planned.to.iter().copied().find(is_out_of_sync);
        kept.filter(|_| partition.special().is_reassigning())
            .map(Wait::ReplicaOutOfSync)
    }
}
