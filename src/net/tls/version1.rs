//! Lets `webpki` validate a leaf certificate of X.509 version 1, which it refuses to parse.
//!
//! `openssl x509 -req` before OpenSSL 3.2 writes version 1 unless it is given extensions. Such a
//! certificate means the same as one of version 3 without extensions, so `webpki` is given that
//! equivalent, and its signature is checked against the original bytes. Every other check stays
//! with `webpki`. The equivalent has no basic constraints, so it can never act as an issuer.

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};

use milena_security::certificate::Certificate;
use milena_security::der::{encode, tag};

/// The field `[0] { INTEGER 2 }`.
const VERSION_3: &[u8] = &[0xa0, 3, 2, 1, 2];

/// A version 1 certificate and its version 3 equivalent.
#[derive(Debug)]
pub(super) struct Version1Leaf<'a> {
    /// The bytes that the issuer signed.
    signed: &'a [u8],
    /// The same with the version field.
    rewritten: Vec<u8>,
    der: CertificateDer<'static>,
}

impl<'a> Version1Leaf<'a> {
    /// Returns `None` for certificates of other versions.
    pub(super) fn new(certificate: &Certificate<'a>) -> Option<Version1Leaf<'a>> {
        if !certificate.is_version_1() {
            return None;
        }
        let (signed, signature) = certificate.signed_part();
        let rewritten = encode(tag::SEQUENCE, &[VERSION_3, signed.content].concat());
        let der = encode(tag::SEQUENCE, &[&rewritten, signature].concat());
        Some(Version1Leaf {
            signed: signed.whole,
            rewritten,
            der: der.into(),
        })
    }

    /// The version 3 equivalent.
    pub(super) fn der(&self) -> &CertificateDer<'static> {
        &self.der
    }

    /// Calls `verify` with algorithms under which the issuer's signature is valid for the
    /// equivalent.
    pub(super) fn with_algorithms<T>(
        &self,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
        verify: impl FnOnce(&[&dyn SignatureVerificationAlgorithm]) -> T,
    ) -> T {
        let adapters: Vec<Adapter<'_>> = algorithms
            .iter()
            .map(|inner| Adapter {
                inner: *inner,
                leaf: self,
            })
            .collect();
        let adapted: Vec<&dyn SignatureVerificationAlgorithm> =
            adapters.iter().map(|adapter| adapter as _).collect();
        verify(&adapted)
    }
}

#[derive(Debug)]
struct Adapter<'a> {
    inner: &'a dyn SignatureVerificationAlgorithm,
    leaf: &'a Version1Leaf<'a>,
}

impl SignatureVerificationAlgorithm for Adapter<'_> {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let is_leaf = message == self.leaf.rewritten;
        let message = if is_leaf { self.leaf.signed } else { message };
        self.inner.verify_signature(public_key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.signature_alg_id()
    }
}

/// Returns a form of `leaf` from which rustls can read the public key and the names.
pub(super) fn parseable<'a>(leaf: &'a CertificateDer<'_>) -> CertificateDer<'a> {
    Certificate::read(leaf)
        .ok()
        .and_then(|certificate| Version1Leaf::new(&certificate))
        .map_or_else(|| CertificateDer::from(&**leaf), |leaf| leaf.der)
}
