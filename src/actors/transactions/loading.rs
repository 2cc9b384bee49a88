//! Loading a shard: the last record of each transactional id.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::coordinator::reading::{LoadError, Replay, read};
use crate::partition::messages::View;
use milena_coordination::transaction::Transaction;
use milena_wire::model::{Offset, TRANSACTION_STATE};
use milena_wire::protocol::transaction_state::decode;
use milena_wire::record::{BatchHeader, Scratch, records};

use super::context::TransactionSettings;

/// What a log came to.
pub(super) struct Loaded {
    pub(super) transactions: BTreeMap<Arc<str>, Transaction>,
    /// Up to where it was read.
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
    /// A record that cannot be read ends the load, as damage does: it may be the end of a transaction.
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
                None => log::warn!("passed over a record of {TRANSACTION_STATE} behind {from}"),
            }
        }
        scratch.trim();
        self.scratch = scratch;
        Ok(())
    }
}
