//! Certificate revocation lists (RFC 5280, section 5), versions 1 and 2.
//!
//! The lists come from a file that the operator supplies, like the truststore, and can only deny access. Their
//! signatures and dates are therefore not checked: an outdated list stays in force until it is replaced.

use std::collections::{BTreeMap, BTreeSet};

use super::certificate::{Certificate, find_extension};
use super::der::{Der, Element, InvalidDer, tag};
use super::keystore::pem_blocks;

/// The entry extension of an indirect list, which revokes certificates of other issuers.
const CERTIFICATE_ISSUER: &[u8] = &[0x55, 0x1d, 0x1d];

/// The revoked serial numbers of each issuer name.
#[derive(Debug, Clone, Default)]
#[doc(hidden)]
pub struct RevokedCertificates(BTreeMap<Vec<u8>, BTreeSet<Vec<u8>>>);

/// A file of revocation lists that cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[doc(hidden)]
pub enum CrlError {
    #[error("the file is damaged or contains no certificate revocation list in PEM or DER format")]
    Malformed,
    #[error("indirect revocation lists are not supported; supply the list of each issuing CA")]
    Indirect,
}

impl From<InvalidDer> for CrlError {
    fn from(_: InvalidDer) -> CrlError {
        CrlError::Malformed
    }
}

impl RevokedCertificates {
    /// Parses a file with one or more lists in PEM or DER format.
    #[doc(hidden)]
    pub fn parse(file: &[u8]) -> Result<RevokedCertificates, CrlError> {
        let blocks = pem_blocks(file, "X509 CRL").map_err(|_| CrlError::Malformed)?;
        let der = if blocks.is_empty() {
            file.to_vec()
        } else {
            blocks.concat()
        };
        let mut revoked = RevokedCertificates::default();
        let mut lists = Der::new(&der);
        loop {
            revoked.add(lists.expect(tag::SEQUENCE)?)?;
            if lists.is_empty() {
                return Ok(revoked);
            }
        }
    }

    fn add(&mut self, list: Element<'_>) -> Result<(), CrlError> {
        let mut fields = list.elements().expect(tag::SEQUENCE)?.elements();
        let _version = fields.optional(tag::INTEGER)?;
        let _algorithm = fields.expect(tag::SEQUENCE)?;
        let issuer = fields.expect(tag::SEQUENCE)?.whole;
        let mut time = || match fields.optional(tag::UTC_TIME)? {
            None => fields.optional(tag::GENERALIZED_TIME),
            time => Ok(time),
        };
        let _this_update = time()?.ok_or(CrlError::Malformed)?;
        let _next_update = time()?;
        let Some(entries) = fields.optional(tag::SEQUENCE)? else {
            return Ok(());
        };
        let serials = self.0.entry(issuer.to_vec()).or_default();
        let mut entries = entries.elements();
        while !entries.is_empty() {
            let mut entry = entries.expect(tag::SEQUENCE)?.elements();
            serials.insert(entry.expect(tag::INTEGER)?.content.to_vec());
            let _revocation_date = entry.read()?;
            if let Some(extensions) = entry.optional(tag::SEQUENCE)?
                && find_extension(extensions, CERTIFICATE_ISSUER)?.is_some()
            {
                return Err(CrlError::Indirect);
            }
        }
        Ok(())
    }

    /// Whether a list of the certificate's issuer contains its serial number.
    #[doc(hidden)]
    pub fn contains(&self, certificate: &Certificate<'_>) -> bool {
        self.0
            .get(certificate.issuer_der())
            .is_some_and(|serials| serials.contains(certificate.serial_number()))
    }
}
