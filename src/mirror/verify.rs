//! Compares a mirror with its source through the Kafka protocol, as any client sees both.
//!
//! It takes the source's end offsets and group offsets first, and then waits for the mirror to reach
//! them, so both clusters may be in use. Invariant: what could not be compared is never called equal.

mod records;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt as _;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use self::records::{Comparison, Reader};
use crate::coordinator::{has_had_members, has_members, list_groups, read_offsets};
use crate::source::{Bound, Offsets, bounds};
use crate::{MirrorError, Source, schemas};
use milena_client::{Admin, ConfigResource, ConfigResourceType, Each, OffsetAndMetadata};
use milena_metadata::mirrors::pattern;
use milena_wire::CollectTree as _;
use milena_wire::model::mirror::{
    Fate, Inventory, MirrorStatus, Operation, PartitionState, TopicMode, TopicStatus,
};
use milena_wire::model::{Offset, TopicPartition, shown};

const PARTITIONS_AT_ONCE: usize = 8;
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The result of a comparison.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Verdict {
    pub topics: usize,
    pub partitions: usize,
    /// The records and markers that both clusters have.
    pub records: u64,
    /// The records that only one has, because the other has compacted them.
    pub compacted: u64,
    /// The offsets that only one has, because the other has deleted them by retention.
    pub expired: u64,
    pub groups: usize,
    /// What is wrong.
    pub differences: Vec<String>,
    /// What could not be compared, or is not copied yet.
    pub unknown: Vec<String>,
    /// What the source has. The items that are left behind count as differences.
    pub inventory: Option<Inventory>,
}

/// The settings of a topic that explain missing records.
#[derive(Clone, Copy, Default)]
struct Cleanup {
    is_compacted: bool,
    /// The age from which records may have been deleted. It is zero with a limit on the size.
    expiry_ms: Option<i64>,
}

struct Verifier<'a> {
    source: &'a Source,
    local: &'a Admin,
    mirror: &'a MirrorStatus,
    deadline: Instant,
    /// The end of the copied records in each promoted partition.
    promoted: Offsets,
}

/// Compares the topics that match a pattern. The mirror has `patience` to catch up.
///
/// # Errors
/// If a cluster cannot be read at all.
pub fn run<'a>(
    source: &'a Source,
    local: &'a Admin,
    mirror: &'a MirrorStatus,
    topics: &'a str,
    patience: Duration,
) -> milena_net::LocalBoxFuture<'a, Result<Verdict, MirrorError>> {
    let promoted = mirror.topics.iter().flat_map(|topic| {
        (0..)
            .zip(&topic.partitions)
            .filter_map(|(index, it)| match &it.state {
                PartitionState::Promoted(it) => {
                    Some((TopicPartition::new(&*topic.name, index), it.end))
                }
                _ => None,
            })
    });
    let verifier = Verifier {
        source,
        local,
        mirror,
        deadline: Instant::now() + patience,
        promoted: promoted.collect_tree(),
    };
    Box::pin(async move { verifier.verify(topics).await })
}

