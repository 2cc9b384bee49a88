//! The errors that a `BrokerHandle` returns.

use milena_net::NetError;
use milena_storage::StorageError;

/// Why an in-process connection could not be opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    /// The `max.connections` limit is reached.
    #[error("the max.connections limit is reached; close a connection or raise the limit")]
    TooMany,
    /// The broker has stopped.
    #[error("the broker has stopped")]
    Stopped,
}

/// Why a listener could not be added.
#[derive(Debug, thiserror::Error)]
pub enum AddListenerError {
    /// The address is malformed, cannot be resolved, or cannot be advertised.
    #[error("cannot listen on {address}: {reason}")]
    Address {
        /// The requested address.
        address: String,
        /// Why it is unusable.
        reason: String,
    },
    /// The port cannot be bound.
    #[error(transparent)]
    Open(#[from] NetError),
    /// The listener could not be registered with the controller.
    #[error("the listener could not be registered with the controller: {0}")]
    Registration(String),
    /// The broker has stopped.
    #[error("the broker has stopped")]
    Stopped,
}

/// Why a broker did not stop cleanly. It has stopped nevertheless, and the next start recovers its
/// logs.
#[derive(Debug, thiserror::Error)]
pub enum StopError {
    /// A log could not be flushed, or a clean-shutdown file could not be written.
    #[error(transparent)]
    NotFlushed(#[from] StorageError),
    /// The broker's actix `System` ended first, which ended the broker.
    #[error("the broker's actix System ended before the broker was stopped")]
    SystemEnded,
}

/// The error that made a running broker stop by itself.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the broker cannot continue: {0}; fix the cause and restart it")]
pub struct Fatal(pub String);
