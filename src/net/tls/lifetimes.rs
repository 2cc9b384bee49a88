//! The validity periods of a node's own certificate and of its issuers, for warnings about their
//! expiry.

use std::ops::RangeInclusive;

use rustls::sign::CertifiedKey;

use super::error::TlsError;
use super::settings::TlsSettings;
use super::stores::{LastRead, own_key};
use super::trust::TrustStore;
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

/// The certificates that a keystore has now, which can differ from those in use.
#[derive(Default)]
pub struct StoredCertificates(Option<(LastRead, Result<Vec<Lifetime>, TlsError>)>);

impl StoredCertificates {
    /// Returns their lifetimes. The keystore is read again only if it or the settings have changed.
    ///
    /// # Errors
    /// If the keystore is unusable.
    pub fn read(&mut self, settings: &TlsSettings) -> Result<Vec<Lifetime>, TlsError> {
        self.0.take_if(|(last, _)| last.is_new(settings));
        let (_, found) = self.0.get_or_insert_with(|| {
            let last = LastRead::new(settings);
            let found =
                own_key(settings).map(|key| key.map_or(Vec::new(), |it| lifetimes(&it, None)));
            (last, found)
        });
        found.clone()
    }
}
