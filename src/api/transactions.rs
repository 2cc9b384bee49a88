//! The handlers of producer ids and transactions, from InitProducerId to the transaction markers.

pub(crate) mod add_offsets_to_txn;
pub(crate) mod add_partitions_to_txn;
pub(crate) mod common;
pub(crate) mod describe_transactions;
pub(crate) mod end_txn;
pub(crate) mod init_producer_id;
pub(crate) mod list_transactions;
mod producer_ids;
#[cfg(test)]
mod tests;
pub(crate) mod txn_offset_commit;
pub(crate) mod write_txn_markers;
