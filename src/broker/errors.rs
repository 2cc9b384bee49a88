//! Why a broker did not start, ended by itself, or did not stop cleanly.

use milena_actors::log_dir::setup::DirectoryRefused;
use milena_net::NetError;
use milena_storage::StorageError;

/// Why a broker did not start. Each is one sentence that says what to do.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A listener cannot be opened.
    #[error("listeners={listener}: {source}{}", way_out(source))]
    Listener {
        /// Its name and address.
        listener: String,
        /// Why.
        source: NetError,
    },
    /// A listener's host is no address of this machine.
    #[error(
        "listeners={listener}: the host cannot be resolved ({reason}); name an address of this machine"
    )]
    Host {
        /// Its name and address.
        listener: String,
        /// Why.
        reason: String,
    },
    /// A log directory cannot be used.
    #[error(transparent)]
    Directory(#[from] DirectoryRefused),
    /// The metadata log cannot be used.
    #[error("the metadata log cannot be used: {0}")]
    MetadataLog(#[from] StorageError),
    /// The system gives no thread.
    #[error("a thread cannot be started: {0}")]
    Threads(std::io::Error),
    /// The broker could not be registered with its own controller.
    #[error("the broker could not be registered with the controller: {0}")]
    Registration(String),
    /// There is no actix `System` on this thread.
    #[error(
        "Broker::start needs an actix System on its thread; call Broker::spawn, which brings its own"
    )]
    NoSystem,
}

/// What helps where the address is taken or wrong; other errors say it themselves.
fn way_out(error: &NetError) -> &'static str {
    match error {
        NetError::Tls(_) => "",
        _ => "; choose another address or port, or stop who has it",
    }
}

/// Why a broker did not stop cleanly. It has ended all the same; the next start recovers.
#[derive(Debug, thiserror::Error)]
pub enum StopError {
    /// Something could not be flushed, or marked as flushed.
    #[error(transparent)]
    NotFlushed(#[from] StorageError),
    /// The actix `System` it lived in ended first, and the broker with it.
    #[error("the broker's actix System ended before the broker was stopped")]
    SystemEnded,
}

/// Why a running broker ended by itself.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the broker cannot go on: {0}; start it again once that is mended")]
pub struct Fatal(pub String);
