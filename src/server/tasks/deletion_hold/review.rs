//! Finds, while deletion is on hold, the records that lifting it would delete or leave unserved.
//!
//! Each broker reviews its own directories, and the one with the lowest id also the object store.
//! Invariant: a part that has not been checked is reported as such.

use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use tokio::time::{Instant, sleep};

use super::findings::{self, Findings, Report, unchecked};
use milena_actors::deletion_hold::{Cause, DeletionHold, NodeFacts, starts_after_hold};
use milena_actors::log_dir::assignment::LogDirs;
use milena_actors::log_dir::open_logs::OpenLog;
use milena_actors::runtime::clock::Clock;
use milena_metadata::deletion_hold::{Finding, HOLD, stored};
use milena_metadata::internal_topics::is_owned_by_registry;
use milena_metadata::topic_policy::is_protected;
use milena_metadata::{ConfigResource, Image, PartitionImage, ResourceKind, is_tiered};
use milena_storage::StorageError;
use milena_telemetry::problems::Problems;
use milena_tier::{Random, Tier, TierError};
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::{BrokerId, Timestamp, TopicId, TopicPartition, is_internal};

const INTERVAL: Duration = Duration::from_secs(1);
/// The logs receive their settings shortly after the image is published.
const APPLY_TIME: Duration = Duration::from_millis(200);
/// The pause after a round is at least this multiple of its duration.
const IDLE_FACTOR: u32 = 10;
const PAUSE_MAX: Duration = Duration::from_secs(30);
const LISTING_INTERVAL: Duration = Duration::from_secs(60);
/// A hold of this age has probably been forgotten.
const OVERDUE_AFTER: Duration = Duration::from_secs(24 * 3600);
/// Flushes wait for the same threads.
const LOGS_PER_JOB: usize = 64;

/// The dependencies of the task.
pub(super) struct Review {
    pub(super) node: BrokerId,
    pub(super) hold: DeletionHold,
    pub(super) image: Arc<ArcSwap<Image>>,
    pub(super) dirs: Arc<LogDirs>,
    pub(super) tier: Option<Tier>,
    pub(super) problems: Problems,
    pub(super) random: Random,
    pub(super) clock: Clock,
}

impl Review {
    /// Runs until it is dropped. `is_origin` is true if the node was started with the hold.
    pub(super) async fn run(self, is_origin: bool) {
        loop {
            self.hold.wait_for(true).await;
            let tasks = async {
                tokio::join!(biased; self.report_hold(is_origin), self.review_disks(), self.review_store());
            };
            tokio::select! {
                biased;
                () = self.hold.wait_for(false) => log::info!("the hold on deletion is lifted"),
                () = tasks => {}
            }
        }
    }

    /// Reports the facts about the hold that the metadata does not show.
    async fn report_hold(&self, is_origin: bool) {
        let problem = |severity, subject, message, advice| {
            Problem::new(severity, Kind::DeletionHold, message, advice).about(subject)
        };
        let mut overdue = self.problems.alarm();
        let message = "deletion has been on hold for more than a day".to_owned();
        let advice = "run `milena cluster hold --lift` before the disks fill up";
        overdue.raise_after(
            OVERDUE_AFTER,
            problem(Severity::Warning, "age", message, advice),
        );
        let mut setting = self.problems.alarm();
        loop {
            let message = format!("it was started with {HOLD}=true");
            let advice =
                "make sure that the setting is removed, or the next start sets the hold again";
            if stored(&self.image.load()).is_none() {
                let message =
                    format!("its configuration has {HOLD}=true, but the cluster has no hold");
                let advice = "run `milena cluster hold`, with `--set` or `--lift`";
                // The published image can lag behind the hold.
                setting.raise_after(
                    2 * INTERVAL,
                    problem(Severity::Warning, "setting", message, advice),
                );
            } else {
                setting
                    .set(is_origin.then(|| problem(Severity::Notice, "setting", message, advice)));
            }
            sleep(INTERVAL).await;
        }
    }

