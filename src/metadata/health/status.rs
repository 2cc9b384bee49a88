//! The facts that a health check needs besides the metadata: the state of the quorum, and what each
//! broker reports about itself.
//!
//! Brokers exchange [`BrokerStatus`] as JSON, so a release may add fields but must not rename any.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::image::Image;
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::{BrokerId, Offset, Timestamp, shown};

/// The state of the metadata quorum according to its leader.
#[derive(Debug, Clone, Default)]
pub struct QuorumFacts {
    /// The leader, if it has responded and a majority of the voters confirms it.
    pub leader: Option<BrokerId>,
    /// The index of the last committed entry of the metadata log.
    pub committed: u64,
    pub voters: BTreeMap<BrokerId, VoterFacts>,
}

/// The replication state of one voter.
#[derive(Debug, Clone, Copy, Default)]
pub struct VoterFacts {
    /// The time since its last response to the leader, or `None` if it has not responded yet.
    pub silence: Option<Duration>,
    /// The number of committed entries that it lacks.
    pub lag: u64,
}

impl QuorumFacts {
    /// Returns why `image` may be outdated. It must have been loaded after these facts.
    pub fn staleness(&self, image: &Image) -> Option<Staleness> {
        if self.leader.is_none() {
            return Some(Staleness::NoController);
        }
        let behind = self.committed.saturating_sub(image.version);
        (behind > 0).then_some(Staleness::Behind(behind))
    }
}

/// The reason why the metadata of a node may be outdated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Staleness {
    NoController,
    /// The node has not applied this many committed entries.
    Behind(u64),
}

impl Staleness {
    /// Returns a sentence about the view of `node`.
    pub fn describe(self, node: BrokerId) -> String {
        let cause = match self {
            Staleness::NoController => "it cannot reach an active controller".to_owned(),
            Staleness::Behind(entries) => {
                format!("it has not applied the last {entries} metadata changes")
            }
        };
        format!("the view of node {node} is stale, because {cause}")
    }

    /// Returns the problem of `node`.
    pub fn problem(self, node: BrokerId) -> Problem {
        Problem::new(
            Severity::Critical,
            Kind::StaleView,
            self.describe(node),
            self.advice(),
        )
    }

    /// Returns the action that ends the staleness.
    pub fn advice(self) -> &'static str {
        match self {
            Staleness::NoController => {
                "start a majority of the voters, or repair the network between them"
            }
            Staleness::Behind(_) => "wait until the node has caught up, or query another broker",
        }
    }
}

/// A broker's report on itself. It is empty if the broker runs a release without such reports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokerStatus {
    /// The reason why the broker is not ready.
    pub problem: Option<String>,
    pub directories: Vec<DirectoryStatus>,
    /// Its replica of the requested partition, if that log is open.
    pub replica: Option<ReplicaStatus>,
    /// The other brokers that have not fetched from this one recently.
    pub silent_followers: Vec<BrokerId>,
    /// The state of its schema registry, if that is enabled. An error has the reason for an outage.
    pub registry: Option<Result<(), String>>,
    /// Whether the whole schema registry is in the mode IMPORT.
    pub is_importing_schemas: bool,
    /// Its version and commit.
    pub version: Option<String>,
    /// The partitions that it leads, but whose log is not open or has failed, by topic. The list is
    /// limited.
    #[serde(rename = "unopened")]
    pub offline_logs: BTreeMap<String, Vec<i32>>,
    /// The problems that its components have raised, in the requested partition if there is one.
    pub problems: Vec<Problem>,
    /// The result of its last periodic check, which can cover the whole cluster.
    pub recorded: Vec<Problem>,
    /// Its wall-clock time. Releases before 0.3.0 send none.
    pub time: Option<Timestamp>,
}

impl BrokerStatus {
    /// Whether the broker leads this partition, but its log is not open or has failed.
    pub fn has_offline_log(&self, (topic, index): (&str, usize)) -> bool {
        let mut indexes = self.offline_logs.get(topic).into_iter().flatten();
        indexes.any(|it| usize::try_from(*it) == Ok(index))
    }
}

/// The state of one log directory, or of a stalled metadata directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DirectoryStatus {
    pub path: String,
    pub state: DirectoryState,
    /// The size of its file system, or 0 if that is unknown.
    pub total_bytes: u64,
    pub free_bytes: u64,
    /// The free space below which it rejects producers.
    pub free_bytes_min: u64,
    /// The number of free inodes, if few remain.
    pub scarce_inodes: Option<u64>,
    /// Its directory id, if it is online.
    pub id: Option<String>,
    pub forecast: Forecast,
    /// The number of truncations of committed records whose copies the directory has.
    pub committed_truncations: usize,
}

/// The growth of a directory whose disk is mostly used.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Forecast {
    /// The time until it rejects producers, if its free space is shrinking.
    pub seconds_left: Option<u64>,
    /// Whether steady growth will fill it within hours.
    pub is_filling: bool,
    /// The topics that have recently grown most, with their growth in bytes.
    pub topics: Vec<(String, u64)>,
}

/// Continues a sentence about the directory.
impl fmt::Display for Forecast {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(seconds) = self.seconds_left {
            let (count, unit) = match seconds {
                ..120 => (seconds.max(2), "seconds"),
                120..7_200 => (seconds / 60, "minutes"),
                7_200..172_800 => (seconds / 3_600, "hours"),
                _ => (seconds / 86_400, "days"),
            };
            write!(
                f,
                "; at the current rate, writes stop in about {count} {unit}"
            )?;
        }
        for (index, (topic, bytes)) in self.topics.iter().enumerate() {
            let before = if index == 0 {
                "; growing fastest:"
            } else {
                ","
            };
            write!(
                f,
                "{before} {} (+{} MiB)",
                shown(topic),
                bytes.div_ceil(1 << 20)
            )?;
        }
        Ok(())
    }
}

impl DirectoryStatus {
    /// Returns the usage of the file system, if its size is known.
    pub fn used_percent(&self) -> Option<u64> {
        let used = self.total_bytes.saturating_sub(self.free_bytes);
        used.saturating_mul(100).checked_div(self.total_bytes)
    }
}

/// Whether a directory accepts writes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DirectoryState {
    #[default]
    Online,
    /// Writes are rejected for lack of space or of file descriptors.
    Full,
    /// A write has hung for `milena.disk.stall.timeout.ms`.
    Stalled,
    /// The directory is offline until the broker restarts.
    Failed,
}

/// The state of one replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicaStatus {
    /// The path of its log directory.
    pub directory: String,
    pub log_end_offset: Offset,
    /// Whether the log rejects writes until the broker restarts.
    pub has_failed: bool,
}
