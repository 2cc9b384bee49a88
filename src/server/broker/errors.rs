//! The errors of starting a broker.

use milena_actors::log_dir::setup::DirectoryRefused;
use milena_net::NetError;
use milena_storage::StorageError;

/// Why a broker did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A listener cannot be opened.
    #[error("listeners={listener}: {source}{}", advice(source))]
    Listener {
        /// The listener's name and address.
        listener: String,
        /// The cause.
        source: NetError,
    },
    /// A listener's host cannot be resolved.
    #[error(
        "listeners={listener}: the host cannot be resolved ({reason}); use an address of this machine"
    )]
    Host {
        /// The listener's name and address.
        listener: String,
        /// The resolver's error.
        reason: String,
    },
    /// A log directory cannot be used.
    #[error(transparent)]
    Directory(#[from] DirectoryRefused),
    /// The metadata log cannot be used.
    #[error("the metadata log cannot be used: {0}")]
    MetadataLog(#[from] StorageError),
    /// A thread cannot be spawned.
    #[error("a thread cannot be started: {0}")]
    Threads(std::io::Error),
    /// The broker could not join its cluster or register with the controller.
    #[error("the broker could not be registered with the controller: {0}")]
    Registration(String),
    /// There is no actix `System` on this thread.
    #[error(
        "Broker::start needs an actix System on its thread; call Broker::spawn, which creates its own"
    )]
    NoSystem,
}

/// Reports unusable Kerberos settings. The released enums have no variant of their own for that.
pub(super) fn kerberos((listener, reason): (&str, String)) -> StartError {
    StartError::Listener {
        listener: listener.to_owned(),
        source: NetError::Tls(milena_net::tls::TlsError::Setting(reason)),
    }
}

/// Returns advice for a bind error. TLS errors contain their own.
fn advice(error: &NetError) -> &'static str {
    match error {
        NetError::Tls(_) => "",
        _ => "; choose another address or port, or stop the process that uses it",
    }
}
