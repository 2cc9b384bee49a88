//! Connects `metadata::PartitionHistory` to the metadata actor and its clock, for
//! `milena why partition`.

use actix::prelude::*;

use super::MetadataActor;
use milena_actors::runtime::clock::Clock;
use milena_metadata::{MetadataRecord, PartitionChanges, PartitionHistory};
use milena_wire::model::{BrokerId, TopicId};

/// Returns this broker's history of one partition.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "PartitionChanges")]
pub struct GetPartitionChanges {
    pub topic: TopicId,
    pub partition: i32,
    /// The local broker.
    pub broker: BrokerId,
}

/// The partition history, and the clock for its timestamps.
pub(super) struct HistoryRecorder {
    clock: Clock,
    history: PartitionHistory,
}

impl HistoryRecorder {
    /// Starts a log entry. The caller must pass each of its records to [`PartitionHistory::note`].
    pub(super) fn begin(&mut self, records: &[MetadataRecord]) -> &mut PartitionHistory {
        self.history.begin(self.clock.wall(), records);
        &mut self.history
    }
}

impl MetadataActor {
    /// Enables the partition history. Recording starts once the broker is registered, because the
    /// times of earlier changes are unknown.
    pub fn with_partition_history(mut self, clock: Clock) -> MetadataActor {
        let history = PartitionHistory::default();
        self.recorder = Some(HistoryRecorder { clock, history });
        self
    }
}

impl Handler<GetPartitionChanges> for MetadataActor {
    type Result = MessageResult<GetPartitionChanges>;

    fn handle(&mut self, request: GetPartitionChanges, _: &mut Context<Self>) -> Self::Result {
        let changes = self.recorder.as_ref().map(|recorder| {
            let history = &recorder.history;
            history.changes_of(request.topic, request.partition, request.broker)
        });
        MessageResult(changes.unwrap_or_default())
    }
}
