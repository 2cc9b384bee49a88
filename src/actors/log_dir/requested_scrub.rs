//! The partitions that an operator wants verified now, and the results.
//!
//! A request joins one that is still running. Invariant: a partition that cannot be verified is a
//! finding.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use super::assignment::LogDirs;
use crate::log::device::lock;
use milena_metadata::Image;
use milena_wire::model::health::ScrubStatus;
use milena_wire::model::{BrokerId, TopicPartition};

const FINDINGS_MAX: usize = 100;

/// Something that a scrub verifies.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    /// The files outside the partitions.
    Metadata,
    Partition(TopicPartition),
}

#[derive(Default)]
struct Request {
    pending: BTreeSet<Target>,
    status: ScrubStatus,
}

/// The latest request to the scrubber of one directory.
#[derive(Default)]
pub(super) struct RequestedScrub(Mutex<Option<Request>>);

impl RequestedScrub {
    fn update(&self, change: impl FnOnce(&mut Request)) {
        change(lock(&self.0).get_or_insert_default());
    }

    fn add(&self, target: Target, bytes: u64) {
        self.update(|request| {
            let is_partition = target != Target::Metadata;
            if request.pending.insert(target) {
                request.status.is_running = true;
                request.status.partitions += u64::from(is_partition);
                request.status.total_bytes += bytes;
            }
        });
    }

    /// Returns the next target, or ends the request.
    pub(super) fn next(&self) -> Option<Target> {
        let mut request = lock(&self.0);
        let request = request.as_mut()?;
        request.status.is_running = !request.pending.is_empty();
        request.pending.pop_first()
    }

    pub(super) fn note_verified(&self, bytes: u64) {
        self.update(|request| request.status.verified_bytes += bytes);
    }

    pub(super) fn note_finding(&self, finding: String) {
        self.update(|request| {
            request.status.findings.push(finding);
            request.status.findings.truncate(FINDINGS_MAX);
        });
    }
}

impl LogDirs {
    /// Starts verifying the broker's replicas of `topics`. Without any, it verifies all of them and
    /// the metadata log.
    pub fn start_scrub(&self, image: &Image, broker: BrokerId, topics: &[String]) {
        let Some(first) = self.all().first() else {
            return;
        };
        if self.scrub_status().is_none_or(|it| !it.is_running) {
            for dir in self.all() {
                dir.requested_scrub.update(|it| *it = Request::default());
            }
        }
        for dir in self.all().iter().filter(|_| topics.is_empty()) {
            dir.requested_scrub.add(Target::Metadata, 0);
        }
        let is_wanted = |name: &str| topics.is_empty() || topics.iter().any(|it| it == name);
        for topic in image.topics.values().filter(|it| is_wanted(&it.name)) {
            for (index, _) in (0..)
                .zip(&topic.partitions)
                .filter(|it| it.1.replicas.contains(&broker))
            {
                let name = TopicPartition::new(Arc::clone(&topic.name), index);
                match self.open_log(&name) {
                    Some((dir, log)) => dir
                        .requested_scrub
                        .add(Target::Partition(name), log.reader.size()),
                    None => first
                        .requested_scrub
                        .note_finding(format!("{name} is offline")),
                }
            }
        }
        for dir in self.all() {
            dir.logs.suspects().wake();
        }
    }

    /// Returns `None` if no scrub has been requested since the broker started.
    pub fn scrub_status(&self) -> Option<ScrubStatus> {
        let mut sum = ScrubStatus::default();
        for dir in self.all() {
            let status = lock(&dir.requested_scrub.0).as_ref()?.status.clone();
            if status.is_running && dir.device.is_offline() {
                sum.findings
                    .push(format!("{} has failed", dir.device.path().display()));
            } else {
                sum.is_running |= status.is_running;
            }
            sum.partitions += status.partitions;
            sum.total_bytes += status.total_bytes;
            sum.verified_bytes += status.verified_bytes;
            sum.findings.extend(status.findings);
        }
        Some(sum)
    }
}
