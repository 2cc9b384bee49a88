//! The validity periods of a node's own certificate and of its issuers, for warnings about their
//! expiry.

use std::ops::RangeInclusive;
use std::time::Duration;

use rustls::pki_types::UnixTime;
use rustls::sign::CertifiedKey;
use webpki::KeyUsage;

use super::error::TlsError;
use super::provider;
use super::settings::{ClientAuth, TRUSTSTORE, TlsSettings};
use super::stores::{LastRead, own_key, trusted};
use super::trust::{PeerChain, TrustStore};
use milena_security::certificate::Certificate;

/// The maximum length of a chain, which also ends a cycle of issuers.
const CHAIN_LENGTH_MAX: usize = 8;

/// The validity period of one certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lifetime {
    pub subject: String,
    /// In seconds since 1970.
    pub valid: RangeInclusive<i64>,
    /// Whether it is the root CA of another certificate. Only some peers check a root's validity.
    pub is_root_issuer: bool,
}

/// Returns the lifetimes of a key's certificate and of its issuers. Of several certificates of one
/// issuer, the one that expires last counts.
pub(super) fn lifetimes(key: &CertifiedKey, trusted: Option<&TrustStore>) -> Vec<Lifetime> {
    let encoded = key
        .cert
        .iter()
        .chain(trusted.into_iter().flat_map(TrustStore::entries));
    let known = Vec::from_iter(encoded.filter_map(|der| Certificate::read(der).ok()));
    let chain = std::iter::successors(known.first(), |child| {
        let issuers = known
            .iter()
            .filter(|it| !child.is_root() && child.is_issued_by(it));
        issuers.max_by_key(|it| it.validity().map(|valid| *valid.end()))
    });
    let lifetime = |(depth, certificate): (usize, &Certificate<'_>)| {
        Some(Lifetime {
            subject: certificate.subject().unwrap_or_default(),
            valid: certificate.validity()?,
            is_root_issuer: depth > 0 && certificate.is_root(),
        })
    };
    chain
        .take(CHAIN_LENGTH_MAX)
        .enumerate()
        .filter_map(lifetime)
        .collect()
}

/// The certificates that a listener's files have now, which can differ from those in use.
#[derive(Default)]
pub struct StoredCertificates {
    last: Option<(LastRead, Result<Vec<Lifetime>, TlsError>)>,
    /// Whether the truststore has ever accepted the node's own certificate. Only then does it show
    /// what the other nodes trust.
    was_trusted: bool,
}

impl StoredCertificates {
    /// Returns their lifetimes. The files are read again only if they or the settings have changed.
    ///
    /// # Errors
    /// If a file that a start needs is unusable, or the other nodes would reject the certificate.
    pub fn read(
        &mut self,
        settings: &TlsSettings,
        is_between_nodes: bool,
    ) -> Result<Vec<Lifetime>, TlsError> {
        if let Some((_, found)) = self.last.as_ref().filter(|it| !it.0.is_new(settings)) {
            return found.clone();
        }
        let last = (
            LastRead::new(settings),
            self.load(settings, is_between_nodes),
        );
        self.last.insert(last).1.clone()
    }

    fn load(
        &mut self,
        settings: &TlsSettings,
        is_between_nodes: bool,
    ) -> Result<Vec<Lifetime>, TlsError> {
        let needs_trust = is_between_nodes || settings.client_auth != ClientAuth::None;
        let trusted = if needs_trust {
            trusted(settings)?
        } else {
            None
        };
        let Some(key) = own_key(settings)? else {
            return Ok(Vec::new());
        };
        if let Some(trusted) = trusted.filter(|_| is_between_nodes) {
            if is_trusted(&key, &trusted, settings) {
                self.was_trusted = true;
            } else if self.was_trusted {
                return Err(TlsError::setting(format!(
                    "{TRUSTSTORE} no longer accepts the node's own certificate, so the nodes would reject each other"
                )));
            }
        }
        Ok(lifetimes(&key, None))
    }
}

/// Whether a peer with this truststore accepts the certificate at the start of its validity.
fn is_trusted(key: &CertifiedKey, trusted: &TrustStore, settings: &TlsSettings) -> bool {
    let Some((leaf, intermediates)) = key.cert.split_first() else {
        return false;
    };
    let chain = PeerChain {
        leaf,
        intermediates,
    };
    let start = lifetimes(key, None)
        .iter()
        .map(|it| *it.valid.start())
        .fold(0, i64::max);
    let time = UnixTime::since_unix_epoch(Duration::from_secs(start.unsigned_abs()));
    let algorithms = provider(settings).signature_verification_algorithms.all;
    [KeyUsage::server_auth(), KeyUsage::client_auth()]
        .into_iter()
        .any(|usage| trusted.verify(chain, usage, algorithms, time).is_ok())
}
