//! Loads a transaction shard by replaying the last record of each transactional id.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::coordinator::log_replay::{LoadError, Replay, read};
use crate::partition::messages::View;
use milena_coordination::transaction::Transaction;
use milena_wire::model::{Offset, TRANSACTION_STATE};
use milena_wire::protocol::transaction_state::decode;
use milena_wire::record::{BatchHeader, Scratch, records};

use super::context::TransactionSettings;

/// The replayed state of a shard.
pub(super) struct Loaded {
    pub(super) transactions: BTreeMap<Arc<str>, Transaction>,
    /// The log end offset at the time of loading.
    pub(super) end: Offset,
}

/// Reads the partition's log up to its end as it is now.
pub(super) async fn load(view: View, settings: &TransactionSettings) -> Result<Loaded, LoadError> {
    let loading = Loading {
        decompressed_bytes_max: settings.decompressed_bytes_max,
        scratch: Scratch::new(),
        transactions: BTreeMap::new(),
    };
    let (loading, end) = read(view, settings.load_bytes, loading).await?;
    Ok(Loaded {
        transactions: loading.transactions,
        end,
    })
}

struct Loading {
    decompressed_bytes_max: usize,
    scratch: Scratch,
    transactions: BTreeMap<Arc<str>, Transaction>,
}

impl Replay for Loading {
    /// An undecodable record fails the load like a corrupt batch, because it may be the end of a
    /// transaction.
    fn batch(&mut self, header: &BatchHeader, bytes: &[u8], from: Offset) -> Result<(), String> {
        if header.is_control() {
            return Ok(());
        }
        let mut scratch = std::mem::take(&mut self.scratch);
        let mut reader = records(header, bytes, self.decompressed_bytes_max, &mut scratch)
            .map_err(|fault| fault.to_string())?;
        while let Some(record) = reader.next().map_err(|fault| fault.to_string())? {
            let decoded = decode(record.key.unwrap_or_default(), record.value);
            match decoded.map_err(|error| error.to_string())? {
                Some(record) if record.value.is_none() => {
                    self.transactions.remove(&record.id);
                }
                Some(record) => {
                    let transaction = self.transactions.entry(record.id).or_default();
                    transaction.replay(record.value);
                }
                None => log::warn!(
                    "{TRANSACTION_STATE}: skipped a record of unknown type at or after offset {from}"
                ),
            }
        }
        scratch.trim();
        self.scratch = scratch;
        Ok(())
    }
}
