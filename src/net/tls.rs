//! TLS based on rustls: [`TlsAcceptor`] for listeners and [`TlsNetwork`] for outgoing connections.
//!
//! Both are built from [`TlsSettings`], Kafka's `ssl.*` keys, and from the files that those name.
//! Settings and files can be reloaded: open connections are unaffected, and new ones use the new
//! certificates. Invariants: a peer that must present a certificate is rejected if it presents none
//! or an untrusted one, and no message contains a private key.

mod acceptor;
mod error;
mod inline;
mod lifetimes;
mod network;
mod receive_threshold;
mod record_progress;
mod rejection;
mod settings;
mod stores;
mod stream;
#[cfg(test)]
mod tests;
mod trust;
mod verifiers;
mod version1;

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::version::{TLS12, TLS13};

pub use acceptor::TlsAcceptor;
pub use error::TlsError;
pub use lifetimes::{Lifetime, StoredCertificates};
pub use network::TlsNetwork;
pub use settings::{ClientAuth, TlsSettings};
pub use stores::CertificateChange;

/// Returns the crypto provider, restricted to the configured cipher suites.
#[allow(
    deprecated,
    reason = "it lacks key exchange against quantum computers, as Kafka's Java does"
)]
fn provider(settings: &TlsSettings) -> Arc<CryptoProvider> {
    let mut provider = ring::default_provider();
    if !settings.cipher_suites.is_empty() {
        provider
            .cipher_suites
            .retain(|suite| settings.cipher_suites.contains(&suite.suite()));
    }
    Arc::new(provider)
}

/// Returns the enabled protocol versions.
fn versions(settings: &TlsSettings) -> Vec<&'static rustls::SupportedProtocolVersion> {
    let all = [
        (settings.allows_tls12, &TLS12),
        (settings.allows_tls13, &TLS13),
    ];
    all.into_iter()
        .filter(|(is_allowed, _)| *is_allowed)
        .map(|(_, version)| version)
        .collect()
}
