//! The state of a transactional producer, which its methods and its actor share.
//!
//! [`state`] validates the state transitions and [`coordinator`] sends the requests.

pub(super) mod coordinator;
mod state;

use std::fmt;
use std::str::FromStr;
use std::sync::{Arc, Mutex};

use self::coordinator::Coordinator;
pub(super) use self::state::{Protocol, Transaction};
use super::queue::Identity;
use super::settings::ProducerSettings;
use crate::ClientError;
use milena_wire::model::{ProducerEpoch, ProducerId};

/// The additional state of a transactional producer.
pub(super) struct Transactions {
    pub(super) state: Mutex<Transaction>,
    pub(super) coordinator: Coordinator,
    pub(super) is_in_two_phases: bool,
}

impl Transactions {
    pub(super) fn new(settings: &ProducerSettings) -> Option<Transactions> {
        let id = Arc::clone(settings.transactional_id.as_ref()?);
        Some(Transactions {
            state: Mutex::new(Transaction::new()),
            coordinator: Coordinator {
                id,
                timeout_ms: settings.transaction_timeout_ms,
                max_block: settings.max_block,
                known: Arc::default(),
            },
            is_in_two_phases: settings.is_in_two_phases,
        })
    }
}

/// Identifies a prepared transaction (KIP-939). The application stores its string form in its own
/// database.
///
/// ```
/// use milena::client::PreparedTxnState;
///
/// let prepared: PreparedTxnState = "4000:7".parse().expect("a valid state");
/// assert_eq!(prepared.to_string(), "4000:7");
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PreparedTxnState(pub(super) Identity);

impl fmt::Display for PreparedTxnState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.0.id, self.0.epoch.0)
    }
}

impl FromStr for PreparedTxnState {
    type Err = ClientError;

    fn from_str(text: &str) -> Result<PreparedTxnState, ClientError> {
        let parts = text.split_once(':');
        let parsed = parts.and_then(|(id, epoch)| {
            let id = ProducerId(id.parse().ok()?);
            let epoch = ProducerEpoch(epoch.parse().ok()?);
            Some(PreparedTxnState(Identity { id, epoch }))
        });
        let invalid = || {
            ClientError::Invalid(format!(
                "invalid prepared transaction state `{text}`: expected PRODUCER_ID:EPOCH"
            ))
        };
        parsed.ok_or_else(invalid)
    }
}