    async fn review_disks(&self) {
        let mut report = Report::new(&self.problems);
        let reviewed = Arc::new(ArcSwapOption::empty());
        self.report_while_outdated(Arc::downgrade(&reviewed));
        loop {
            let image = self.image.load_full();
            sleep(APPLY_TIME).await;
            let started = Instant::now();
            let findings = self.check_disks(Arc::clone(&image)).await;
            report.update(
                findings.unwrap_or_else(|error| unchecked(format!("its log directories: {error}"))),
            );
            reviewed.store(Some(image));
            sleep((started.elapsed() * IDLE_FACTOR).clamp(INTERVAL / 2, PAUSE_MAX)).await;
        }
    }

    /// Makes every health check compare the metadata with that of the last complete round.
    fn report_while_outdated(&self, reviewed: Weak<ArcSwapOption<Image>>) {
        let current = Arc::clone(&self.image);
        self.problems.add_check("hold review", move || {
            let is_outdated = reviewed.upgrade().is_some_and(|reviewed| {
                let reviewed = reviewed.load_full();
                reviewed.is_none_or(|it| !has_same_findings(&it, &current.load()))
            });
            let problem =
                || findings::problem(Finding::Unchecked, &["the current topics and settings"]);
            Vec::from_iter(is_outdated.then(problem))
        });
    }

    async fn check_disks(&self, image: Arc<Image>) -> Result<Findings, StorageError> {
        let node = self.node;
        let mut findings = Findings::new();
        if !image.brokers.contains_key(&node) {
            return Ok(findings);
        }
        findings.extend(deleted_topics(&image, self.clock.wall()));
        // A client may have created a missing topic again, on other brokers.
        self.dirs.set_strays_aside(&image, node, &*self.random);
        let strays = self.dirs.strays_with_records(&image).await?;
        findings.extend(strays.into_iter().map(|path| (Finding::StrayRecords, path)));
        for dir in self.dirs.all().iter().filter(|it| !it.device.is_offline()) {
            for logs in dir.logs.list().chunks(LOGS_PER_JOB) {
                let logs = logs.to_vec();
                let image = Arc::clone(&image);
                // The round must not depend on a hold that is lifted and set again meanwhile.
                let facts = NodeFacts {
                    is_held: true,
                    ..self.hold.facts(self.clock)
                };
                let check = move || {
                    let found = logs.iter().filter_map(|(name, log)| {
                        Some((
                            check_log(&image, node, name, log, facts)?,
                            name.topic.to_string(),
                        ))
                    });
                    Ok(Vec::from_iter(found))
                };
                findings.extend(dir.device.run(check).await?);
            }
        }
        Ok(findings)
    }

    async fn review_store(&self) {
        let Some(tier) = &self.tier else {
            return;
        };
        let is_responsible = || {
            self.image
                .load()
                .alive_brokers()
                .next()
                .is_some_and(|it| it.id == self.node)
        };
        let mut report = Report::new(&self.problems);
        let mut listing: Option<(Instant, Vec<(TopicId, i32)>)> = None;
        loop {
            if !is_responsible() {
                listing = None;
                report.update(Findings::new());
            } else if let Some((_, partitions)) = listing
                .as_ref()
                .filter(|it| it.0.elapsed() < LISTING_INTERVAL)
            {
                report.update(unknown_objects(&self.image.load(), partitions));
            } else {
                if listing.is_none() {
                    report.update([(Finding::UnlistedStore, "the object store".to_owned())].into());
                }
                listing = stored_partitions(tier)
                    .await
                    .ok()
                    .map(|it| (Instant::now(), it));
                if listing.is_some() {
                    continue;
                }
            }
            sleep(INTERVAL).await;
        }
    }
}

/// Whether the reviewed topics that still exist have the same settings, partitions and leaders. A
/// topic that was created since has no records from before the hold, unless the review has reported
/// them as strays or unknown objects.
fn has_same_findings(reviewed: &Image, current: &Image) -> bool {
    let epoch = |partition: &PartitionImage| partition.leader_epoch;
    let is_shared = |(resource, _): &(&ConfigResource, _)| resource.kind != ResourceKind::Topic;
    let [then, now] = [reviewed, current].map(|image| image.configs.iter().filter(is_shared));
    then.eq(now)
        && reviewed.topics.iter().all(|(id, then)| {
            current.topics.get(id).is_none_or(|now| {
                let epochs = then.partitions.iter().map(epoch);
                let kind = ResourceKind::Topic;
                epochs.eq(now.partitions.iter().map(epoch))
                    && reviewed.config(kind, &then.name) == current.config(kind, &now.name)
            })
        })
}

