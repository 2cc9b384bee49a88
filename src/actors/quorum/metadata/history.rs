//! What became of partitions lately, for whoever asks why: `metadata::PartitionHistory` with a mailbox and a
//! clock.

use actix::prelude::*;

use super::MetadataActor;
use crate::runtime::clock::Clock;
use milena_metadata::{MetadataRecord, PartitionChanges, PartitionHistory};
use milena_wire::model::{BrokerId, TopicId};

/// Tells what this broker knows of the last changes of a partition.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "PartitionChanges")]
pub struct TellChanges {
    /// The topic.
    pub topic: TopicId,
    /// The partition's index.
    pub partition: i32,
    /// This broker.
    pub broker: BrokerId,
}

/// The history, and the time that is put to it.
pub(super) struct Remembering {
    clock: Clock,
    history: PartitionHistory,
}

impl Remembering {
    /// An entry of the log comes; [`PartitionHistory::note`] is due for each of its records.
    pub(super) fn begin(&mut self, records: &[MetadataRecord]) -> &mut PartitionHistory {
        self.history.begin(self.clock.wall(), records);
        &mut self.history
    }
}

impl MetadataActor {
    /// Has it remember what becomes of partitions, once the broker is registered: what was before is
    /// history whose times nobody knows.
    pub fn remembering(mut self, clock: Clock) -> MetadataActor {
        let history = PartitionHistory::default();
        self.remembering = Some(Remembering { clock, history });
        self
    }
}

impl Handler<TellChanges> for MetadataActor {
    type Result = MessageResult<TellChanges>;

    fn handle(&mut self, asked: TellChanges, _: &mut Context<Self>) -> Self::Result {
        let remembering = self.remembering.as_ref();
        let changes = remembering.map(|remembering| {
            let history = &remembering.history;
            history.changes_of(asked.topic, asked.partition, asked.broker)
        });
        MessageResult(changes.unwrap_or_default())
    }
}
