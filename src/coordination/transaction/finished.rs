//! The compact form of a transactional id without an open transaction, and the rule by which such
//! ids expire early when `milena.transactional.ids.max` fills up.
//!
//! Invariant: a [`Finished`] restores exactly the stored value. Only the history is lost.

use std::time::Duration;

use super::messages::NO_TIMEOUT;
use super::{Transaction, is_completing};
use milena_wire::model::ledger::Level;
use milena_wire::model::{ProducerEpoch, ProducerId, Timestamp};
use milena_wire::protocol::transaction_state::{
    ClientVersion, Partitions, TransactionState, TransactionValue,
};

/// Between these parts of the limit, the retention falls from its normal value to its minimum.
const PRESSURE_START: f64 = 0.625;
const PRESSURE_END: f64 = 0.75;

/// The state of an id whose last transaction is complete, or that has had none.
#[derive(Debug, Clone, Copy)]
pub struct Finished {
    producer_id: ProducerId,
    previous_producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    last_producer_epoch: ProducerEpoch,
    timeout_ms: i32,
    state: TransactionState,
    updated: Timestamp,
    started: Timestamp,
    client_version: ClientVersion,
}

impl Transaction {
    /// Returns the compact form, unless a transaction is open or prepared.
    pub fn finished(&self) -> Option<Finished> {
        let known = self.value()?;
        if known.state == TransactionState::Ongoing || is_completing(known) {
            return None;
        }
        let finished = Finished {
            producer_id: known.producer_id,
            previous_producer_id: known.previous_producer_id,
            producer_epoch: known.producer_epoch,
            last_producer_epoch: known.last_producer_epoch,
            timeout_ms: known.timeout_ms,
            state: known.state,
            updated: known.updated,
            started: known.started,
            client_version: known.client_version,
        };
        // A record that Kafka wrote may have further fields.
        (finished.value() == *known).then_some(finished)
    }
}

impl Finished {
    /// Returns the state machine of the id.
    pub fn restore(&self) -> Transaction {
        let mut transaction = Transaction::default();
        transaction.replay(Some(self.value()));
        transaction.handle_restored(self.updated);
        transaction
    }

    /// Returns the time since the id's last record.
    pub fn idle_time(&self, now: Timestamp) -> Duration {
        let millis = now.0.saturating_sub(self.updated.0);
        Duration::from_millis(millis.try_into().unwrap_or(0))
    }

    /// Whether the id may expire with a [shortened retention](early_retention). A job may take as
    /// long as its transaction timeout to recover and repeat its commit.
    pub fn may_expire_early(&self, now: Timestamp, retention: Duration) -> bool {
        let timeout_ms = match self.timeout_ms {
            NO_TIMEOUT => 0,
            timeout_ms => timeout_ms.try_into().unwrap_or(0),
        };
        self.idle_time(now) >= retention.max(Duration::from_millis(timeout_ms))
    }

    fn value(&self) -> TransactionValue {
        TransactionValue {
            producer_id: self.producer_id,
            previous_producer_id: self.previous_producer_id,
            next_producer_id: ProducerId::NONE,
            next_producer_epoch: ProducerEpoch::NONE,
            producer_epoch: self.producer_epoch,
            last_producer_epoch: self.last_producer_epoch,
            timeout_ms: self.timeout_ms,
            state: self.state,
            partitions: Partitions::new(),
            updated: self.updated,
            started: self.started,
            client_version: self.client_version,
        }
    }
}

/// Returns the retention for the ids of the largest holders, or `None` if the `normal` one applies.
///
/// It falls geometrically to `min` as the limit fills up. Each shard applies it to its own ids,
/// oldest first, without any coordination.
pub fn early_retention(level: Level, normal: Duration, min: Duration) -> Option<Duration> {
    let filled = level.used as f64 / level.max.max(1) as f64;
    let pressure = (filled - PRESSURE_START) / (PRESSURE_END - PRESSURE_START);
    if pressure <= 0.0 || min >= normal {
        return None;
    }
    let factor = min.div_duration_f64(normal).powf(pressure);
    Some(normal.mul_f64(factor).max(min))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_retention_falls_to_its_minimum_as_the_limit_fills() {
        let hour = Duration::from_secs(3600);
        let hours = |used| {
            early_retention(Level::new(used, 1000), 168 * hour, hour).map(|it| it.as_secs() / 3600)
        };
        let expected = [None, Some(60), Some(7), Some(1), Some(1)];
        assert_eq!([625, 650, 700, 750, 5000].map(hours), expected);
        assert_eq!(early_retention(Level::new(9, 9), hour, hour), None);
    }
}