fn deleted_topics(image: &Image, now: Timestamp) -> impl Iterator<Item = (Finding, String)> {
    image.deleted.oldest_first().map(move |retained| {
        let finding = if retained.retention.expires_at <= now {
            Finding::ExpiredTopics
        } else {
            Finding::DeletedTopics
        };
        (finding, retained.topic.name.to_string())
    })
}

/// Returns what lifting the hold would do to a log. Blocks.
fn check_log(
    image: &Image,
    node: BrokerId,
    name: &TopicPartition,
    log: &OpenLog,
    facts: NodeFacts,
) -> Option<Finding> {
    let starts = |cause| starts_after_hold(cause, facts);
    let is_protected = is_protected(image, &name.topic);
    let is_mirrored =
        leads_mirror(image, node, name) && starts(Cause::SourceStart { is_protected });
    if is_mirrored && log.gauges.is_behind_source_start() {
        return Some(Finding::SourceDeletion);
    }
    // Any replica can be the leader by then, and every gap is checked in the end.
    let leads = true;
    let has_limits = starts(Cause::Size { leads }) || starts(Cause::Age { leads });
    let compaction = Cause::Compaction {
        is_internal: is_internal(&name.topic),
        has_unchecked_gaps: false,
    };
    let mut is_due = log.reader.exceeds_retention(&log.config, facts.wall).ok();
    if is_tiered(image, &name.topic) {
        if image.topic(&name.topic)?.partition(name.partition)?.leader != node {
            return None;
        }
        // The leader's own check leaves out the active segment.
        is_due = is_due
            .zip(log.gauges.is_tier_retention_due())
            .map(|(local, whole)| local || whole);
    }
    // The policy of the registry's topic is fixed, so it needs no decision.
    let is_compacted =
        log.config.compacts && starts(compaction) && !is_owned_by_registry(image, &name.topic);
    match is_due.map(|is_due| is_due && has_limits) {
        None => Some(Finding::Unchecked),
        Some(true) => Some(Finding::Retention),
        Some(false) if is_mirrored => Some(Finding::Mirrored),
        Some(false) => is_compacted.then_some(Finding::Compaction),
    }
}

/// Whether this node leads a mirror partition.
fn leads_mirror(image: &Image, node: BrokerId, name: &TopicPartition) -> bool {
    image.topic(&name.topic).is_some_and(|topic| {
        image.is_mirrored(&topic.id)
            && topic
                .partition(name.partition)
                .is_some_and(|it| it.leader == node)
    })
}

/// Lists the partitions that have segments in the store.
async fn stored_partitions(tier: &Tier) -> Result<Vec<(TopicId, i32)>, TierError> {
    if tier.owner().await?.is_none() {
        return Err(TierError::MarkerLost {
            store: tier.location(),
        });
    }
    let mut partitions = Vec::new();
    for id in tier.topic_ids().await? {
        partitions.extend(
            tier.partitions(id)
                .await?
                .into_iter()
                .map(|index| (id, index)),
        );
    }
    Ok(partitions)
}

fn unknown_objects(image: &Image, partitions: &[(TopicId, i32)]) -> Findings {
    let mut findings = Findings::new();
    for (id, index) in partitions {
        let prefix = match image.topic_by_id(id) {
            Some(topic) if topic.partition(*index).is_none() => {
                format!("topics/{id}/{index}/ ({}-{index})", topic.name)
            }
            None if !image.keeps_topic(id) && !image.remote_deletions.contains(id) => {
                format!("topics/{id}/")
            }
            _ => continue,
        };
        findings.insert((Finding::UnknownObjects, prefix));
    }
    findings
}