impl Verifier<'_> {
    async fn verify(&self, pattern: &str) -> Result<Verdict, MirrorError> {
        let mut verdict = Verdict::default();
        let topics = self.compare_topics(pattern, &mut verdict).await?;
        let partitions = topics.iter().flat_map(|topic| {
            (0..)
                .zip(&topic.partitions)
                .map(|(index, _)| TopicPartition::new(&*topic.name, index))
        });
        let partitions: Vec<_> = partitions.collect();
        verdict.topics = topics.len();
        verdict.partitions = partitions.len();
        let source_ends = bounds(&self.source.admin, &partitions, Bound::End).await;
        let source_ends = source_ends.map_err(MirrorError::Source)?;
        self.compare_groups(&source_ends, &mut verdict).await?;
        let local_ends = self.wait_for(&source_ends).await?;
        let cleanups = self.cleanups(&topics).await?;
        let comparisons = futures_util::stream::iter(&partitions).map(|key| {
            let cleanup = cleanups.get(&*key.topic).copied().unwrap_or_default();
            let ends =
                [&source_ends, &local_ends].map(|it| it.get(key).copied().unwrap_or_default());
            async move { (key, self.compare_partition(key, ends, cleanup).await) }
        });
        let mut comparisons = comparisons.buffered(PARTITIONS_AT_ONCE);
        while let Some((key, compared)) = comparisons.next().await {
            match compared {
                Ok(part) => verdict.add(key, part),
                Err(error) => verdict.unknown.push(format!("{key}: {error}")),
            }
        }
        self.take_inventory(pattern, &mut verdict).await;
        match schemas::compare(self.source, self.local).await {
            Ok((0, _)) => {}
            Ok((missing, _)) if self.mirror.is_holding_registry => verdict
                .unknown
                .push(format!("{missing} schema versions are not copied yet")),
            Ok((missing, _)) => verdict
                .differences
                .push(format!("{missing} schema versions are missing")),
            Err(error) => verdict.unknown.push(error.to_string()),
        }
        Ok(verdict)
    }

    async fn take_inventory(&self, topics: &str, verdict: &mut Verdict) {
        let operation = Operation::TakeInventory {
            mirror: self.mirror.name.clone(),
            topics: topics.to_owned(),
        };
        match self.local.mirror(operation).await {
            Ok(response) => verdict.inventory = response.inventory,
            Err(error) => verdict.unknown.push(format!(
                "what is left behind, because the brokers took no inventory: {error}"
            )),
        }
        if let Some(inventory) = &verdict.inventory {
            let left = inventory.with_fate(Fate::LeftBehind);
            verdict.differences.extend(left.map(ToString::to_string));
            verdict.unknown.extend_from_slice(&inventory.unknown);
        }
    }

    /// Returns the mirror's topics that can be compared.
    async fn compare_topics(
        &self,
        topics: &str,
        verdict: &mut Verdict,
    ) -> Result<Vec<&TopicStatus>, MirrorError> {
        let pattern = pattern(topics)?;
        let view = self.source.view(None).await?;
        let mirrored = || {
            self.mirror
                .topics
                .iter()
                .filter(|it| pattern.matches(&it.name))
        };
        let mut comparable = Vec::new();
        for topic in mirrored() {
            let name = &topic.name;
            let own = topic.partitions.len();
            match view.topic(name, topic.source_id).map(|it| it.leaders.len()) {
                None => verdict
                    .unknown
                    .push(format!("{name} is no longer in the source")),
                Some(count) if count != own => {
                    verdict.differences.push(format!(
                        "{name} has {count} partitions in the source, and {own} here"
                    ));
                }
                Some(_) => comparable.push(topic),
            }
        }
        if mirrored().next().is_none() {
            verdict.unknown.push(format!(
                "the mirror has no topic that matches {}",
                shown(topics)
            ));
        }
        Ok(comparable)
    }

    /// Returns the local ends once they have reached the source's, or at the deadline.
    async fn wait_for(&self, source_ends: &Offsets) -> Result<Offsets, MirrorError> {
        let partitions: Vec<_> = source_ends.keys().cloned().collect();
        loop {
            let ends = bounds(self.local, &partitions, Bound::End).await;
            let ends = ends.map_err(MirrorError::Local)?;
            let is_behind =
                |(key, end)| ends.get(key) < Some(end) && !self.promoted.contains_key(key);
            if !source_ends.iter().any(is_behind) || Instant::now() >= self.deadline {
                return Ok(ends);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns how each topic may have lost records in one of the clusters.
    async fn cleanups(
        &self,
        topics: &[&TopicStatus],
    ) -> Result<BTreeMap<String, Cleanup>, MirrorError> {
        let mut cleanups: BTreeMap<String, Cleanup> = BTreeMap::new();
        let resources = || {
            topics
                .iter()
                .map(|it| ConfigResource::new(ConfigResourceType::Topic, &it.name))
                .collect()
        };
        let remote = self
            .source
            .admin
            .describe_configs(resources())
            .await
            .map_err(MirrorError::Source)?;
        let local = self
            .local
            .describe_configs(resources())
            .await
            .map_err(MirrorError::Local)?;
        for (resource, entries) in remote.into_iter().chain(local) {
            let entries = entries
                .map_err(|error| MirrorError::Incomplete(format!("{}: {error}", resource.name)))?;
            let value = |key: &str| entries.iter().find(|it| it.name == key)?.value.as_deref();
            let limit = |key| value(key)?.parse().ok().filter(|it: &i64| *it >= 0);
            let policy = value("cleanup.policy").unwrap_or_default();
            let cleanup = cleanups.entry(resource.name).or_default();
            cleanup.is_compacted |= policy.contains("compact");
            let expiry_ms = limit("retention.bytes")
                .map(|_| 0)
                .or(limit("retention.ms"));
            cleanup.expiry_ms = expiry_ms.filter(|_| policy.contains("delete"));
        }
        Ok(cleanups)
    }

    async fn compare_partition(
        &self,
        key: &TopicPartition,
        [source_end, local_end]: [Offset; 2],
        cleanup: Cleanup,
    ) -> Result<Verdict, MirrorError> {
        let mut verdict = Verdict::default();
        let promoted = self.promoted.get(key).copied();
        let copied_end = promoted.unwrap_or(local_end);
        let mut source = Reader::open(&self.source.admin, key, MirrorError::Source).await?;
        let mut local = Reader::open(self.local, key, MirrorError::Local).await?;
        if copied_end < source_end {
            let missing = format!("offsets {copied_end} to {}", source_end + -1);
            match promoted {
                Some(_) => verdict
                    .differences
                    .push(format!("{missing} are only in the source")),
                None => verdict
                    .unknown
                    .push(format!("{missing} are not copied yet")),
            }
        }
        // The source's end is read again, because the mirror may have passed the earlier one.
        if copied_end > source.end {
            verdict.differences.push(format!(
                "offsets {} to {} are only here",
                source.end,
                copied_end + -1
            ));
        }
        let start = source.start.max(local.start);
        let end = copied_end.min(source.end);
        verdict.expired = (start - source.start.min(local.start)).unsigned_abs();
        // An application can delete the records of a promoted partition.
        if source.start < local.start && promoted.is_none() {
            source.seek(local.start + -1);
            let last = source
                .next()
                .await?
                .filter(|(it, _)| it.base_offset < local.start);
            let age_ms = last.map(|(it, _)| {
                self.source
                    .outside
                    .clock
                    .wall()
                    .0
                    .saturating_sub(it.max_timestamp.0)
            });
            if age_ms.is_some_and(|age| cleanup.expiry_ms.is_none_or(|expiry| age < expiry)) {
                verdict.differences.push(format!(
                    "the offsets before {} are missing, although they have not expired",
                    local.start
                ));
            }
        }
        source.seek(start);
        local.seek(start);
        let comparison = Comparison::new(start..end, cleanup.is_compacted);
        comparison.run([source, local], &mut verdict).await?;
        Ok(verdict)
    }

    fn is_paused(&self, key: &TopicPartition) -> bool {
        let mut topics = self.mirror.topics.iter();
        topics.any(|it| *it.name == *key.topic && it.mode == TopicMode::Paused)
    }

    /// Requires that no group would read a record twice, and that a group which has not moved would
    /// skip none.
    async fn compare_groups(
        &self,
        ends: &Offsets,
        verdict: &mut Verdict,
    ) -> Result<(), MirrorError> {
        let mut listed = list_groups(&self.source.admin)
            .await
            .map_err(MirrorError::Source)?;
        listed.retain(|id, _| self.source.settings.includes_group(id));
        let groups: Vec<_> = listed.values().collect();
        let in_source = async || {
            read_offsets(&self.source.admin, &groups, false)
                .await
                .map_err(MirrorError::Source)
        };
        let mut pending = BTreeMap::new();
        for (group, offsets) in in_source().await? {
            match offsets {
                Ok(mut offsets) => {
                    offsets.retain(|key, _| ends.contains_key(key));
                    pending.extend((!offsets.is_empty()).then_some((group, offsets)));
                }
                Err(error) => verdict
                    .unknown
                    .push(format!("the group {}: {error}", shown(group))),
            }
        }
        verdict.groups = pending.len();
        let partitions: Vec<_> = ends.keys().cloned().collect();
        while !pending.is_empty() {
            let is_last = Instant::now() >= self.deadline;
            let local = list_groups(self.local).await.map_err(MirrorError::Local)?;
            let mut existing = groups.clone();
            existing.retain(|it| local.contains_key(&it.group_id));
            let own = read_offsets(self.local, &existing, false)
                .await
                .map_err(MirrorError::Local)?;
            let latest = in_source().await?;
            let starts = bounds(self.local, &partitions, Bound::Start)
                .await
                .map_err(MirrorError::Local)?;
            pending.retain(|group, offsets| {
                let is_moved = self.mirror.moved_groups.contains(group)
                    || local.get(group).is_some_and(has_members);
                let may_lead = local.get(group).is_some_and(has_had_members);
                let wrong = offsets.iter().find_map(|(key, wanted)| {
                    let offset = |all: &Each<String, BTreeMap<_, OffsetAndMetadata>>| {
                        Some(all.get(group)?.as_ref().ok()?.get(key)?.offset)
                    };
                    let is_final = is_moved || self.promoted.contains_key(key);
                    let lowest = wanted.offset.min(*ends.get(key)?);
                    let highest = offset(&latest).max(starts.get(key).copied());
                    let found = offset(&own);
                    let is_right = found >= Some(lowest) && (is_final || may_lead || found <= highest);
                    let is_final = is_final || self.is_paused(key);
                    (!is_right).then_some((key, wanted.offset, found, is_final))
                });
                let Some((key, wanted, found, is_final)) = wrong else {
                    return false;
                };
                if is_final || is_last {
                    let found = found.map_or("none".to_owned(), |it| it.to_string());
                    let group = shown(group);
                    verdict.differences.push(format!("the group {group} has the offset {wanted} of {key} in the source, and {found} here"));
                }
                !is_final && !is_last
            });
            if !pending.is_empty() {
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }
}

impl Verdict {
    fn add(&mut self, key: &TopicPartition, part: Verdict) {
        let named = |text: String| format!("{key}: {text}");
        self.records += part.records;
        self.compacted += part.compacted;
        self.expired += part.expired;
        self.differences
            .extend(part.differences.into_iter().map(named));
        self.unknown.extend(part.unknown.into_iter().map(named));
    }
}
