//! The state machine of a planned promotion: decides when sealing its topics loses nothing.
//!
//! Driven by `coordinator::promotion`, which supplies what it has observed. A promotion surveys its
//! partitions, copies the offsets and schemas once more, and surveys again.
//!
//! Invariants: it seals only after two surveys around a complete final copy, in which the source had
//! the same ends. Whatever is unknown makes it wait.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::node::some_of;
use crate::source::Offsets;
use milena_wire::CollectTree as _;
use milena_wire::model::{Moment, Offset, TopicPartition, shown};

/// What was observed of one partition. `None` means that it did not respond.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PartitionFacts {
    /// Whether it is neither failed nor being realigned.
    pub(crate) is_copying: bool,
    /// Whether the source still has its topic, with the same number of partitions.
    pub(crate) is_in_source: Option<bool>,
    pub(crate) source_end: Option<Offset>,
    /// The source's last stable offset, read after its end.
    pub(crate) source_stable_end: Option<Offset>,
    /// The local high watermark.
    pub(crate) local_end: Option<Offset>,
    /// Whether its leader knows of no damage.
    pub(crate) is_intact: Option<bool>,
}

/// The partitions of a promotion at one time.
#[derive(Debug, Clone, Default)]
pub(crate) struct Survey {
    pub(crate) partitions: BTreeMap<TopicPartition, PartitionFacts>,
    /// Why an offset or the source's metadata is unknown.
    pub(crate) failure: Option<String>,
}

/// One group's offsets in the partitions of a promotion.
#[derive(Debug, Clone, Default)]
pub(crate) struct GroupFacts {
    pub(crate) id: String,
    /// How its offsets here differ from those in the source.
    pub(crate) difference: Option<String>,
    pub(crate) has_members_in_source: bool,
    /// Its largest distance from the source's end.
    pub(crate) lag: i64,
}

/// The result of copying everything but records once more.
#[derive(Debug, Clone, Default)]
pub(crate) struct FinalCopy {
    /// The topics of the promotion that cannot be created or configured.
    pub(crate) failed_topics: Vec<String>,
    pub(crate) groups: Vec<GroupFacts>,
    /// A schema, ACL or quota that was rejected.
    pub(crate) rejection: Option<String>,
}

/// What to do next, with the source's end offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// Make a [`FinalCopy`], report it, and survey again.
    Copy(Offsets),
    Seal(Offsets),
}

/// What a promotion waits for.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Waiting {
    #[error("{0} cannot follow the source; --describe says why")]
    Topics(String),
    #[error("the offsets of {0} are unknown: {1}")]
    Response(String, String),
    #[error("the source still receives records in {0}; stop their producers")]
    Producers(String),
    #[error(
        "a transaction is open in {0}; it ends with its producer's transaction.timeout.ms, unless it hangs in the source"
    )]
    Transactions(String),
    #[error("the source must stay idle for mirror.promotion.quiet.ms")]
    Quiet,
    #[error("records of {0} are not copied yet")]
    Records(String),
    #[error(
        "{0} is damaged here; unless a replica repairs it, delete the topic, which the mirror then copies again"
    )]
    Damage(String),
    #[error(
        "the leader of {0} has not confirmed that its copy is intact; it must respond, and run version 0.4 or later"
    )]
    Integrity(String),
    #[error("the group {0} still consumes in the source, and has not reached the end")]
    Consumers(String),
    #[error("the offsets of the group {0} are not copied: {1}")]
    Offsets(String, String),
    #[error("{0}")]
    Incomplete(String),
}

/// How far the last steps have come with the source's current ends.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Draining,
    Copying,
    Copied,
}

/// The promotion of the topics of one pattern.
#[derive(Debug)]
pub(crate) struct Promotion {
    quiet: Duration,
    /// The source's end offsets, and since when it has had them.
    idle: Option<(Offsets, Moment)>,
    stage: Stage,
}

