//! Decides when a planned promotion loses nothing, and watches the source afterwards.
//!
//! Invariant: the topics of one promotion are sealed together. By then their source has been idle
//! for the quiet time and has no open transaction, and all records, offsets and schemas are copied.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::groups::has_members;
use super::{Coordinator, Notes, copying};
use crate::MirrorError;
use crate::board::Board;
use crate::node::{changed, some_of};
use crate::source::{Bound, Offsets, bounds};
use crate::status::Note;
use milena_metadata::controller::MirrorChange;
use milena_metadata::mirrors::{MirrorTopic, pattern};
use milena_metadata::{Image, TopicImage};
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::mirror::{PartitionState, TopicMode};
use milena_wire::model::{TopicPartition, shown};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The source's end offsets, and since when it has had them.
type Quiet = Option<(Offsets, Instant)>;

/// What a promotion waits for.
#[derive(Debug, thiserror::Error)]
enum Waiting {
    #[error("the source still receives records in {0}; stop their producers")]
    Producers(String),
    #[error("the source must stay idle for mirror.promotion.quiet.ms")]
    Quiet,
    #[error("records of {0} are not copied yet")]
    Records(String),
    #[error(
        "a transaction is open in {0}; it ends with its producer's transaction.timeout.ms, unless it hangs in the source"
    )]
    Transactions(String),
    #[error("{0} cannot follow the source; --describe says why")]
    Topics(String),
    #[error(
        "{0} is damaged here; unless a replica repairs it, delete the topic, which the mirror then copies again"
    )]
    Damage(String),
    #[error(
        "`milena cluster health` lists only the first damaged partitions, so these topics may be damaged too; repair the listed ones first"
    )]
    UnlistedDamage,
    #[error("the group {0} still consumes in the source, and has not reached the end")]
    Consumers(String),
    #[error("the offsets of the group {0} are not copied: {1}")]
    Offsets(String, String),
    #[error("{0}")]
    Failed(#[from] MirrorError),
}

/// Names the partitions whose offset in `found` is not acceptable beside that in `ends`.
fn differing(ends: &Offsets, found: &Offsets, is_acceptable: fn(i64) -> bool) -> Option<String> {
    let is_wrong = |key: &&TopicPartition| {
        found
            .get(*key)
            .zip(ends.get(*key))
            .is_none_or(|(found, end)| !is_acceptable(*found - *end))
    };
    Some(some_of(ends.keys().filter(is_wrong))).filter(|names| !names.is_empty())
}

/// Requires that no leader of these partitions has known damage, which the source can still replace.
fn exclude_damage(problems: &[Problem], partitions: &[TopicPartition]) -> Result<(), Waiting> {
    let is_damage = |it: &&Problem| it.is(Kind::LogDamaged) && it.severity == Severity::Critical;
    let lists = || problems.iter().filter(is_damage).map(|it| &it.partitions);
    let is_covered = |name: &&String| partitions.iter().any(|it| it.to_string() == **name);
    if let Some(name) = lists().flatten().find(is_covered) {
        return Err(Waiting::Damage(name.clone()));
    }
    if lists().any(|names| names.len() >= Problem::PARTITIONS_MAX) {
        return Err(Waiting::UnlistedDamage);
    }
    Ok(())
}

