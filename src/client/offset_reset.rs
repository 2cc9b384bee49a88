//! Computes the new offsets of a group, for the command line and the console. Nothing is committed.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Admin, ClientError, IsolationLevel, OffsetSpec};
use milena_wire::CollectTree as _;
use milena_wire::model::{Offset, TopicPartition};

/// An offset for each partition.
pub type Offsets = BTreeMap<TopicPartition, Offset>;

/// The position to reset to.
#[derive(Debug, Clone, Copy)]
pub enum ResetTarget {
    /// The offset that the partition returns, or the latest offset if no record matches.
    Lookup(OffsetSpec),
    /// The committed offset, or the latest offset if there is none.
    Current,
    Offset(Offset),
    /// The committed offset plus a number that may be negative.
    Shift(i64),
}

/// The result of planning a reset.
#[derive(Debug, Default)]
pub struct ResetPlan {
    pub offsets: Offsets,
    /// A note for each requested offset that was outside its partition's range.
    pub clamped: Vec<String>,
}

/// The reason why a reset cannot be planned.
#[derive(Debug, thiserror::Error)]
pub enum ResetError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("{0}: {1}")]
    Partition(TopicPartition, ClientError),
    #[error("{0} cannot be shifted: the group has no committed offset for it")]
    NotCommitted(TopicPartition),
}

impl Admin {
    /// Computes the offsets of `partitions` at `target`, given the group's `committed` offsets.
    #[doc(hidden)]
    pub async fn plan_offset_reset(
        &self,
        partitions: BTreeSet<TopicPartition>,
        committed: &Offsets,
        target: ResetTarget,
    ) -> Result<ResetPlan, ResetError> {
        let offsets = match target {
            ResetTarget::Lookup(spec) => self.find_offsets(partitions, spec).await?,
            ResetTarget::Current => {
                let mut known = committed.clone();
                known.retain(|tp, _| partitions.contains(tp));
                let unknown = partitions
                    .into_iter()
                    .filter(|tp| !committed.contains_key(tp));
                known.extend(
                    self.find_offsets(unknown.collect_tree(), OffsetSpec::Latest)
                        .await?,
                );
                known
            }
            ResetTarget::Offset(offset) => {
                let wanted = partitions.into_iter().map(|tp| (tp, offset));
                return self.clamp_offsets(wanted.collect_tree()).await;
            }
            ResetTarget::Shift(count) => {
                let wanted = partitions.into_iter().map(|tp| match committed.get(&tp) {
                    Some(offset) => Ok((tp, Offset(offset.0.saturating_add(count)))),
                    None => Err(ResetError::NotCommitted(tp)),
                });
                return self.clamp_offsets(wanted.collect::<Result<_, _>>()?).await;
            }
        };
        Ok(ResetPlan {
            offsets,
            clamped: Vec::new(),
        })
    }

    /// Clamps each offset to its partition's range.
    #[doc(hidden)]
    pub async fn clamp_offsets(&self, wanted: Offsets) -> Result<ResetPlan, ResetError> {
        let all: BTreeSet<TopicPartition> = wanted.keys().cloned().collect_tree();
        let first = self.find_offsets(all.clone(), OffsetSpec::Earliest).await?;
        let end = self.find_offsets(all, OffsetSpec::Latest).await?;
        let mut plan = ResetPlan::default();
        for (tp, offset) in wanted {
            let first = first.get(&tp).copied().unwrap_or(offset);
            let end = end.get(&tp).copied().unwrap_or(offset).max(first);
            let nearest = offset.clamp(first, end);
            if nearest != offset {
                plan.clamped.push(format!(
                    "offset {offset} is outside the range of {tp} ({first} to {end}); using {nearest}"
                ));
            }
            plan.offsets.insert(tp, nearest);
        }
        Ok(plan)
    }

    /// Looks up an offset in each partition, falling back to the latest offset if no record matches.
    async fn find_offsets(
        &self,
        partitions: BTreeSet<TopicPartition>,
        spec: OffsetSpec,
    ) -> Result<Offsets, ResetError> {
        let requested = partitions.into_iter().map(|tp| (tp, spec)).collect_tree();
        let mut found = Offsets::new();
        let mut without = BTreeSet::new();
        for (tp, listed) in self
            .list_offsets(requested, IsolationLevel::default())
            .await?
        {
            match listed.map(|listed| listed.offset) {
                Ok(Some(offset)) => drop(found.insert(tp, offset)),
                Ok(None) => drop(without.insert(tp)),
                Err(error) => return Err(ResetError::Partition(tp, error)),
            }
        }
        if !without.is_empty() && spec != OffsetSpec::Latest {
            found.extend(Box::pin(self.find_offsets(without, OffsetSpec::Latest)).await?);
        }
        Ok(found)
    }
}