impl Survey {
    /// Names the partitions for which a condition does not hold.
    fn require(&self, holds: impl Fn(&PartitionFacts) -> bool) -> Result<(), String> {
        let partitions = self.partitions.iter();
        let failing = partitions.filter(|(_, facts)| !holds(facts));
        let names = some_of(failing.map(|(key, _)| key));
        names.is_empty().then_some(()).ok_or(names)
    }

    /// Returns the source's ends, if all partitions follow the source and have responded.
    fn ends(&self) -> Result<Offsets, Waiting> {
        self.require(|facts| facts.is_copying && facts.is_in_source != Some(false))
            .map_err(Waiting::Topics)?;
        let has_responded = |facts: &PartitionFacts| {
            let offsets = [facts.source_end, facts.source_stable_end, facts.local_end];
            facts.is_in_source.is_some() && offsets.iter().all(Option::is_some)
        };
        self.require(has_responded)
            .map_err(|names| Waiting::Response(names, self.failure.clone().unwrap_or_default()))?;
        let partitions = self.partitions.iter();
        let ends = partitions.filter_map(|(key, facts)| Some((key.clone(), facts.source_end?)));
        Ok(ends.collect_tree())
    }
}

impl Promotion {
    /// The source must stay idle for the time `quiet`.
    pub(crate) fn new(quiet: Duration) -> Promotion {
        Promotion {
            quiet,
            idle: None,
            stage: Stage::Draining,
        }
    }

    pub(crate) fn handle_survey(&mut self, survey: &Survey, now: Moment) -> Result<Step, Waiting> {
        // A final copy counts only for the survey that directly follows it.
        let stage = std::mem::take(&mut self.stage);
        let ends = survey.ends()?;
        let idle_time = self.idle_time(&ends, now)?;
        survey
            .require(|facts| facts.source_stable_end >= facts.source_end)
            .map_err(Waiting::Transactions)?;
        if idle_time < self.quiet {
            return Err(Waiting::Quiet);
        }
        survey
            .require(|facts| facts.local_end >= facts.source_end)
            .map_err(Waiting::Records)?;
        survey
            .require(|facts| facts.is_intact != Some(false))
            .map_err(Waiting::Damage)?;
        survey
            .require(|facts| facts.is_intact.is_some())
            .map_err(Waiting::Integrity)?;
        assert!(
            ends.keys().eq(survey.partitions.keys()),
            "a partition would be sealed without the source's end"
        );
        if stage == Stage::Copied {
            return Ok(Step::Seal(ends));
        }
        self.stage = Stage::Copying;
        Ok(Step::Copy(ends))
    }

    /// Returns how long the source has had these ends, unless they have just changed.
    fn idle_time(&mut self, ends: &Offsets, now: Moment) -> Result<Duration, Waiting> {
        let (earlier, since) = self.idle.get_or_insert_with(|| (ends.clone(), now));
        if earlier == ends {
            return Ok(now.since(*since));
        }
        let moved = ends.keys().filter(|key| {
            earlier
                .get(*key)
                .is_some_and(|end| ends.get(*key) != Some(end))
        });
        let names = some_of(moved);
        self.idle = Some((ends.clone(), now));
        if names.is_empty() {
            // The promotion has gained or lost a partition.
            return Err(Waiting::Quiet);
        }
        Err(Waiting::Producers(names))
    }

    pub(crate) fn handle_final_copy(&mut self, copy: &FinalCopy) -> Result<(), Waiting> {
        let stage = std::mem::take(&mut self.stage);
        assert_eq!(stage, Stage::Copying, "a final copy was not requested");
        if !copy.failed_topics.is_empty() {
            return Err(Waiting::Topics(some_of(&copy.failed_topics)));
        }
        for group in &copy.groups {
            let name = shown(&group.id).to_string();
            if let Some(difference) = &group.difference {
                return Err(Waiting::Offsets(name, difference.clone()));
            }
            // The last offset can be that of a marker, which a consumer need not commit.
            if group.has_members_in_source && group.lag > 1 {
                return Err(Waiting::Consumers(name));
            }
        }
        if let Some(rejection) = &copy.rejection {
            return Err(Waiting::Incomplete(rejection.clone()));
        }
        self.stage = Stage::Copied;
        Ok(())
    }
}
