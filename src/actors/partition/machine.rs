//! Builds a partition's state machine from its freshly opened log.

use crate::log::messages::transactions_of;
use milena_replication::{Assignment, Partition, PartitionConfig};
use milena_storage::Log;
use milena_wire::model::{BrokerId, Moment, Offset};

/// Returns the state machine of the replica on `broker`. `high_watermark` is the checkpointed one.
pub(super) fn load(
    log: &mut Log,
    broker: BrokerId,
    assignment: Assignment,
    config: PartitionConfig,
    high_watermark: Offset,
    now: Moment,
) -> Partition {
    // Retention deletes only committed records, and may have run after the checkpoint.
    let high_watermark = high_watermark.max(log.log_start_offset());
    let ends = (high_watermark, log.log_end_offset());
    let mut partition = Partition::new(broker, assignment, config, ends, now);
    let transactions = transactions_of(log, partition.high_watermark());
    partition.handle_transactions(transactions);
    partition
}
