//! TLS around connections, by rustls: who accepts has a [`TlsAcceptor`], who connects a [`TlsNetwork`].
//!
//! Both are made of [`TlsSettings`], which are Kafka's keys `ssl.*` of a broker's listener or of a client, and
//! of the files named there. Files and settings may change while connections are open: those go on, and the next
//! one has the new certificates. Invariants: whoever is to show a certificate and does not, or shows one that
//! nobody trusts, is not connected; a private key is in no text that is shown.

mod accepting;
mod connecting;
mod error;
mod rejection;
mod settings;
mod stores;
mod stream;
#[cfg(test)]
mod tests;
mod trust;
#[cfg(test)]
mod trust_tests;
mod verifying;
mod version1;

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::version::{TLS12, TLS13};

pub use accepting::TlsAcceptor;
pub use connecting::TlsNetwork;
pub use error::TlsError;
pub use settings::{ClientAuth, TlsSettings};
pub use stores::CertificateChange;

/// What rustls computes with: only what the settings allow.
#[allow(
    deprecated,
    reason = "it lacks key exchange against quantum computers, as Kafka's Java does"
)]
fn provider(settings: &TlsSettings) -> Arc<CryptoProvider> {
    let mut provider = ring::default_provider();
    if !settings.cipher_suites.is_empty() {
        let all = provider.cipher_suites.iter();
        let allowed = all.filter(|suite| settings.cipher_suites.contains(&suite.suite()));
        provider.cipher_suites = allowed.copied().collect();
    }
    Arc::new(provider)
}

/// The versions that the settings allow.
fn versions(settings: &TlsSettings) -> Vec<&'static rustls::SupportedProtocolVersion> {
    let all = [
        (settings.allows_tls12, &TLS12),
        (settings.allows_tls13, &TLS13),
    ];
    let allowed = all.into_iter().filter(|(is_allowed, _)| *is_allowed);
    allowed.map(|(_, version)| version).collect()
}
