//! The sizes of replicas and disks, which brokers report to the active controller.
//!
//! They are not stored in the metadata log. A new controller has none until the next reports arrive,
//! and plans by counts alone meanwhile.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::balance::DiskUsage;
use crate::controller::Planner;
use crate::image::PartitionImage;
use milena_wire::model::{BrokerId, TopicId};

/// A broker's periodic report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadReport {
    pub broker: BrokerId,
    /// `None` if the size of its disks is unknown.
    pub disk: Option<DiskUsage>,
    /// The local size of each replica that is not empty, sorted by topic id and partition index.
    pub replicas: Vec<((TopicId, i32), u64)>,
}

/// The totals of the latest reports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadSummary {
    /// The stored bytes of each broker, and the used share of its disks in percent.
    pub brokers: BTreeMap<BrokerId, (u64, Option<u64>)>,
    /// The bytes that the moves in progress have copied.
    pub bytes_in_progress: u64,
}

/// The latest report of each broker, with the sum of its replicas.
#[derive(Debug, Clone, Default)]
pub(super) struct Loads(BTreeMap<BrokerId, (LoadReport, u64)>);

impl Loads {
    pub(super) fn has_report(&self, broker: BrokerId) -> bool {
        self.0.contains_key(&broker)
    }

    pub(super) fn disk(&self, broker: BrokerId) -> Option<DiskUsage> {
        self.0.get(&broker)?.0.disk
    }

    /// Returns a partition's size on its leader, or else on another replica.
    pub(super) fn partition_bytes(&self, key: (TopicId, i32), partition: &PartitionImage) -> u64 {
        std::iter::once(&partition.leader)
            .chain(partition.replicas.iter())
            .find_map(|broker| self.replica_bytes(*broker, key))
            .unwrap_or(0)
    }

    pub(super) fn replica_bytes(&self, broker: BrokerId, key: (TopicId, i32)) -> Option<u64> {
        let replicas = &self.0.get(&broker)?.0.replicas;
        let place = replicas.binary_search_by_key(&key, |(key, _)| *key).ok()?;
        Some(replicas[place].1)
    }
}

impl Planner<'_, '_> {
    pub(in crate::controller) fn report_load(&mut self, report: LoadReport) {
        let brokers = &self.controller.planned.brokers;
        let loads = &mut self.controller.operations.loads.0;
        let sizes = report.replicas.iter().map(|(_, bytes)| *bytes);
        let bytes = sizes.fold(0, u64::saturating_add);
        loads.insert(report.broker, (report, bytes));
        loads.retain(|broker, _| brokers.contains_key(broker));
    }

    pub(in crate::controller) fn describe_load(&self) -> LoadSummary {
        let loads = self.loads();
        let brokers = loads.0.iter().map(|(broker, (report, bytes))| {
            let percent = report.disk.map(|disk| disk.percent_with(0));
            (*broker, (*bytes, percent))
        });
        let copied = self
            .image()
            .operations
            .started
            .iter()
            .map(|(key, planned)| {
                planned
                    .adding()
                    .filter_map(|broker| loads.replica_bytes(broker, *key))
                    .fold(0, u64::saturating_add)
                    .min(planned.bytes)
            });
        LoadSummary {
            brokers: brokers.collect(),
            bytes_in_progress: copied.fold(0, u64::saturating_add),
        }
    }

    pub(super) fn loads(&self) -> &Loads {
        &self.controller.operations.loads
    }
}
