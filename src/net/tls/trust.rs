//! Decides whether a peer's certificate chain is trusted, for clients and servers alike.
//!
//! As in Java, a truststore entry has two roles. A peer that presents exactly that certificate is
//! trusted. If the entry is a CA certificate, it is also a trust anchor. Invariant: an entry that
//! is not a CA certificate never validates another certificate.

use std::sync::Arc;

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use rustls::{CertificateError, DistinguishedName, Error};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

use super::rejection::{self, reject};
use super::version1::Version1Leaf;
use milena_security::certificate::Certificate;
use milena_security::revocation::RevokedCertificates;

/// The certificates of a truststore and the revocation lists that restrict them.
#[derive(Debug, Default)]
pub(super) struct TrustStore {
    entries: Vec<CertificateDer<'static>>,
    /// The subjects of all entries, which a server sends in its certificate request.
    subjects: Vec<DistinguishedName>,
    anchors: Vec<TrustAnchor<'static>>,
    /// The certificates of `anchors`, in the same order.
    anchor_certificates: Vec<CertificateDer<'static>>,
    revoked: Arc<RevokedCertificates>,
}

/// The certificates that a peer presented in a handshake.
#[derive(Clone, Copy)]
pub(super) struct PeerChain<'a> {
    pub(super) leaf: &'a CertificateDer<'a>,
    pub(super) intermediates: &'a [CertificateDer<'a>],
}

impl TrustStore {
    /// Builds a store from DER certificates. Entries that cannot be parsed are skipped.
    pub(super) fn new<'a>(
        certificates: impl Iterator<Item = &'a [u8]>,
        revoked: Arc<RevokedCertificates>,
    ) -> TrustStore {
        let mut store = TrustStore {
            revoked,
            ..TrustStore::default()
        };
        for bytes in certificates {
            let Ok(certificate) = Certificate::read(bytes) else {
                continue;
            };
            let der = CertificateDer::from(certificate.der().to_vec());
            if certificate.is_ca()
                && let Ok(anchor) = webpki::anchor_from_trusted_cert(&der)
            {
                store.anchors.push(anchor.to_owned());
                store.anchor_certificates.push(der.clone());
            }
            store
                .subjects
                .push(certificate.subject_der().to_vec().into());
            store.entries.push(der);
        }
        store
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn entries(&self) -> &[CertificateDer<'static>] {
        &self.entries
    }

    pub(super) fn subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    /// Verifies everything but the host name.
    pub(super) fn verify(
        &self,
        chain: PeerChain<'_>,
        usage: KeyUsage,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
        now: UnixTime,
    ) -> Result<(), Error> {
        let leaf = Certificate::read(chain.leaf).map_err(|_| CertificateError::BadEncoding)?;
        if let Some(problem) = rejection::unsupported_key(&leaf) {
            return Err(reject(problem));
        }
        if self.revoked.contains(&leaf) {
            return Err(CertificateError::Revoked.into());
        }
        if self.entries.iter().any(|entry| **entry == **chain.leaf) {
            return check_validity(&leaf, now);
        }
        self.verify_path(chain, &leaf, usage, algorithms, now)
            .map_err(|error| rejection::explain(error, &leaf, chain.intermediates, &self.entries))
    }

    fn verify_path(
        &self,
        chain: PeerChain<'_>,
        leaf: &Certificate<'_>,
        usage: KeyUsage,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
        now: UnixTime,
    ) -> Result<(), webpki::Error> {
        let check_issuers = |path: &VerifiedPath<'_>| {
            // `webpki` checks the basic constraints of an intermediate, but not its key usage.
            let is_ca = |der: &[u8]| Certificate::read(der).is_ok_and(|issuer| issuer.is_ca());
            let mut issuers = path.intermediate_certificates();
            if !issuers.all(|issuer| is_ca(&issuer.der())) {
                return Err(webpki::Error::EndEntityUsedAsCa);
            }
            if self.has_revoked_issuer(path) {
                return Err(webpki::Error::CertRevoked);
            }
            Ok(())
        };
        let verify = |leaf: &CertificateDer<'_>,
                      algorithms: &[&dyn SignatureVerificationAlgorithm]| {
            EndEntityCert::try_from(leaf)?
                .verify_for_usage(
                    algorithms,
                    &self.anchors,
                    chain.intermediates,
                    now,
                    usage,
                    None,
                    Some(&check_issuers),
                )
                .map(drop)
        };
        match Version1Leaf::new(leaf) {
            Some(leaf) => leaf.with_algorithms(algorithms, |adapted| verify(leaf.der(), adapted)),
            None => verify(chain.leaf, algorithms),
        }
    }

    /// Checks the intermediates and also the anchor, which may be an intermediate CA that its root
    /// has revoked.
    fn has_revoked_issuer(&self, path: &VerifiedPath<'_>) -> bool {
        let is_revoked = |der: &[u8]| {
            Certificate::read(der).map_or(true, |issuer| self.revoked.contains(&issuer))
        };
        let mut anchors = self.anchors.iter().zip(&self.anchor_certificates);
        path.intermediate_certificates()
            .any(|issuer| is_revoked(&issuer.der()))
            || anchors.any(|(anchor, der)| anchor == path.anchor() && is_revoked(der))
    }
}

fn check_validity(certificate: &Certificate<'_>, now: UnixTime) -> Result<(), Error> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    match certificate.validity() {
        None => Err(CertificateError::BadEncoding.into()),
        Some(validity) if now < *validity.start() => Err(CertificateError::NotValidYet.into()),
        Some(validity) if now > *validity.end() => Err(CertificateError::Expired.into()),
        Some(_) => Ok(()),
    }
}