impl Coordinator {
    pub(super) async fn promote(&self, board: &Board) {
        let mut images = self.node.parts.images.clone();
        let mut quiet: BTreeMap<String, Quiet> = BTreeMap::new();
        loop {
            let image = Arc::clone(&images.borrow_and_update());
            let promotions = &self.definition(&image).promotions;
            quiet.retain(|topics, _| promotions.contains(topics));
            let mut notes = Vec::new();
            for topics in promotions {
                let attempt = self.try_to_seal(topics, quiet.entry(topics.clone()).or_default());
                if let Err(reason) = attempt.await {
                    notes.push(Note::remark(format!(
                        "the promotion of {} waits: {reason}",
                        shown(topics)
                    )));
                }
            }
            board.set_notes("promotions", notes);
            if promotions.is_empty() {
                changed(&mut images).await;
            } else {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    async fn try_to_seal(&self, topics: &str, quiet: &mut Quiet) -> Result<(), Waiting> {
        let image = self.node.image();
        let pattern = pattern(topics).map_err(MirrorError::from)?;
        let covered = self.followed(&image).filter(|(topic, origin)| {
            origin.mode == TopicMode::Promoting && pattern.matches(&topic.name)
        });
        let covered: Vec<_> = covered.collect();
        let partitions: Vec<_> = covered
            .iter()
            .flat_map(|(topic, _)| copying(topic))
            .collect();
        if partitions.is_empty() {
            return Ok(());
        }
        let is_stuck = |topic: &TopicImage| {
            let mut states = topic
                .partitions
                .iter()
                .filter_map(|it| Some(&it.mirror.as_ref()?.state));
            states.any(|it| it.is_copy() && *it != PartitionState::Copying)
        };
        if let Some((topic, _)) = covered.iter().find(|(topic, _)| is_stuck(topic)) {
            return Err(Waiting::Topics(topic.name.to_string()));
        }
        let ends = self.drained_ends(&partitions, quiet).await;
        if matches!(ends, Err(Waiting::Failed(_))) {
            self.check_topics(&image, &covered).await?;
        }
        let ends = ends?;
        let omitted = self.follow_topics().await?;
        if let Some(topic) = omitted
            .failed
            .values()
            .flatten()
            .find(|it| pattern.matches(it))
        {
            return Err(Waiting::Topics(shown(topic).to_string()));
        }
        let health = self.node.admin.cluster_health().await;
        exclude_damage(&health.map_err(MirrorError::Local)?.problems, &partitions)?;
        self.copy_for_promotion(&ends).await?;
        self.check_topics(&image, &covered).await?;
        let last = bounds(&self.source.admin, &partitions, Bound::End).await;
        if let Some(names) = differing(&ends, &last.map_err(MirrorError::Source)?, |it| it == 0) {
            return Err(Waiting::Producers(names));
        }
        let ends = ends
            .into_iter()
            .filter_map(|(key, end)| Some((image.topic(&key.topic)?.id, key.partition, end)));
        let change = MirrorChange::Seal {
            topics: topics.to_owned(),
            ends: ends.collect(),
        };
        self.node.change(&self.mirror, change).await?;
        log::info!(
            "the mirror {} has copied all of {}, which now become writable",
            self.mirror,
            shown(topics)
        );
        Ok(())
    }

    /// Requires that the source still has these topics, and no further partitions.
    async fn check_topics(
        &self,
        image: &Image,
        topics: &[(&Arc<TopicImage>, &MirrorTopic)],
    ) -> Result<(), Waiting> {
        let view = self.view_of_followed(image).await?;
        let changed = topics.iter().find(|(topic, origin)| {
            let found = view.topic(&topic.name, origin.source_id);
            found.is_none_or(|it| it.leaders.len() != topic.partitions.len())
        });
        changed.map_or(Ok(()), |(topic, _)| {
            Err(Waiting::Topics(topic.name.to_string()))
        })
    }

    /// Returns the source's end offsets once they are final and committed here.
    async fn drained_ends(
        &self,
        partitions: &[TopicPartition],
        quiet: &mut Quiet,
    ) -> Result<Offsets, Waiting> {
        let in_source = async |bound| {
            bounds(&self.source.admin, partitions, bound)
                .await
                .map_err(MirrorError::Source)
        };
        let ends = in_source(Bound::End).await?;
        let (earlier, since) = quiet.get_or_insert_with(|| (ends.clone(), Instant::now()));
        let has_been_quiet = since.elapsed() >= self.source.settings.quiet;
        if let Some(names) = differing(&ends, earlier, |it| it == 0) {
            *quiet = Some((ends, Instant::now()));
            return Err(Waiting::Producers(names));
        }
        if let Some(names) = differing(&ends, &in_source(Bound::StableEnd).await?, |it| it >= 0) {
            return Err(Waiting::Transactions(names));
        }
        if !has_been_quiet {
            return Err(Waiting::Quiet);
        }
        let local = bounds(&self.node.admin, partitions, Bound::End).await;
        match differing(&ends, &local.map_err(MirrorError::Local)?, |it| it >= 0) {
            Some(names) => Err(Waiting::Records(names)),
            None => Ok(ends),
        }
    }

    /// Copies the offsets, the schemas, the ACLs and the quotas once more.
    async fn copy_for_promotion(&self, ends: &Offsets) -> Result<(), Waiting> {
        for group in self.copy_groups(true).await? {
            let name = || shown(group.id()).to_string();
            if let Some(reason) = group.difference(|key| ends.contains_key(key)) {
                return Err(Waiting::Offsets(name(), reason));
            }
            let positions = group.partitions.iter();
            let mut lags =
                positions.filter_map(|(key, it)| Some(*ends.get(key)? - it.source.offset));
            // The last offset can be that of a marker, which a consumer need not commit.
            if has_members(&group.listing) && lags.any(|lag| lag > 1) {
                return Err(Waiting::Consumers(name()));
            }
        }
        let notes = [self.follow_schemas().await?, self.follow_access().await?].concat();
        match notes.into_iter().next() {
            Some(note) => Err(MirrorError::Incomplete(note.text).into()),
            None => Ok(()),
        }
    }

    /// Reports records that the source has beyond a promotion. It may be unreachable by now.
    pub(super) async fn watch_promoted(&self) -> Notes {
        let image = self.node.image();
        let promoted = self.promoted(&image);
        let mut names: Vec<_> = promoted.keys().map(|it| it.topic.to_string()).collect();
        names.dedup();
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let Ok(view) = self.source.view(Some(names)).await else {
            return Ok(Vec::new());
        };
        let is_same = |key: &&TopicPartition| {
            let origin = image
                .topic(&key.topic)
                .and_then(|it| image.mirrors.topics.get(&it.id));
            origin.is_some_and(|it| view.topic(&key.topic, it.source_id).is_some())
        };
        let partitions: Vec<_> = promoted.keys().filter(is_same).cloned().collect();
        let (ends, _) =
            crate::source::known_bounds(&self.source.admin, &partitions, Bound::End).await;
        let ahead = ends
            .iter()
            .filter_map(|(key, end)| Some((key, *end - *promoted.get(key)?)));
        let ahead: Vec<_> = ahead.filter(|(_, offsets)| *offsets > 0).collect();
        let offsets = ahead
            .iter()
            .fold(0, |sum: i64, (_, offsets)| sum.saturating_add(*offsets));
        let text = format!(
            "the source has {offsets} offsets beyond the promotion of {}; stop its producers, copy those records, and delete the mirror",
            some_of(ahead.iter().map(|(key, _)| key))
        );
        Ok(Vec::from_iter((offsets > 0).then(|| Note::problem(text))))
    }

    /// Returns the end of the copied records in each promoted partition.
    fn promoted(&self, image: &Image) -> Offsets {
        let mut ends = Offsets::new();
        for (topic, _) in image.mirror_topics(&self.mirror) {
            for (index, partition) in (0..).zip(&topic.partitions) {
                if let Some(PartitionState::Promoted(it)) =
                    partition.mirror.as_ref().map(|it| &it.state)
                {
                    ends.insert(TopicPartition::new(Arc::clone(&topic.name), index), it.end);
                }
            }
        }
        ends
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_list_of_damaged_partitions_may_omit_a_promoted_one() {
        let check = |count| {
            let mut problem = Problem::new(Severity::Critical, Kind::LogDamaged, String::new(), "");
            problem.partitions = (0..count).map(|it| format!("other-{it}")).collect();
            exclude_damage(&[problem], &[TopicPartition::new("letters", 0)])
        };
        assert!(check(Problem::PARTITIONS_MAX - 1).is_ok());
        assert!(matches!(
            check(Problem::PARTITIONS_MAX),
            Err(Waiting::UnlistedDamage)
        ));
    }
}
