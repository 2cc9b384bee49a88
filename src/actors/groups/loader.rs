//! Rebuilds the groups of a shard from its log.
//!
//! A record that has a valid CRC but cannot be decoded is skipped and counted. Only the first one
//! of each load is logged.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use super::context::CoordinatorSettings;
use crate::coordinator::log_replay::{LogRecord, Replay};
use milena_coordination::group::Group;
use milena_metadata::Image;
use milena_storage::producer_state::marker_of;
use milena_wire::model::{CONSUMER_OFFSETS, Offset, ProducerId, shown};
use milena_wire::protocol::consumer_offsets::Decoder;
use milena_wire::record::BatchHeader;

/// The groups that have pending offsets, by producer.
pub(super) type OpenTransactions = HashMap<ProducerId, BTreeSet<Arc<str>>>;

/// Replays each record into the state machine of its group.
pub(crate) struct GroupLoader {
    /// Includes the groups whose records were all deleted.
    pub(super) groups: HashMap<Arc<str>, Group>,
    pub(super) transactions: OpenTransactions,
    /// The number of records read.
    pub(super) records: u64,
    has_skipped: bool,
    settings: CoordinatorSettings,
    image: Arc<Image>,
    decoder: Decoder,
}

impl GroupLoader {
    pub(super) fn new(settings: CoordinatorSettings, image: Arc<Image>) -> GroupLoader {
        GroupLoader {
            groups: HashMap::new(),
            transactions: OpenTransactions::new(),
            records: 0,
            has_skipped: false,
            settings,
            image,
            decoder: Decoder::default(),
        }
    }

    fn skip(&mut self, offset: Offset, error: &str) {
        if !std::mem::replace(&mut self.has_skipped, true) {
            log::warn!(
                "{CONSUMER_OFFSETS}: skipped an undecodable record at offset {offset}: {}",
                shown(error)
            );
        }
        self.settings.metrics.group_records_skipped.inc();
    }
}

impl Replay for GroupLoader {
    fn record(&mut self, raw: LogRecord<'_>) -> Result<(), String> {
        self.records += 1;
        let record = match self.decoder.decode_any(raw.key, raw.value) {
            Ok(Some(record)) => record,
            // An obsolete or unknown record type.
            Ok(None) => return Ok(()),
            Err(error) => {
                self.skip(raw.offset, &error.to_string());
                return Ok(());
            }
        };
        let id = record.group();
        let group = match self.groups.get_mut(&**id) {
            Some(group) => group,
            None => {
                let config = (self.settings.groups)(&self.image, id);
                let group = Group::new(Arc::clone(id), config);
                self.groups.entry(Arc::clone(id)).or_insert(group)
            }
        };
        match raw.transaction {
            Some(producer) => {
                group.replay_in(producer, raw.offset, &record);
                let groups = self.transactions.entry(producer).or_default();
                groups.insert(Arc::clone(id));
            }
            None => group.replay(&record),
        }
        Ok(())
    }

    /// A transaction marker ends its producer's transaction in every group.
    fn control_batch(&mut self, header: &BatchHeader, bytes: &[u8]) {
        let Some(marker) = marker_of(header, bytes) else {
            return;
        };
        let producer = marker.producer_id;
        for id in self.transactions.remove(&producer).unwrap_or_default() {
            if let Some(group) = self.groups.get_mut(&id) {
                group.end_transaction(producer, header.base_offset, !marker.aborted);
            }
        }
    }
}
