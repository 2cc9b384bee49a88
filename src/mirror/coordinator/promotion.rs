//! Runs the planned promotions: collects the facts for their [state machines](crate::promotion), and
//! performs their steps. It also watches the source after a promotion.
//!
//! Invariant: the topics of one promotion are sealed together.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::groups::has_members;
use super::{Coordinator, Notes, copying};
use crate::board::Board;
use crate::node::{changed, some_of};
use crate::promotion::{FinalCopy, GroupFacts, PartitionFacts, Promotion, Step, Survey, Waiting};
use crate::settings::COPIES_TRANSACTIONS;
use crate::source::{Bound, Offsets, SourceView, known_bounds};
use crate::status::{Note, is_intact};
use crate::{MirrorError, transactions};
use milena_metadata::Image;
use milena_metadata::controller::MirrorChange;
use milena_metadata::mirrors::{TransactionOutcome, is_seamless, pattern};
use milena_patterns::topic_pattern::TopicPattern;
use milena_wire::CollectTree as _;
use milena_wire::model::mirror::{PartitionState, TopicMode};
use milena_wire::model::{TopicPartition, is_internal, shown};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

impl From<MirrorError> for Waiting {
    fn from(error: MirrorError) -> Waiting {
        Waiting::Incomplete(error.to_string())
    }
}

