//! Rebuilds the state of a transaction shard from its log.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::coordinator::log_replay::{LogRecord, Replay};
use milena_coordination::transaction::Transaction;
use milena_wire::model::TRANSACTION_STATE;
use milena_wire::protocol::transaction_state::decode;

/// Keeps the last record of each transactional id.
#[derive(Default)]
pub(crate) struct TransactionLoader {
    pub(super) transactions: BTreeMap<Arc<str>, Transaction>,
}

impl Replay for TransactionLoader {
    /// An undecodable record fails the load, because it may be the end of a transaction.
    fn record(&mut self, record: LogRecord<'_>) -> Result<(), String> {
        match decode(record.key, record.value).map_err(|error| error.to_string())? {
            Some(record) if record.value.is_none() => {
                self.transactions.remove(&record.id);
            }
            Some(record) => {
                let transaction = self.transactions.entry(record.id).or_default();
                transaction.replay(record.value);
            }
            None => log::warn!(
                "{TRANSACTION_STATE}: skipped a record of unknown type at offset {}",
                record.offset
            ),
        }
        Ok(())
    }
}
