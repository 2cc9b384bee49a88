//! Looks up the leader epochs of a whole log, for OffsetForLeaderEpoch and for share groups. The
//! local log knows only the epochs from its own start on, and the tier's manifest has the older ones.
//!
//! Invariant: a reader that is within the local log, or at its start, does not depend on the store.

use super::host::PartitionRouter;
use super::lookup::{find, tiered_log};
use super::messages::{PartitionKey, View};
use super::mirror::end_of_epoch;
use milena_storage::leader_epochs::LeaderEpochs;
use milena_tier::{Manifest, TierError};
use milena_wire::model::share::{EPOCH_STARTS_MAX, EpochStarts, TIERED_EPOCHS};
use milena_wire::model::{LeaderEpoch, Offset, TopicPartition};

impl View {
    /// Returns the epoch in which a record at `offset` would be appended. A mirror knows only that
    /// of the record before it.
    pub fn epoch_of_next(&self, offset: Offset) -> LeaderEpoch {
        if self.is_copy {
            return self.log.epoch_for(offset + -1).unwrap_or(LeaderEpoch::NONE);
        }
        self.leader_epoch
    }

    /// Returns the largest epoch at or below `epoch` and its end offset. `manifest` is awaited only
    /// if that offset is in the tier. As in Kafka, an epoch below -1 ends at the start of the log.
    ///
    /// # Errors
    /// Those of `manifest`.
    pub async fn end_of_epoch<E>(
        &self,
        epoch: LeaderEpoch,
        manifest: impl Future<Output = Result<Option<Manifest>, E>>,
    ) -> Result<Option<(LeaderEpoch, Offset)>, E> {
        if epoch < LeaderEpoch::NONE {
            return Ok(Some((epoch, self.log_start_offset)));
        }
        let local = end_of_epoch(&self.log, epoch, self.is_copy);
        let may_end_earlier = local.is_some_and(|(_, end)| end <= self.log.log_start_offset());
        let Some(remote) = self.remote.filter(|_| may_end_earlier) else {
            return Ok(local);
        };
        if let Some(last) = remote.last_epoch.filter(|last| *last <= epoch) {
            return Ok(local.map(|(_, end)| (last, end)));
        }
        let tiered = manifest.await?.and_then(|manifest| {
            let epochs = manifest.leader_epochs();
            epochs.end_offset_for(epoch, manifest.end_offset())
        });
        Ok(tiered.or(local))
    }

    /// Returns the epochs that are known without the store.
    pub(crate) fn local_epoch_starts(&self) -> EpochStarts {
        let mut epochs = self.log.epoch_starts(EPOCH_STARTS_MAX + 1);
        if let (Some(remote), Some(&(first, start))) = (self.remote, epochs.first())
            && self.log_start_offset < start
        {
            let last_tiered = remote.last_epoch.filter(|last| *last < first);
            let last_tiered = last_tiered.filter(|_| remote.end == start);
            epochs.splice(..0, last_tiered.map(|epoch| (epoch, start + -1)));
            epochs.insert(0, (TIERED_EPOCHS, self.log_start_offset));
        }
        self.newest_epochs(epochs)
    }

    /// Returns the epochs of the tier and of the local log.
    pub(crate) async fn epoch_starts(
        &self,
        manifest: impl Future<Output = Result<Option<Manifest>, TierError>>,
    ) -> Result<EpochStarts, TierError> {
        // Records only move from the local log to the tier, so reading the tier second misses none.
        let local = self.log.epoch_starts(usize::MAX);
        let tiered = manifest.await?.map(|it| it.leader_epochs().clone());
        let mut epochs: LeaderEpochs = tiered.unwrap_or_default();
        for (epoch, start) in local {
            if epochs.latest().is_none_or(|latest| latest.epoch < epoch) {
                epochs.assign(epoch, start);
            }
        }
        let entries = epochs.entries().iter();
        Ok(self.newest_epochs(entries.map(|it| (it.epoch, it.start_offset)).collect()))
    }

    /// Keeps as many epochs as a request may have. The first one then stands for all earlier records.
    fn newest_epochs(&self, mut epochs: EpochStarts) -> EpochStarts {
        if epochs.len() > EPOCH_STARTS_MAX {
            epochs.drain(..epochs.len() - EPOCH_STARTS_MAX);
            epochs[0].1 = self.log_start_offset.min(epochs[0].1);
        }
        epochs
    }
}

impl PartitionRouter {
    /// Returns the manifest of a partition, if the tier has records below its local log. It waits as
    /// long as the download does.
    pub(crate) async fn manifest(
        &self,
        key: PartitionKey,
        view: &View,
    ) -> Result<Option<Manifest>, TierError> {
        // The image is read second, so that it covers all deleted local segments.
        let local_start = view.log.log_start_offset();
        let log = find(&self.latest_image.load(), &key).and_then(|(topic, partition)| {
            let name = TopicPartition::new(topic.name.clone(), key.1);
            tiered_log(key.0, name, partition.remote()?, local_start)
        });
        let Some(log) = log else {
            return Ok(None);
        };
        let reader = self.tier_reader().ok_or(TierError::Stopped)?;
        reader.manifest(&log).await.map(Some)
    }
}