impl Coordinator {
    pub(super) async fn promote(&self, board: &Board) {
        let mut images = self.node.parts.images.clone();
        let mut running: BTreeMap<String, Promotion> = BTreeMap::new();
        loop {
            let image = Arc::clone(&images.borrow_and_update());
            let promotions = &self.definition(&image).promotions;
            running.retain(|topics, _| promotions.contains(topics));
            let mut notes = Vec::new();
            for topics in promotions {
                let new = || Promotion::new(self.source.settings.quiet);
                let promotion = running.entry(topics.clone()).or_insert_with(new);
                if let Err(reason) = self.advance(topics, promotion).await {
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

    /// Performs the steps of a promotion until it waits, or its topics are sealed.
    async fn advance(&self, topics: &str, promotion: &mut Promotion) -> Result<(), Waiting> {
        let pattern = pattern(topics).map_err(MirrorError::from)?;
        let mut outcomes = Vec::new();
        loop {
            let image = self.node.image();
            let Some(survey) = self.survey(&image, &pattern).await else {
                return Ok(());
            };
            match promotion.handle_survey(&survey, self.node.parts.outside.clock.now())? {
                Step::Copy(ends) => {
                    outcomes = self.read_outcomes(&image, &ends).await?;
                    promotion.handle_final_copy(&self.final_copy(&pattern, &ends).await?)?;
                }
                Step::Seal(ends) => return Ok(self.seal(&image, topics, ends, outcomes).await?),
            }
        }
    }

    /// Observes the partitions of a promotion. Returns `None` if all are sealed.
    async fn survey(&self, image: &Image, pattern: &TopicPattern) -> Option<Survey> {
        let covered = self.followed(image).filter(|(topic, origin)| {
            origin.mode == TopicMode::Promoting && pattern.matches(&topic.name)
        });
        let covered: Vec<_> = covered.collect();
        let keys = covered.iter().flat_map(|(topic, _)| copying(topic));
        let keys = Some(keys.collect::<Vec<_>>()).filter(|keys| !keys.is_empty())?;
        let view = self.view_of_followed(image).await;
        // Without its metadata, each request to the source would wait for its own timeout.
        let asked = if view.is_ok() { &keys[..] } else { &[] };
        let source = &self.source.admin;
        let (ends, end_error) = known_bounds(source, asked, Bound::End).await;
        let (stable_ends, stable_error) = known_bounds(source, asked, Bound::StableEnd).await;
        let (local_ends, local_error) = known_bounds(&self.node.admin, asked, Bound::End).await;
        let reports = (self.node.reports)().await;
        let mut partitions = BTreeMap::new();
        for (topic, origin) in covered {
            let is_in_source = view.as_ref().ok().map(|view| {
                let found = view.topic(&topic.name, origin.source_id);
                found.is_some_and(|found| found.leaders.len() == topic.partitions.len())
            });
            for key in copying(topic) {
                let partition = topic.partition(key.partition)?;
                let leader = (partition.leader, (topic.id, key.partition));
                let facts = PartitionFacts {
                    is_copying: partition.mirror.as_ref()?.state == PartitionState::Copying,
                    is_in_source,
                    source_end: ends.get(&key).copied(),
                    source_stable_end: stable_ends.get(&key).copied(),
                    local_end: local_ends.get(&key).copied(),
                    is_intact: is_intact(&reports, &self.mirror, leader),
                };
                partitions.insert(key, facts);
            }
        }
        let failure = view
            .err()
            .or(end_error.or(stable_error).map(MirrorError::Source))
            .or(local_error.map(MirrorError::Local));
        Some(Survey {
            partitions,
            failure: failure.map(|error| error.to_string()),
        })
    }

    /// Copies the topics, the offsets, the schemas, the ACLs and the quotas once more.
    async fn final_copy(
        &self,
        pattern: &TopicPattern,
        ends: &Offsets,
    ) -> Result<FinalCopy, MirrorError> {
        let omitted = self.follow_topics().await?;
        let failed_topics = omitted.failed_topics().filter(|name| pattern.matches(name));
        let groups = self.copy_groups(true).await?.into_iter().map(|group| {
            let positions = group.partitions.iter();
            let lags = positions
                .filter_map(|(key, position)| Some(*ends.get(key)? - position.source.offset));
            GroupFacts {
                id: group.id().to_owned(),
                difference: group.difference(|key| ends.contains_key(key)),
                has_members_in_source: has_members(&group.listing),
                lag: lags.max().unwrap_or(0),
            }
        });
        let notes = [self.follow_schemas().await?, self.follow_access().await?].concat();
        Ok(FinalCopy {
            failed_topics: failed_topics.map(str::to_owned).collect(),
            groups: groups.collect(),
            rejection: notes.into_iter().next().map(|note| note.text),
        })
    }

    /// Returns the outcomes of the transactions whose records are all copied once the partitions
    /// have these ends.
    async fn read_outcomes(
        &self,
        image: &Image,
        ends: &Offsets,
    ) -> Result<Vec<TransactionOutcome>, MirrorError> {
        if !is_seamless(image) || !self.source.settings.copies_transactions {
            return Ok(Vec::new());
        }
        let view = self.source.view(None).await?;
        let beyond = self.beyond_promotion(image, &view).await;
        let uncopied = view.partitions().filter(|key| {
            !is_internal(&key.topic) && !ends.contains_key(key) && beyond.get(key) != Some(&0)
        });
        let uncopied: Vec<_> = uncopied.collect();
        let promoted: Vec<_> = ends.keys().cloned().collect();
        let outcomes = transactions::outcomes(&self.source.admin, &promoted, &uncopied).await;
        outcomes.map_err(|error| {
            MirrorError::Incomplete(format!(
                "the outcomes of the source's transactions cannot be read: {}; {COPIES_TRANSACTIONS}=false skips them",
                shown(error)
            ))
        })
    }

    async fn seal(
        &self,
        image: &Image,
        topics: &str,
        ends: Offsets,
        outcomes: Vec<TransactionOutcome>,
    ) -> Result<(), MirrorError> {
        if !outcomes.is_empty() {
            let change = MirrorChange::KeepOutcomes(outcomes);
            self.node.change(&self.mirror, change).await?;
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

    /// Reports records that the source has beyond a promotion. It may be unreachable by now.
    pub(super) async fn watch_promoted(&self) -> Notes {
        let image = self.node.image();
        let promoted = self.promoted(&image).into_keys();
        let names: BTreeSet<_> = promoted.map(|key| key.topic.to_string()).collect_tree();
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let Ok(view) = self.source.view(Some(Vec::from_iter(names))).await else {
            return Ok(Vec::new());
        };
        let mut ahead = self.beyond_promotion(&image, &view).await;
        ahead.retain(|_, offsets| *offsets > 0);
        let offsets = ahead
            .values()
            .fold(0, |sum: i64, offsets| sum.saturating_add(*offsets));
        let text = format!(
            "the source has {offsets} offsets beyond the promotion of {}; stop its producers, copy those records, and delete the mirror",
            some_of(ahead.keys())
        );
        Ok(Vec::from_iter((offsets > 0).then(|| Note::problem(text))))
    }

    /// Returns how many offsets the source has beyond each promoted partition that responds.
    async fn beyond_promotion(
        &self,
        image: &Image,
        view: &SourceView,
    ) -> BTreeMap<TopicPartition, i64> {
        let promoted = self.promoted(image);
        let is_same = |key: &&TopicPartition| {
            let origin = image
                .topic(&key.topic)
                .and_then(|topic| image.mirrors.topics.get(&topic.id));
            origin.is_some_and(|origin| view.topic(&key.topic, origin.source_id).is_some())
        };
        let partitions: Vec<_> = promoted.keys().filter(is_same).cloned().collect();
        let (ends, _) = known_bounds(&self.source.admin, &partitions, Bound::End).await;
        let beyond = promoted
            .into_iter()
            .filter_map(|(key, copied)| Some((key.clone(), *ends.get(&key)? - copied)));
        beyond.collect_tree()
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
