//! Errors from opening a listener.

use std::io;
use std::net::SocketAddr;

use super::tls::TlsError;

/// Why a listener could not be opened. The broker reports it and fails to start.
#[derive(Debug, thiserror::Error)]
pub enum NetError {
    /// Another socket is listening on the address.
    #[error("{address} is in use by another process")]
    AddressInUse {
        /// The requested address.
        address: SocketAddr,
    },
    /// No network interface has that address.
    #[error("{address} is not an address of this machine")]
    NotOurs {
        /// The requested address.
        address: SocketAddr,
    },
    /// The listener's TLS settings or files are invalid.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// Any other operating system error.
    #[error("cannot listen on {address}: {source}")]
    Bind {
        /// The requested address.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
}
